//! Runs the conformance tests against any running server: `conformance KUBECONFIG [FILTER…]`.

use std::path::PathBuf;

use anyhow::Context as _;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let kubeconfig = PathBuf::from(arguments.next().context("usage: conformance KUBECONFIG [FILTER…]")?);
    let filters: Vec<String> = arguments.collect();
    let Some(tests) = conformance::run::choose(&filters)? else { return Ok(()) };
    let client = e2e::conformance_client(&kubeconfig).await?;
    let label = |name: &str| testkit::TestLabel {
        name: name.to_owned(),
        repeat: format!("conformance {} {name}", kubeconfig.display()),
    };
    conformance::run::run(&client, &conformance::kubectl::Kubectl::new(&kubeconfig), tests, label).await
}

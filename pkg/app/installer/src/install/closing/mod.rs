//! Names what is in use and closes when this program replaces one of version 0.6.0 or earlier, each with its remedy.
//!
//! It only reads, and what it cannot check keeps no upgrade from going on.

mod network;
mod secrets;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use client::{Client, raw};
use config::effective::EffectiveSettings;
use config::invocation::ServiceInvocation;
use tokio::time::timeout;

use super::checks::has_data;
use super::{say, warn};
use crate::service::Role;

/// A cluster needs its store to answer this, and a node may read it too.
const PROBE: &str = "/api/v1/namespaces/default/services/kubernetes";
const PROBE_LIMIT: Duration = Duration::from_secs(10);
const SEARCH_LIMIT: Duration = Duration::from_secs(90);

/// Something that works with the replaced program, and not with this one.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    /// A clause without a full stop.
    what: String,
    /// Whole sentences.
    remedy: String,
}

/// The machine, with its service as it will be.
struct ClosingContext {
    role: Role,
    /// On a server, they include those of the cluster.
    settings: EffectiveSettings,
    data_dir: PathBuf,
    /// The administrator's on a server, and the node's on an agent. `None` if the cluster does not answer.
    client: Option<Client>,
}

impl ClosingContext {
    fn of(invocation: &ServiceInvocation) -> anyhow::Result<Self> {
        let mut settings = EffectiveSettings::of(invocation, &config::files::local)?;
        settings.add_those_of_cluster();

        let role = if invocation.arguments[0] == Role::Agent.as_str() { Role::Agent } else { Role::Server };
        let context = Self { role, settings, data_dir: PathBuf::new(), client: None };
        Ok(Self { data_dir: context.required("data-dir")?.into(), ..context })
    }

    fn setting(&self, key: &str) -> Option<&str> {
        self.settings.values.get(key)?.texts.first().map(String::as_str)
    }

    fn required(&self, key: &str) -> anyhow::Result<&str> {
        self.setting(key).with_context(|| format!("{key} has no value"))
    }

    async fn connect(&self) -> anyhow::Result<Client> {
        let client = match self.role {
            Role::Server => client::from_kubeconfig(self.required("write-kubeconfig")?.as_ref()).await?,
            Role::Agent => {
                join::node::saved_client(&self.data_dir, self.required("server")?, self.required("node-name")?)?
            }
        };

        let answer = timeout(PROBE_LIMIT, raw::get(&client, PROBE)).await?;
        answer.map_err(|error| anyhow!("{}", raw::root_cause(&error)))?;
        Ok(client)
    }
}

/// Whether a program closes all this already. Its version cannot tell, because builds between two releases share one.
pub fn is_done_by(program: &Path) -> bool {
    let output = Command::new(program).args(["installer", "name-closed", "--help"]).output();
    output.is_ok_and(|output| output.status.success())
}

/// Prints a warning for each finding, and returns whether there is any. `future` starts the service after the upgrade.
pub fn warn_of_findings(future: &anyhow::Result<ServiceInvocation>) -> bool {
    let found = future.as_ref().map_err(|error| anyhow!("{error:#}")).and_then(search);
    let found = found.inspect_err(|error| not_checked("what this upgrade closes", error)).unwrap_or_default();

    for Finding { what, remedy } in &found {
        warn(&format!("{what}. {remedy}"));
    }
    !found.is_empty()
}

/// `coracle cluster` shows these lines too.
fn not_checked(subject: &str, cause: &anyhow::Error) {
    say(&format!("not checked: {subject} ({cause:#}). Read \"Breaking\" in the changelog."));
}

fn search(future: &ServiceInvocation) -> anyhow::Result<Vec<Finding>> {
    let context = ClosingContext::of(future)?;
    if !has_data(&context.data_dir) {
        return Ok(Vec::new());
    }

    host::host_names::use_no_modules();
    pki::tls::install_provider();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut found = Vec::new();
    if runtime.block_on(async { timeout(SEARCH_LIMIT, collect(context, &mut found)).await }).is_err() {
        not_checked("some of what this upgrade closes", &anyhow!("the search takes too long"));
    }
    // A name server that does not answer must not hold up the upgrade.
    runtime.shutdown_background();
    Ok(found)
}

async fn collect(mut context: ClosingContext, found: &mut Vec<Finding>) {
    found.extend(secrets::finding(&context));

    match context.connect().await.context("it does not answer") {
        Ok(client) => context.client = Some(client),
        Err(error) => not_checked("what this upgrade closes in the cluster", &error),
    }
    found.extend(network::findings(&context).await);
    found.extend(routes(&context).await);
}

/// Ingresses and Gateways.
async fn routes(context: &ClosingContext) -> Vec<Finding> {
    let Some(client) = context.client.clone().filter(|_| context.role == Role::Server) else { return Vec::new() };
    if context.settings.values.get("disable").is_some_and(|parts| parts.texts.iter().any(|part| part == "ingress")) {
        return Vec::new();
    }

    let routes = gateway::closed_routes(client).await.map_err(anyhow::Error::from);
    let routes = routes.inspect_err(|error| not_checked("Ingresses and Gateways", error)).unwrap_or_default();
    routes.into_iter().map(|route| Finding { what: route.to_string(), remedy: route.remedy }).collect()
}

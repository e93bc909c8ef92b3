//! Turns the single server of a test cluster into three behind a balancer.

use testkit::TestLabel;

use super::{Host, wait_members};
use crate::balancer::Balancer;
use crate::families::{Families, at};

/// The option that runs scenarios or conformance tests against three servers.
pub const OPTION: &str = "--three-servers";

/// Two more servers, and the balancer in front of all three. They have no nodes, so tests see the same cluster.
pub struct Trio {
    pub others: Vec<Host>,
    pub balancer: Balancer,
}

impl Trio {
    /// Joins the server at the address `first`, which was started with `--cluster-init`.
    pub fn join(first: &str, token: &str) -> anyhow::Result<Self> {
        let families = Families::of_run();
        let line =
            format!("server --disable-agent -s https://{} -t {token} {}", at(first, 6443), families.flags().join(" "));
        let mut others = Vec::new();
        for number in [2, 3] {
            let mut host = Host::start_with(&format!("server-{number}"), 20 + number, families)?;
            host.launch(line.trim_end())?;
            wait_members(&host, number.into())?;
            others.push(host);
        }
        let addresses = std::iter::once(first).chain(others.iter().map(|host| host.address.as_str()));
        let balancer = Balancer::start(addresses.map(|address| at(address, 6443)))?;
        Ok(Self { others, balancer })
    }
}

/// Returns whether the arguments start with [`OPTION`], and the rest.
pub fn chosen(words: &[String]) -> (bool, &[String]) {
    match words {
        [first, rest @ ..] if first == OPTION => (true, rest),
        _ => (false, words),
    }
}

/// The label of a test that `hack/test --e2e <suite>` runs, with or without [`OPTION`].
pub fn label(suite: &str, has_three: bool, test: &str) -> TestLabel {
    let (place, option) = if has_three { (" on three servers", OPTION) } else { ("", "") };
    let words: Vec<String> =
        [suite, option, test].into_iter().filter(|word| !word.is_empty()).map(str::to_owned).collect();
    TestLabel { name: format!("{test}{place}"), repeat: crate::repeat_command(&words) }
}

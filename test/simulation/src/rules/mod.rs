//! What must hold whatever goes wrong. Each file has one rule, and returns a line for each violation.

mod bound_once;
mod equal_data;
mod linearizable;
mod no_lost_write;
mod no_panic;
mod one_leader;
mod one_restart;
mod permits;
mod settles;
mod watches;

use crate::api::Api;
use crate::clients::Clients;
use crate::cluster::Cluster;
use crate::history::Record;

/// The first lines of a rule say enough.
const LINES_MAX: usize = 3;

fn named<const RULES: usize>(results: [(&str, Vec<String>); RULES]) -> Vec<String> {
    let mut lines = Vec::new();
    for (rule, violations) in results {
        lines.extend(violations.iter().take(LINES_MAX).map(|violation| format!("{rule}: {violation}")));
    }
    lines
}

/// The rules for what the machines have done.
pub fn judge_history(records: &[Record]) -> Vec<String> {
    named([
        ("no_panic", no_panic::violations(records)),
        ("one_leader", one_leader::violations(records)),
        ("one_restart", one_restart::violations(records)),
        ("bound_once", bound_once::violations(records)),
        ("permits", permits::violations(records)),
    ])
}

/// The rules for the time after the last fault, and for what the clients have seen.
pub async fn judge_outcome(cluster: &Cluster, api: &Api, clients: &Clients) -> Vec<String> {
    let as_lines = |outcome: anyhow::Result<()>| Vec::from_iter(outcome.err().map(|error| format!("{error:#}")));
    named([
        ("settles", as_lines(settles::check(cluster, api, &clients.servers).await)),
        ("no_lost_write", as_lines(no_lost_write::check(clients).await)),
        ("equal_data", as_lines(equal_data::check(cluster, &clients.servers).await)),
        ("watches", watches::violations(clients).await),
        ("linearizable", linearizable::violations(&clients.seen.borrow())),
    ])
}

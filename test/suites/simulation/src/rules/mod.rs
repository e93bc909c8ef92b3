//! What must hold whatever goes wrong. Each file has one rule, and returns a line for each violation.

mod bound_once;
pub mod equal_data;
pub mod keeps_vip;
mod linearizable;
mod no_empty_cluster;
mod no_lost_write;
pub mod no_panic;
mod one_leader;
mod one_restart;
mod permits;
mod pods_fit;
mod settles;
pub mod stands_back;
mod watches;

use crate::api::Api;
use crate::clients::{Clients, Observations};
use crate::cluster::Cluster;
use crate::history::{Record, timelines};
use crate::stories::Stories;

/// The first lines of a rule say enough.
const LINES_MAX: usize = 3;

fn named<const RULES: usize>(results: [(&str, Vec<String>); RULES]) -> Vec<String> {
    let mut lines = Vec::new();
    for (rule, violations) in results {
        lines.extend(violations.iter().take(LINES_MAX).map(|violation| format!("{rule}: {violation}")));
    }
    lines
}

/// The rules for what the machines have done. Those about leaders and pods hold within each timeline, and not
/// for the `retired` machine, which is a cluster of its own.
pub fn judge_history(records: &[Record], retired: &str) -> Vec<String> {
    let mut lines = named([
        ("no_panic", no_panic::violations(records)),
        ("stands_back", stands_back::violations(records)),
        ("no_empty_cluster", no_empty_cluster::violations(records)),
    ]);
    let of_cluster = Vec::from_iter(records.iter().filter(|record| record.machine != retired).cloned());
    for records in timelines(&of_cluster) {
        lines.extend(named([
            ("one_leader", one_leader::violations(records)),
            ("one_restart", one_restart::violations(records)),
            ("bound_once", bound_once::violations(records)),
            ("permits", permits::violations(records)),
            ("pods_fit", pods_fit::violations(records)),
        ]));
    }
    lines
}

fn as_lines(outcome: anyhow::Result<()>) -> Vec<String> {
    Vec::from_iter(outcome.err().map(|error| format!("{error:#}")))
}

/// The rules for the time after the last fault of a round, and for what the clients have seen. If the history has forked,
/// only what they had seen before counts, and the ledger alone judges the rest.
pub async fn judge_outcome(
    cluster: &Cluster,
    api: &Api,
    clients: &Clients<'_>,
    stories: &Stories<'_>,
    before_fork: Option<Observations>,
) -> Vec<String> {
    let unsettled = named([("settles", as_lines(settles::check(cluster, api, stories).await))]);
    if !unsettled.is_empty() {
        return unsettled;
    }

    let mut lines = named([
        ("no_lost_write", as_lines(no_lost_write::check(cluster).await)),
        ("equal_data", as_lines(equal_data::check(cluster).await)),
    ]);
    if before_fork.is_none() {
        lines.extend(named([
            ("linearizable", as_lines(clients.read_all_registers().await)),
            ("watches", as_lines(watches::wait_for_newest(clients).await)),
        ]));
    }

    let seen = before_fork.unwrap_or_else(|| clients.seen.borrow().clone());
    lines.extend(named([("watches", watches::gaps(&seen)), ("linearizable", linearizable::violations(&seen))]));
    lines
}

/// The rules for the time after the last round.
pub async fn judge_end(cluster: &Cluster, api: &Api, stories: &Stories<'_>, waits: bool) -> Vec<String> {
    let afterwards = if waits { settles::check_afterwards(cluster, api, stories).await } else { Ok(()) };
    named([("settles", as_lines(afterwards)), ("stories", as_lines(stories.finish().await))])
}

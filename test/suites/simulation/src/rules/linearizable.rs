//! One order of all reads and writes explains what the clients have seen, and revisions follow that order.

use crate::clients::Observations;

pub fn violations(seen: &Observations) -> Vec<String> {
    let mut found = seen.record.violations();
    for (server, namespace) in &seen.denied_namespaces {
        found.push(format!("{server} did not find the namespace {namespace} after its creation"));
    }
    found
}

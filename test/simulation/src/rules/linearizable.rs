//! One order of all reads and writes explains what the clients have seen, and revisions follow that order.

use crate::clients::Observations;

pub fn violations(seen: &Observations) -> Vec<String> {
    let mut found = histories::order::violations(&seen.revisions);
    for (name, operations) in &seen.registers {
        if let Err(unexplained) = histories::register::check(operations) {
            found.push(format!("in the register {name}, no order explains {:?}", unexplained.operation));
        }
    }
    for (server, namespace) in &seen.denied_namespaces {
        found.push(format!("{server} did not find the namespace {namespace} after its creation"));
    }
    found
}

//! No node has to refuse a pod, because it is full or because it runs the original of that spare.

use crate::doubts;
use crate::history::Record;
use crate::node::REFUSED;

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut found = Vec::new();
    for (position, Record { at, machine, what }) in records.iter().enumerate() {
        if what.says(REFUSED) && !doubts::exist(&records[..position], "/binding") {
            found.push(format!("{machine} at {at:.3?}: {what:?}"));
        }
    }
    found
}

//! No assertion fails, no number overflows, and no service ends by itself.

use std::collections::HashSet;

use crate::history::{Happening, Record};

/// A task may catch its panic, and a server may replace a state that differs. Both are still bugs.
const ALARMS: [&str; 2] = ["panicked at", "differ from the majority"];
/// A server that cannot join says why and ends. Its service then tries again.
const FAILED_JOINS: [&str; 1] = ["error: --server "];

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut excused = HashSet::new();
    let mut found = Vec::new();
    for Record { at, machine, what } in records {
        let is_wrong = match what {
            Happening::Ended { is_caused, .. } => !excused.remove(machine) && !is_caused,
            _ => ALARMS.iter().any(|alarm| what.says(alarm)),
        };
        if is_wrong {
            found.push(format!("{machine} at {at:.3?}: {what:?}"));
        }
        if FAILED_JOINS.iter().any(|text| what.says(text)) {
            excused.insert(machine);
        }
    }
    found
}

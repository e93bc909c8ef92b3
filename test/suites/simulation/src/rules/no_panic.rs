//! No assertion fails, no number overflows, and no service ends by itself without a good reason.

use std::collections::HashSet;

use crate::history::{Happening, Record};

/// A task may catch its panic, and a server may replace a state that differs. Both are still bugs.
/// No clean run has these texts, so a campaign looks for them in the binary instead.
pub const ALARMS: [&str; 2] = ["panicked at", "differ from the majority"];
/// A server that cannot join, or cannot use its disk, says why and ends. Its service then tries again.
const REASONS: [&str; 4] = ["error: --server ", "error: --vip ", "Input/output error", "No space left on device"];
/// Only between an act and the end of its round may a server end with a call for the administrator.
const REMEDIES: [&str; 2] = ["coracle machine rejoin", "a restore was interrupted"];

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut excused = HashSet::new();
    let mut follows_act = false;
    let mut found = Vec::new();
    for Record { at, machine, what } in records {
        let is_wrong = match what {
            Happening::Ended { is_caused, .. } => !excused.remove(machine) && !is_caused,
            _ => ALARMS.iter().any(|alarm| what.says(alarm)),
        };
        if is_wrong {
            found.push(format!("{machine} at {at:.3?}: {what:?}"));
        }

        follows_act = matches!(what, Happening::Act(_)) || follows_act && *what != Happening::RoundEnded;
        let mut reasons = REASONS.iter().chain(REMEDIES.iter().filter(|_| follows_act));
        if what.is_last_error() && reasons.any(|text| what.says(text)) {
            excused.insert(machine);
        }
    }
    found
}

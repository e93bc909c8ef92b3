//! A server that is ready restarts for a setting only when no other is down for one.

use std::collections::HashSet;

use crate::history::{Happening, LogText, Record};

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut ready = HashSet::new();
    let mut down = None;
    let mut found = Vec::new();
    for Record { at, machine, what } in records {
        match what {
            Happening::Ready => drop(ready.insert(machine)),
            Happening::Ended { .. } => drop(ready.remove(machine)),
            _ if what.has(LogText::RestartsForSettings) && ready.remove(machine) => {
                if let Some(other) = down.replace(machine) {
                    found.push(format!("{machine} restarts at {at:.3?}, and {other} is not back"));
                }
            }
            _ if what.has(LogText::IsReady) && down == Some(machine) => down = None,
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_was_ready_must_wait() {
        let said = |text: LogText| Happening::Said(text.parts()[0].to_owned());
        let count = |between: (&'static str, Happening)| {
            let before =
                [(0, "a", Happening::Ready), (0, "b", Happening::Ready), (1, "a", said(LogText::RestartsForSettings))];
            let after = [(2, between.0, between.1), (3, "b", said(LogText::RestartsForSettings))];
            violations(&crate::history::records(before.into_iter().chain(after))).len()
        };

        assert_eq!(count(("b", said(LogText::IsReady))), 1);
        assert_eq!(count(("a", said(LogText::IsReady))), 0);
        assert_eq!(count(("b", Happening::Ended { status: String::new(), is_caused: true })), 0);
    }
}

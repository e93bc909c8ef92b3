//! A server that is ready restarts for a setting only when no other is down for one.

use std::collections::HashSet;

use crate::history::{Happening, Record};

const RESTARTING: &str = "restarting for new settings of the cluster";
const BACK: &str = "the API server is ready";

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut ready = HashSet::new();
    let mut down = None;
    let mut found = Vec::new();
    for Record { at, machine, what } in records {
        match what {
            Happening::Ready => drop(ready.insert(machine)),
            Happening::Ended { .. } => drop(ready.remove(machine)),
            _ if what.says(RESTARTING) && ready.remove(machine) => {
                if let Some(other) = down.replace(machine) {
                    found.push(format!("{machine} restarts at {at:.3?}, and {other} is not back"));
                }
            }
            _ if what.says(BACK) && down == Some(machine) => down = None,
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
        let said = |line: &str| Happening::Said(line.to_owned());
        let count = |between: (&'static str, Happening)| {
            let before = [(0, "a", Happening::Ready), (0, "b", Happening::Ready), (1, "a", said(RESTARTING))];
            let after = [(2, between.0, between.1), (3, "b", said(RESTARTING))];
            violations(&crate::history::records(before.into_iter().chain(after))).len()
        };

        assert_eq!(count(("b", said(BACK))), 1);
        assert_eq!(count(("a", said(BACK))), 0);
        assert_eq!(count(("b", Happening::Ended { status: String::new(), is_caused: true })), 0);
    }
}

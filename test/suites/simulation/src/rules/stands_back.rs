//! A server that has been told that its data is outdated acknowledges no write and takes no virtual IP, until it gets
//! other data. Only a kill before it has ended with that error may make it forget, as the verdict needs time to reach the disk.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use crate::history::{Happening, LogText, Record};

#[derive(Default)]
struct Verdicts<'a> {
    /// By machine: when it was first told.
    told: HashMap<&'a str, Duration>,
    /// The machines whose server has ended with that error.
    confirmed: HashSet<&'a str>,
}

impl<'a> Verdicts<'a> {
    fn follow(&mut self, Record { at, machine, what }: &'a Record) {
        let is_killed = matches!(what, Happening::Ended { status, .. } if status.contains("SIGKILL"));
        if *what == Happening::DataReplaced || is_killed && !self.confirmed.contains(machine.as_str()) {
            self.told.remove(machine.as_str());
            self.confirmed.remove(machine.as_str());
        } else if what.has(LogText::Replaced) || what.has(LogText::WentBack) {
            self.told.entry(machine).or_insert(*at);
            self.confirmed.extend(what.is_last_error().then_some(machine.as_str()));
        }
    }
}

pub fn is_told(records: &[Record], machine: &str) -> bool {
    let mut verdicts = Verdicts::default();
    records.iter().for_each(|record| verdicts.follow(record));
    verdicts.told.contains_key(machine)
}

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut verdicts = Verdicts::default();
    let mut found = Vec::new();
    for record @ Record { at, machine, what } in records {
        verdicts.follow(record);
        let Some(told) = verdicts.told.get(machine.as_str()) else { continue };
        let deed = match what {
            Happening::Acknowledged { sent, .. } if sent > told => "acknowledges a write",
            _ if what.has(LogText::TakesVip) => "takes the virtual IP",
            _ => continue,
        };
        found.push(format!("{machine} {deed} at {at:.3?}, and was told at {told:.3?} that it is outdated"));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_data_ends_a_verdict() {
        let count = |between, sent| {
            let told = Happening::Said(format!("error: {}", LogText::Replaced.parts()[0]));
            let write = Happening::Acknowledged { number: 0, sent: Duration::from_secs(sent) };
            violations(&crate::history::records([(2, "a", told), (3, "a", between), (5, "a", write)])).len()
        };
        assert_eq!(
            [count(Happening::PowerCut, 4), count(Happening::PowerCut, 1), count(Happening::DataReplaced, 4)],
            [1, 0, 0]
        );
    }
}

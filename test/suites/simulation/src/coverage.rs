//! Counts what the seeds of a campaign have reached, so that no rule passes only because nothing has happened.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};

use histories::watch::Change;
use simulated_kernel::Mishap;

use crate::history::{LogText, Record};
use crate::kinds::Act;
use crate::kinds::{Fault, Story};
use crate::plan::Form;

/// Begins a line on the standard error of a seed's process. The rest of it names what was reached.
const REACHED: &str = "reached ";

/// What an administrator has brought to its end.
#[derive(Clone, Copy, Debug)]
pub enum Success {
    SettingsChanged,
    KeysRotated,
    RemedyByReset,
    RemedyByRejoin,
    LogOutgrown,
    RetiredClusterWaited,
}

impl Success {
    const ALL: [Self; 6] = [
        Self::SettingsChanged,
        Self::KeysRotated,
        Self::RemedyByReset,
        Self::RemedyByRejoin,
        Self::LogOutgrown,
        Self::RetiredClusterWaited,
    ];
}

/// Tells the campaign. It takes the types that [`Coverage::new`] lists.
pub fn reach(what: impl Debug) {
    eprintln!("{REACHED}{what:?}");
}

pub fn reach_log_texts(records: &[Record]) {
    for text in LogText::ALL.into_iter().filter(|text| records.iter().any(|record| record.what.has(*text))) {
        reach(text);
    }
}

pub struct Coverage(BTreeMap<String, u32>);

fn names(all: impl IntoIterator<Item = impl Debug>) -> Vec<String> {
    all.into_iter().map(|one| format!("{one:?}")).collect()
}

impl Coverage {
    pub fn new() -> Self {
        let (faults, acts, forms) = (names(Fault::ALL), names(Act::all()), names(Form::ALL));
        let all = [faults, acts, forms, names(Mishap::ALL), names(Success::ALL), names(LogText::ALL)].concat();
        let of_users = [names(Story::ALL), names(Change::ALL)].concat();
        Self(all.into_iter().chain(of_users).map(|name| (name, 0)).collect())
    }

    /// Returns whether the line is one of [`reach`].
    pub fn count(&mut self, line: &str) -> bool {
        line.strip_prefix(REACHED).and_then(|name| self.0.get_mut(name)).map(|count| *count += 1).is_some()
    }

    pub fn missing(&self) -> Vec<&str> {
        self.0.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name.as_str()).collect()
    }
}

impl Display for Coverage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, count)| writeln!(formatter, "{count:6} {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_missing_until_a_seed_reports_it() {
        let mut coverage = Coverage::new();
        assert!(coverage.missing().contains(&"Reset with a kill"));

        assert!(coverage.count("reached Reset with a kill"));
        assert!(!coverage.count("settles: server-1 is not ready"));
        assert!(!coverage.missing().contains(&"Reset with a kill") && coverage.missing().contains(&"Reset"));
    }
}

//! Secrets that nobody deletes, and the account of those that must still be there. They also pass through each
//! rotation of the key.
//!
//! No fault may lose an acknowledged entry. Only an act of the administrator may, and it says here which ones.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::json;

use crate::api::{Answer, Api};

pub const PATH: &str = "/api/v1/namespaces/ledger/secrets";
/// The key of an entry in the store ends with this and its number.
const KEY: &str = "ledger/entry-";
const DIGITS: usize = 5;

#[derive(Clone, Copy, PartialEq)]
enum Duty {
    Stay,
    /// It has survived the act, and no remedy may lose it.
    StayDespiteRemedy,
    MayGo,
}

struct Entry {
    /// How many entries had been sent when this one was acknowledged.
    acknowledged: Option<usize>,
    duty: Duty,
}

/// An entry's number is its position.
#[derive(Default)]
pub struct Ledger(RefCell<Vec<Entry>>);

pub fn name_of(number: usize) -> String {
    format!("entry-{number:0DIGITS$}")
}

pub fn numbers_in(bytes: &[u8]) -> Vec<usize> {
    let digits = memchr::memmem::find_iter(bytes, KEY).filter_map(|at| bytes.get(at + KEY.len()..)?.get(..DIGITS));
    digits.filter_map(|digits| str::from_utf8(digits).ok()?.parse().ok()).collect()
}

pub async fn create_namespace(api: &Api) -> Answer<()> {
    api.send("POST", "/api/v1/namespaces", &json!({ "metadata": { "name": "ledger" } })).await.map(drop)
}

impl Ledger {
    pub fn add(&self, may_go: bool) -> usize {
        let mut entries = self.0.borrow_mut();
        entries.push(Entry { acknowledged: None, duty: if may_go { Duty::MayGo } else { Duty::Stay } });
        entries.len() - 1
    }

    pub fn acknowledge(&self, number: usize) {
        let mut entries = self.0.borrow_mut();
        entries[number].acknowledged = Some(entries.len());
    }

    /// The acknowledged entries that must be there.
    pub fn owed(&self) -> BTreeSet<usize> {
        let entries = self.0.borrow();
        (0..entries.len())
            .filter(|at| entries[*at].acknowledged.is_some() && entries[*at].duty != Duty::MayGo)
            .collect()
    }

    /// Those entries of a disk that it knows to be committed: it also has one that was sent after their acknowledgement.
    /// Nothing tells its last ones from entries that a leader may drop.
    pub fn committed_among(&self, on_disk: &BTreeSet<usize>) -> BTreeSet<usize> {
        let entries = self.0.borrow();
        let is_followed =
            |number: &&usize| entries[**number].acknowledged.is_some_and(|sent| on_disk.last() >= Some(&sent));
        on_disk.iter().filter(is_followed).copied().collect()
    }

    /// Of the entries so far, only these need to stay.
    pub fn release_all_but(&self, kept: &BTreeSet<usize>) {
        for (number, entry) in self.0.borrow_mut().iter_mut().enumerate() {
            if entry.duty == Duty::Stay && !kept.contains(&number) {
                entry.duty = Duty::MayGo;
            }
        }
    }

    /// No later release in this round covers the entries that must stay now.
    pub fn protect(&self) {
        for entry in self.0.borrow_mut().iter_mut().filter(|entry| entry.duty == Duty::Stay) {
            entry.duty = Duty::StayDespiteRemedy;
        }
    }

    /// Ends a round. What the cluster has now must stay from now on.
    pub fn close_round(&self, is_present: impl Fn(usize) -> bool) {
        for (number, entry) in self.0.borrow_mut().iter_mut().enumerate() {
            entry.duty = if is_present(number) { Duty::Stay } else { Duty::MayGo };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acknowledged_in_turn(count: usize) -> Ledger {
        let ledger = Ledger::default();
        (0..count).for_each(|_| ledger.acknowledge(ledger.add(false)));
        ledger
    }

    #[test]
    fn a_remedy_may_lose_only_what_was_written_after_the_act() {
        let ledger = acknowledged_in_turn(4);
        ledger.release_all_but(&ledger.committed_among(&[0, 1, 2].into()));
        ledger.protect();
        ledger.acknowledge(ledger.add(false));
        assert_eq!(ledger.owed(), [0, 1, 4].into());

        ledger.release_all_but(&[0].into());
        assert_eq!(ledger.owed(), [0, 1].into());
    }

    #[test]
    fn an_entry_that_could_have_gone_is_owed_again_once_it_has_survived() {
        let ledger = acknowledged_in_turn(2);
        ledger.release_all_but(&BTreeSet::new());
        ledger.close_round(|number| number == 0);
        assert_eq!(ledger.owed(), [0].into());
    }

    #[test]
    fn keys_are_found_among_other_bytes() {
        assert_eq!(numbers_in(b"\xff/registry/core/secrets/ledger/entry-00012\0ledger/entry-00"), [12]);
    }
}

//! The one way to a new value in the record.

use super::own::OwnSettings;
use crate::error::Refusal;
use crate::messages::SettingsChange;
use crate::record::SettingsRecord;
use crate::rules::RuleBook;

#[derive(Clone)]
pub struct ClusterFacts {
    pub record: SettingsRecord,
    /// The names of all servers.
    pub members: Vec<String>,
    /// Whether the store encrypts the record.
    pub encrypts: bool,
}

/// A record that waits for the servers' checks.
pub struct Proposal {
    pub record: SettingsRecord,
    /// The keys to check. Without one, no server gets a new value, and none needs to be asked.
    pub keys: Vec<String>,
}

/// A server's response to a proposal.
pub enum CheckAnswer {
    Agrees,
    Objects(String),
    /// It checks the values when it returns.
    Silent,
}

impl ClusterFacts {
    /// `record` without the secrets that the store would keep as text. Keys of later versions stay.
    pub fn storable(&self, mut record: SettingsRecord, book: &RuleBook) -> SettingsRecord {
        record.retain(|key| self.encrypts || !book.has(key, |rules| rules.is_secret));
        record
    }
}

impl Proposal {
    pub fn of_command(facts: &ClusterFacts, change: &SettingsChange, book: &RuleBook) -> Result<Self, Refusal> {
        for (key, value) in &change.values {
            if !book.rules.contains_key(key) {
                return Err(Refusal::UnknownKey(key.clone()));
            }
            if value.is_some() && !book.is_public(key) && !facts.encrypts {
                return Err(Refusal::Unencrypted(key.clone()));
            }
        }

        let mut record = facts.record.clone();
        record.change(change, &facts.members);
        check_ranges(&facts.record, &record, book)?;
        Ok(Self { record, keys: change.values.keys().cloned().collect() })
    }

    /// An edit, a join or a restore. `goal` is one of [`OwnSettings::goals`].
    pub fn of_files(
        facts: &ClusterFacts,
        own: &OwnSettings,
        goal: &OwnSettings,
        book: &RuleBook,
    ) -> Result<Self, Refusal> {
        let old = own.view(&facts.record, book);
        let record = facts.record.with(own.declaring(&goal.accepted, &facts.members), book);
        if !own.is_newcomer {
            own.check_ranges(&old, book)?;
            check_ranges(&old, &record, book)?;
        }

        let of_server = |server: &String| (old.values_of(server, book), record.values_of(server, book));
        let values = Vec::from_iter(facts.members.iter().chain([&own.server]).map(of_server));
        let is_new = |key: &&String| values.iter().any(|(old, new)| !book.are_equal(key, old.get(*key), new.get(*key)));
        Ok(Self { keys: book.rules.keys().filter(is_new).cloned().collect(), record })
    }

    /// The record, unless a server objects. `answers` are by the servers' names.
    pub fn decide(self, answers: Vec<(String, CheckAnswer)>) -> Result<SettingsRecord, Refusal> {
        for (server, answer) in answers {
            if let CheckAnswer::Objects(why) = answer {
                return Err(Refusal::Objection { server, why });
            }
        }
        Ok(self.record)
    }
}

fn check_ranges(old: &SettingsRecord, new: &SettingsRecord, book: &RuleBook) -> Result<(), Refusal> {
    let old = old.values(book);
    let new = new.values(book);
    book.rules.keys().try_for_each(|key| book.check_range(key, old.get(key), new.get(key)))
}

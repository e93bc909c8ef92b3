//! A server's own values, and how far the cluster has accepted them.

use crate::error::Refusal;
use crate::messages::Difference;
use crate::record::{ServerDeclaration, SettingsRecord};
use crate::rules::{RuleBook, SettingEffect};
use crate::saved::SavedSettings;
use crate::value::{SettingValues, mixed};

#[derive(Clone)]
pub struct OwnSettings {
    pub server: String,
    /// The cluster-wide values of its flags and files.
    pub files: SettingValues,
    /// The last of its values that have passed the checks.
    pub accepted: SettingValues,
    /// It has joined, or was restored or upgraded, so its values are no edits.
    pub is_newcomer: bool,
    /// This very start is its join or restore. It stays a newcomer until the cluster accepts its files.
    is_arriving: bool,
    /// The cluster has refused these very files.
    pub is_refused: bool,
    /// The items of its files that concern only this machine.
    pub local_items: Vec<String>,
}

/// The values that a server may start with. It tries them on its own machine.
pub struct StartPlan {
    /// Unless these or the fallback pass, the start fails.
    pub wanted: SettingValues,
    /// Another server's bucket must not keep this one down. The protections of the API are never left out.
    pub fallback: Option<SettingValues>,
    /// Without the changes that wait for the cluster's checks. The server prefers them; if they fail, the edit is a repair.
    pub cautious: Option<SettingValues>,
}

impl OwnSettings {
    /// `given` has all items of each list.
    pub fn new(server: &str, given: &SettingValues, saved: Option<&SavedSettings>, book: &RuleBook) -> Self {
        let accepted = saved.map(|saved| saved.own.clone()).unwrap_or_default();
        let mut files = given.clone();
        let mut local_items = Vec::new();
        for (key, value) in &mut files {
            let Some(rules) = book.rules.get(key) else { continue };
            let is_local = |item: &String| rules.local_items.contains(&item.as_str());
            local_items.extend(value.texts.iter().filter(|item| is_local(item)).cloned());
            value.texts.retain(|item| !is_local(item));
        }
        files.retain(|_, value| !value.texts.is_empty());

        Self {
            server: server.to_owned(),
            is_newcomer: saved.is_none_or(|saved| saved.is_newcomer),
            is_arriving: saved.is_none(),
            is_refused: saved.is_some_and(|saved| saved.refused.as_ref() == Some(&files)),
            files,
            accepted,
            local_items,
        }
    }

    /// For a server that founds a cluster, or whose cluster has run without a record: no other values are in use.
    #[must_use]
    pub fn trusted(self) -> Self {
        Self { accepted: self.files.clone(), ..self }
    }

    pub fn to_saved(&self, record: &SettingsRecord, revision: u64, book: &RuleBook) -> SavedSettings {
        SavedSettings {
            server: self.server.clone(),
            own: self.accepted.clone(),
            record: self.view(record, book),
            revision,
            is_newcomer: self.is_newcomer,
            refused: self.is_refused.then(|| self.files.clone()),
        }
    }

    pub(super) fn declaring<'a>(&'a self, now: &'a SettingValues, members: &'a [String]) -> ServerDeclaration<'a> {
        ServerDeclaration { server: &self.server, now, before: (!self.is_newcomer).then_some(&self.accepted), members }
    }

    /// The record with the accepted values. A store without encryption lacks the secret ones.
    pub fn view(&self, record: &SettingsRecord, book: &RuleBook) -> SettingsRecord {
        record.with(self.declaring(&self.accepted, &[]), book)
    }

    /// The values of this server in a cluster with this record.
    pub fn values_in(&self, record: &SettingsRecord, book: &RuleBook) -> SettingValues {
        self.view(record, book).values_of(&self.server, book)
    }

    pub fn is_edited(&self, key: &str) -> bool {
        self.files.get(key) != self.accepted.get(key)
    }

    /// Fails if the files have got a range that the cluster cannot change to.
    pub fn check_ranges(&self, record: &SettingsRecord, book: &RuleBook) -> Result<(), Refusal> {
        let used = record.values(book);
        let mut edited = self.files.iter().filter(|(key, _)| self.is_edited(key));
        edited.try_for_each(|(key, value)| book.check_range(key, used.get(key), Some(value)))
    }

    pub fn start(&self, record: &SettingsRecord, book: &RuleBook) -> StartPlan {
        let values = |now: &SettingValues| record.with(self.declaring(now, &[]), book).values_of(&self.server, book);
        let own = if self.is_refused { &self.accepted } else { &self.files };
        let wanted = values(own);

        let is_of_loops = |key: &str| book.has(key, |rules| rules.effect == SettingEffect::Loops);
        let fallback = (self.is_newcomer || *own == self.accepted).then(|| mixed(&wanted, own, is_of_loops));
        let cautious = (!self.is_refused).then(|| values(&self.urgent_values(book)));
        StartPlan {
            fallback: fallback.filter(|values| *values != wanted),
            cautious: cautious.filter(|values| *values != wanted),
            wanted,
        }
    }

    /// The files with only those changes that the server starts with. They concern its own API, which must not open without
    /// a new protection, and may not open at all without a repair. It is not ready before the others have checked them.
    fn urgent_values(&self, book: &RuleBook) -> SettingValues {
        let waits = |key: &str| {
            // A join or a restore compares the network's settings itself, and stops at a contradiction.
            let reaches_others = book.reaching_others.contains(&key) && !self.is_arriving;
            reaches_others || book.has(key, |rules| rules.effect != SettingEffect::Restart)
        };
        mixed(&self.files, &self.accepted, waits)
    }

    /// The keys whose `values` come from the cluster, and whose flags are named in `error`. Keys with the same first word
    /// need each other, such as those of the audit log, so they go together.
    pub fn keys_to_unset<'a>(&self, values: &'a SettingValues, error: &str, book: &RuleBook) -> Vec<&'a str> {
        let is_foreign =
            |key: &&str| values.get(*key) != self.files.get(*key) && !book.has(key, |rules| rules.is_range);
        let foreign = || values.keys().map(String::as_str).filter(is_foreign);
        let named = Vec::from_iter(foreign().filter(|key| error.contains(&format!("--{key}"))));
        foreign().filter(|key| named.iter().any(|named| named.split('-').next() == key.split('-').next())).collect()
    }

    /// The states to propose, until one passes. A bucket that is down must not hold up a new protection.
    pub fn goals(&self, book: &RuleBook) -> Vec<Self> {
        let mut goals = vec![Self { is_newcomer: false, is_refused: false, ..self.clone().trusted() }];
        let urgent = self.urgent_values(book);
        if urgent != self.files && urgent != self.accepted {
            goals.push(Self { accepted: urgent, ..self.refused() });
        }
        goals
    }

    pub fn describe_refusal(&self, why: &Refusal, book: &RuleBook) -> Difference {
        let keys = Vec::from_iter(book.rules.keys().map(String::as_str).filter(|key| self.is_edited(key)));
        let subject = if keys.is_empty() { "settings".to_owned() } else { keys.join(", ") };
        Difference {
            text: format!("keeps the cluster's {subject}, because its files are refused: {why}"),
            remedy: format!(
                "Remove the cause, or correct the files of {} and run `systemctl restart coracle` there.",
                self.server
            ),
        }
    }

    /// The state if no goal passes.
    #[must_use]
    pub fn refused(&self) -> Self {
        Self { is_refused: true, ..self.clone() }
    }
}

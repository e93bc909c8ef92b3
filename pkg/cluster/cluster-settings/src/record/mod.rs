//! The record of the settings, and the rule: the latest change wins.
//!
//! Each key has a list of statements, the newest last. A command makes one, and so does a server that starts with a
//! changed file. A server that starts without the key takes its statement back, and the one before it holds again.
//! `unset` takes back all statements but those of the present servers.
//!
//! A server that joins or is upgraded has changed nothing, so its values must replace none. Where they would, its
//! statement is private: it holds on that server alone, until the next change or until all servers agree.

mod differences;
mod local_items;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::SettingsError;
use crate::messages::{SettingRow, SettingsChange};
use crate::rules::{RuleBook, SettingRules};
use crate::value::{SettingValue, SettingValues};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum StatementSource {
    Server(String),
    /// The server is gone with its files, and nobody can take the statement back there.
    FormerServer,
    Command,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statement {
    source: StatementSource,
    /// `None` stands for the default.
    value: Option<SettingValue>,
    is_private: bool,
}

impl Statement {
    fn of(server: &str, value: Option<&SettingValue>, is_private: bool) -> Self {
        Self { source: StatementSource::Server(server.to_owned()), value: value.cloned(), is_private }
    }

    fn is_by(&self, server: &str) -> bool {
        matches!(&self.source, StatementSource::Server(name) if name == server)
    }
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SettingsRecord {
    keys: BTreeMap<String, KeyHistory>,
    /// A command made the last change, and waits for the restarts.
    pub is_awaited: bool,
    /// By server.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    local_items: BTreeMap<String, Vec<String>>,
}

/// The values in the flags and files of one server.
#[derive(Clone, Copy)]
pub(crate) struct ServerDeclaration<'a> {
    pub server: &'a str,
    pub now: &'a SettingValues,
    /// Those of its last start; `None` if it has just joined, or was upgraded or restored.
    pub before: Option<&'a SettingValues>,
    /// The names of all servers; empty before the store is open.
    pub members: &'a [String],
}

impl SettingsRecord {
    pub fn parse(json: &[u8]) -> Result<Self, SettingsError> {
        apimachinery::json::from_slice(json).map_err(|_| SettingsError::Unreadable)
    }

    /// The values of the cluster.
    pub fn values(&self, book: &RuleBook) -> SettingValues {
        self.values_of("", book)
    }

    /// The values that one server uses.
    pub fn values_of(&self, server: &str, book: &RuleBook) -> SettingValues {
        let value = |(key, history): (&String, &KeyHistory)| {
            let adds_up = book.rules.get(key)?.adds_up;
            Some((key.clone(), if adds_up { history.sum(server) } else { history.latest(server)?.value.clone() }?))
        };
        self.keys.iter().filter_map(value).collect()
    }

    pub fn rows(&self, book: &RuleBook) -> Vec<SettingRow> {
        let values = self.values(book);
        let row = |(key, history): (&String, &KeyHistory)| {
            let source = match &history.latest("")?.source {
                StatementSource::Server(name) => format!("server {name}"),
                StatementSource::FormerServer => "a former server, or before a restore".to_owned(),
                StatementSource::Command => "a command".to_owned(),
            };
            Some(SettingRow { key: key.clone(), value: book.describe(key, Some(values.get(key)?)), source })
        };
        self.keys.iter().filter_map(row).collect()
    }

    /// Applies a command in a cluster of these servers.
    pub fn change(&mut self, change: &SettingsChange, members: &[String]) {
        for (key, value) in &change.values {
            let history = self.keys.entry(key.clone()).or_default();
            history.0.retain(|statement| members.iter().any(|member| statement.is_by(member)));
            if value.is_some() {
                history.0.push(Statement { source: StatementSource::Command, value: value.clone(), is_private: false });
            }
            history.share_if_agreed(members);
        }
        self.keys.retain(|_, history| !history.0.is_empty());
        self.is_awaited = true;
    }

    /// Adds the values from the header of a snapshot that the cluster lacks.
    pub fn inherit(&mut self, values: &SettingValues) {
        for (key, value) in values {
            let history = self.keys.entry(key.clone()).or_default();
            if history.latest("").is_none() {
                let value = Some(value.clone());
                history.0.push(Statement { source: StatementSource::FormerServer, value, is_private: false });
            }
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.keys.keys()
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        self.keys.retain(|key, _| keeps(key));
    }

    /// The record with a server's values. A second call changes nothing more. Keys of later versions stay as they are.
    #[must_use]
    pub(crate) fn with(&self, declaration: ServerDeclaration<'_>, book: &RuleBook) -> Self {
        let ServerDeclaration { server, now, before, members } = declaration;
        let bucket = OwnBucket::of(self, declaration, book);
        let mut keys = self.keys.clone();
        for (key, rules) in &book.rules {
            let history = keys.entry(key.clone()).or_default();
            history.disown(|name| !members.is_empty() && !members.iter().any(|member| member == name));

            let value = now.get(key);
            let is_edited = before.is_some_and(|before| before.get(key) != value);
            match value {
                _ if rules.is_of_bucket && bucket == OwnBucket::Different => history.keep_private(server, value),
                Some(value) if history.states(server, value) => {}
                Some(value) if is_edited => {
                    let old = history.latest("").and_then(|statement| statement.value.as_ref());
                    let is_refused = !book.allows(key, old, Some(value));
                    history.edit(Statement::of(server, Some(value), is_refused), rules);
                }
                Some(value) => history.introduce(server, value, rules),
                None if is_edited && !rules.is_range => history.take_back(server, rules),
                None if rules.is_of_bucket && bucket != OwnBucket::None => {}
                None => history.disown(|name| name == server),
            }

            if rules.is_of_bucket && bucket == OwnBucket::Edited {
                history.share_if_agreed(&[server.to_owned()]);
            }
            // Files that all agree outweigh a server that is gone.
            let is_in_all_files = value.is_some_and(|value| members.iter().all(|member| history.states(member, value)));
            if is_in_all_files && !members.is_empty() && !rules.is_range && !rules.adds_up {
                history.0.retain(|statement| statement.source != StatementSource::FormerServer);
            }
            history.share_if_agreed(members);
        }

        keys.retain(|_, history| !history.0.is_empty());
        let mut local_items = self.local_items.clone();
        local_items.retain(|name, _| members.is_empty() || members.contains(name));
        Self { is_awaited: self.is_awaited && keys == self.keys, keys, local_items }
    }
}

/// The bucket in a server's files. It counts as a whole, or one bucket would get the folder or the keys of another.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnBucket {
    None,
    Known,
    Edited,
    /// The server has just arrived with it, and the cluster has another one.
    Different,
}

impl OwnBucket {
    fn of(record: &SettingsRecord, declaration: ServerDeclaration<'_>, book: &RuleBook) -> Self {
        let ServerDeclaration { server, now, before, .. } = declaration;
        let is_of_bucket = |key: &str| book.has(key, |rules| rules.is_of_bucket);
        let own = || now.iter().filter(|(key, _)| is_of_bucket(key));
        let is_known = |(key, value): (&String, &SettingValue)| {
            record.keys.get(key).is_some_and(|history| history.states(server, value) || history.find(value).is_some())
        };
        let cluster_has_one = record.values(book).keys().any(|key| is_of_bucket(key));

        match before {
            _ if own().next().is_none() => Self::None,
            Some(before) if own().any(|(key, value)| before.get(key) != Some(value)) => Self::Edited,
            None if cluster_has_one && !own().all(is_known) => Self::Different,
            _ => Self::Known,
        }
    }
}

/// The statements about one key, the newest last. Each source has one at most.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct KeyHistory(Vec<Statement>);

impl KeyHistory {
    fn latest(&self, server: &str) -> Option<&Statement> {
        self.0.iter().rfind(|statement| !statement.is_private || statement.is_by(server))
    }

    /// The items since the last command, and the server's own.
    fn sum(&self, server: &str) -> Option<SettingValue> {
        let start = self.0.iter().rposition(|statement| statement.source == StatementSource::Command).unwrap_or(0);
        let counted = self.0[start..].iter().chain(self.0.iter().filter(|statement| statement.is_by(server)));
        let mut items = Vec::new();
        for item in counted.flat_map(|statement| &statement.value).flat_map(|value| &value.texts) {
            if !items.contains(item) {
                items.push(item.clone());
            }
        }
        (!items.is_empty()).then(|| SettingValue::new(items))
    }

    fn states(&self, server: &str, value: &SettingValue) -> bool {
        self.0.iter().any(|statement| statement.is_by(server) && statement.value.as_ref() == Some(value))
    }

    /// The place of the newest shared statement with this value.
    fn find(&self, value: &SettingValue) -> Option<usize> {
        self.0.iter().rposition(|statement| !statement.is_private && statement.value.as_ref() == Some(value))
    }

    /// The shared statements of these servers stay in force without them.
    fn disown(&mut self, is_gone: impl Fn(&str) -> bool) {
        self.0.retain_mut(|statement| {
            if matches!(&statement.source, StatementSource::Server(name) if is_gone(name)) {
                statement.source = StatementSource::FormerServer;
                return !statement.is_private;
            }
            true
        });
        self.0.dedup();
    }

    /// Former servers must not keep a value alive that the user has removed from all files.
    fn take_back(&mut self, server: &str, rules: &SettingRules) {
        let Some(at) = self.0.iter().position(|statement| statement.is_by(server)) else { return };
        let own = self.0.remove(at);
        let was_last_word = !own.is_private && !rules.adds_up && at == self.0.len();
        self.0.retain(|other| {
            other.source != StatementSource::FormerServer || (other.value != own.value && !was_last_word)
        });
    }

    fn edit(&mut self, statement: Statement, rules: &SettingRules) {
        let StatementSource::Server(server) = &statement.source else { return };
        if statement.is_private {
            self.disown(|name| name == server);
        } else {
            self.take_back(server, rules);
        }
        self.0.push(statement);
    }

    fn introduce(&mut self, server: &str, value: &SettingValue, rules: &SettingRules) {
        self.disown(|name| name == server);
        // A copy of another server's file is as old as that file.
        if let Some(at) = self.find(value) {
            return self.0.insert(at, Statement::of(server, Some(value), false));
        }

        let fills_gap = rules.spreads && !value.is_off() && self.latest("").is_none();
        self.0.push(Statement::of(server, Some(value), !fills_gap && !rules.adds_up));
    }

    fn keep_private(&mut self, server: &str, value: Option<&SettingValue>) {
        self.disown(|name| name == server);
        if value.is_some() || !self.0.is_empty() {
            self.0.push(Statement::of(server, value, true));
        }
    }

    /// Shares the private statements of these servers if all of them use the same value.
    fn share_if_agreed(&mut self, servers: &[String]) {
        let used = |server: &String| self.latest(server).and_then(|statement| statement.value.as_ref());
        if servers.windows(2).any(|pair| used(&pair[0]) != used(&pair[1])) {
            return;
        }

        for statement in self.0.iter_mut().rev().take_while(|statement| statement.is_private) {
            statement.is_private = !servers.iter().any(|server| statement.is_by(server));
        }
    }
}

//! The messages of `/v1-coracle/settings`. No response has a secret.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::value::SettingValue;

/// The body of a POST.
#[derive(Serialize, Deserialize)]
pub struct SettingsChange {
    /// `None` stands for the default.
    pub values: BTreeMap<String, Option<SettingValue>>,
}

/// The response to a GET.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingsReport {
    pub settings: Vec<SettingRow>,
    pub servers: Vec<ServerSettingsReport>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SettingRow {
    pub key: String,
    pub value: String,
    pub source: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServerSettingsReport {
    pub name: String,
    /// Why nothing else is known about the server.
    pub absence: Option<String>,
    /// The revision of the last record that it has dealt with.
    pub revision: u64,
    /// How long it has been ready.
    pub ready_seconds: Option<u64>,
    /// The keys whose new values need a restart.
    pub pending: Vec<String>,
    /// How its files or its values differ from the cluster's.
    pub differences: Vec<String>,
    /// Why it cannot use the cluster's settings.
    pub problem: Option<String>,
}

impl SettingsReport {
    pub fn value_of(&self, key: &str) -> Option<&str> {
        Some(&self.settings.iter().find(|row| row.key == key)?.value)
    }

    /// A sentence for each difference between the servers.
    pub fn differences(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for ServerSettingsReport { name, differences, pending, problem, .. } in &self.servers {
            lines.extend(differences.iter().map(|difference| format!("server {name} {difference}")));
            if !pending.is_empty() && problem.is_none() {
                let keys = pending.join(", ");
                let are_all_up = self.servers.iter().all(|server| server.absence.is_none());
                let when = if are_all_up { "in its turn" } else { "when all servers are up and upgraded" };
                lines.push(format!("server {name} restarts for {keys} {when}"));
            }
        }
        lines
    }

    /// The server that may restart now: all must agree on the record, and have been ready for `quiet_seconds`.
    pub fn next_to_restart(&self, quiet_seconds: u64) -> Option<&str> {
        let revision = self.servers.first()?.revision;
        if !self.servers.iter().all(|server| server.revision == revision && server.ready_seconds >= Some(quiet_seconds))
        {
            return None;
        }
        Some(&self.servers.iter().find(|server| !server.pending.is_empty() && server.problem.is_none())?.name)
    }

    pub fn problems(&self) -> Vec<String> {
        let describe = |server: &ServerSettingsReport| {
            Some(format!("server {} cannot use the cluster's settings: {}", server.name, server.problem.as_ref()?))
        };
        self.servers.iter().filter_map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_restarts_only_while_all_others_are_ready() {
        let waiting = |name: &str| ServerSettingsReport {
            name: name.to_owned(),
            ready_seconds: Some(9),
            pending: vec!["key".to_owned()],
            ..Default::default()
        };
        let cases = [
            (waiting("a"), Some("a")),
            (ServerSettingsReport { pending: Vec::new(), ..waiting("a") }, Some("b")),
            (ServerSettingsReport { pending: Vec::new(), revision: 1, ..waiting("a") }, None),
            (ServerSettingsReport { ready_seconds: Some(1), ..waiting("a") }, None),
            (ServerSettingsReport::default(), None),
        ];
        for (first, expected) in cases {
            let report = SettingsReport { settings: Vec::new(), servers: vec![first, waiting("b")] };
            assert_eq!(report.next_to_restart(5), expected, "{report:?}");
        }
    }
}

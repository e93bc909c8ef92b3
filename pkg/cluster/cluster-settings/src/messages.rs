//! The messages of `/v1-coracle/settings`. No response has a secret.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::value::SettingValue;

/// The body of a POST.
#[derive(Serialize, Deserialize)]
pub struct SettingsChange {
    /// `None` hands the key back to the servers' files.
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
    /// One for each difference.
    pub remedies: Vec<String>,
    /// Why it cannot use the cluster's settings.
    pub problem: Option<String>,
    /// The keys that cause the problem, as far as they are known.
    pub unusable: Vec<String>,
}

#[derive(Clone)]
pub struct Difference {
    /// A sentence without its subject, which is the server.
    pub text: String,
    pub remedy: String,
}

impl ServerSettingsReport {
    pub fn wants_restart(&self) -> bool {
        !self.pending.is_empty() && self.problem.is_none()
    }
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
                let when = if are_all_up { "in its turn" } else { "when all servers are up" };
                lines.push(format!("server {name} restarts for {keys} {when}"));
            }
        }
        lines
    }

    /// The differences that last, as messages with their remedies. Those with the same remedy are one.
    pub fn findings(&self) -> Vec<(String, String)> {
        let mut by_remedy = BTreeMap::<&str, Vec<String>>::new();
        for ServerSettingsReport { name, differences, remedies, .. } in &self.servers {
            for (difference, remedy) in differences.iter().zip(remedies) {
                by_remedy.entry(remedy).or_default().push(format!("server {name} {difference}"));
            }
        }
        by_remedy.into_iter().map(|(remedy, lines)| (lines.join("; "), remedy.to_owned())).collect()
    }

    /// The remedy for [`Self::problems`].
    pub fn remedy(&self) -> String {
        match self.servers.iter().find(|server| !server.unusable.is_empty()) {
            Some(server) => format!("Remove the cause, or run `coracle settings unset {}`.", server.unusable.join(" ")),
            None => {
                "Remove the cause, or correct the value; `coracle settings list` shows where it comes from.".to_owned()
            }
        }
    }

    pub fn problems(&self) -> Vec<String> {
        let describe = |server: &ServerSettingsReport| {
            Some(format!("server {} cannot use the cluster's settings: {}", server.name, server.problem.as_ref()?))
        };
        self.servers.iter().filter_map(describe).collect()
    }
}

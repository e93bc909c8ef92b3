//! `PodSecurityConfiguration`: the levels of namespaces without labels, and exemptions.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::level::{NamespacePolicy, PREFIX};

const MODES: [&str; 6] = ["enforce", "enforce-version", "audit", "audit-version", "warn", "warn-version"];

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "PodSecurityFile")]
pub struct PodSecuritySettings {
    pub(super) defaults: NamespacePolicy,
    pub(super) exemptions: PodSecurityExemptions,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PodSecurityFile {
    defaults: BTreeMap<String, String>,
    exemptions: PodSecurityExemptions,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct PodSecurityExemptions {
    usernames: Vec<String>,
    runtime_classes: Vec<String>,
    namespaces: Vec<String>,
}

impl PodSecurityExemptions {
    /// The first exemption that applies, by its name in audit events.
    pub fn reason(&self, namespace: &str, user: &str, runtime_class: &str) -> Option<&'static str> {
        let all = [
            ("namespace", &self.namespaces, namespace),
            ("user", &self.usernames, user),
            ("runtimeClass", &self.runtime_classes, runtime_class),
        ];
        let found = all.into_iter().find(|(_, exempt, name)| !name.is_empty() && exempt.iter().any(|one| one == name));
        found.map(|(reason, ..)| reason)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PodSecurityDefaultsError {
    #[error("defaults.{0}: unknown field, expected one of {modes}", modes = MODES.join(", "))]
    UnknownMode(String),
    #[error("defaults.{mode}: Invalid value: {value:?}: {why}")]
    Value { mode: String, value: String, why: String },
}

impl TryFrom<PodSecurityFile> for PodSecuritySettings {
    type Error = PodSecurityDefaultsError;

    fn try_from(PodSecurityFile { defaults, exemptions }: PodSecurityFile) -> Result<Self, Self::Error> {
        if let Some(unknown) = defaults.keys().find(|mode| !MODES.contains(&mode.as_str())) {
            return Err(PodSecurityDefaultsError::UnknownMode(unknown.clone()));
        }
        let labels: Map<String, Value> =
            defaults.into_iter().map(|(mode, value)| (format!("{PREFIX}{mode}"), value.into())).collect();
        // One at a time: unlike a label, the default for `enforce` does not imply one for `warn`.
        let mut defaults = NamespacePolicy::default();
        for label in labels {
            let is_enforce = label.0.ends_with("/enforce");
            let (read, errors) = defaults.with(Some(&[label].into_iter().collect()));
            if let Some((label, value, why)) = errors.first() {
                let mode = label.trim_start_matches(PREFIX).to_owned();
                return Err(PodSecurityDefaultsError::Value { mode, value: value.clone(), why: why.clone() });
            }
            defaults = NamespacePolicy { warn: if is_enforce { defaults.warn } else { read.warn }, ..read };
        }
        Ok(Self { defaults, exemptions })
    }
}

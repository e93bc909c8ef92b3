//! The administrator's choices: which plugins run, and their settings from an `AdmissionConfiguration` file.

use std::path::{Path, PathBuf};

use apimachinery::decode::decode_yaml_file;
use apimachinery::meta::{ObjectExt as _, object_mut};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::plugin::CreatePlugin;
use crate::plugins::{DefaultTolerationSeconds, EventLimits, PodSecuritySettings};

pub const MUTATING_POLICIES: &str = "MutatingAdmissionPolicy";
pub const VALIDATING_POLICIES: &str = "ValidatingAdmissionPolicy";
pub const MUTATING_WEBHOOKS: &str = "MutatingAdmissionWebhook";
pub const VALIDATING_WEBHOOKS: &str = "ValidatingAdmissionWebhook";

/// The plugins that run only when they are enabled.
pub const OPTIONAL: [&str; 4] =
    ["AlwaysPullImages", "DenyServiceExternalIPs", "EventRateLimit", "OwnerReferencesPermissionEnforcement"];
/// Optional plugins of Kubernetes that Coracle lacks. They may be disabled.
const ABSENT: [&str; 9] = [
    "AlwaysAdmit",
    "AlwaysDeny",
    "ExtendedResourceToleration",
    "ImagePolicyWebhook",
    "LimitPodHardAntiAffinityTopology",
    "NamespaceAutoProvision",
    "NamespaceExists",
    "PodNodeSelector",
    "PodTolerationRestriction",
];

#[derive(Clone, Default)]
pub struct AdmissionSettings {
    pub enabled: Vec<String>,
    pub disabled: Vec<String>,
    pub tolerations: DefaultTolerationSeconds,
    pub pod_security: PodSecuritySettings,
    pub event_limits: Option<EventLimits>,
    /// For a server without controllers, whose clients write the status of quotas: only that status counts.
    pub trusts_quota_status: bool,
    /// Plugins that need the rules of another component. They run after Kubernetes' own.
    pub component_plugins: Vec<CreatePlugin>,
}

/// Why the settings cannot be applied. A server does not start with them: each one may be a protection.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("{}: {why}", path.display())]
    File { path: PathBuf, why: String },
    #[error("Coracle has no admission plugin {name:?}; it has {}", known.join(", "))]
    Unknown { name: String, known: Vec<&'static str> },
    #[error("the admission plugin {0} is both enabled and disabled")]
    Overlap(String),
    #[error("the admission plugin EventRateLimit needs its limits in --admission-control-config-file")]
    NoEventLimits,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AdmissionConfigFile {
    #[serde(default)]
    plugins: Vec<PluginConfigEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PluginConfigEntry {
    name: String,
    path: Option<PathBuf>,
    configuration: Option<Value>,
}

impl AdmissionSettings {
    /// Takes the settings of plugins from an `AdmissionConfiguration`.
    pub fn read_file(&mut self, path: &Path) -> Result<(), SettingsError> {
        let failed = |why: String| SettingsError::File { path: path.to_owned(), why };
        let AdmissionConfigFile { plugins } = typed(document(path)?, "AdmissionConfiguration").map_err(failed)?;
        for PluginConfigEntry { name, path: own, configuration } in plugins {
            let settings = match (configuration, own) {
                (Some(settings), _) => settings,
                (None, Some(own)) => document(&path.parent().unwrap_or(path).join(own))?,
                (None, None) => continue,
            };
            let read = match name.as_str() {
                "PodSecurity" => typed(settings, "PodSecurityConfiguration").map(|read| self.pod_security = read),
                "EventRateLimit" => typed(settings, "Configuration").map(|read| self.event_limits = Some(read)),
                _ => Err("Coracle takes settings only for PodSecurity and EventRateLimit".to_owned()),
            };
            read.map_err(|why| failed(format!("plugin {name}: {why}")))?;
        }
        Ok(())
    }

    /// Checks the names against those of the plugins that run by default.
    pub(crate) fn check(&self, mut known: Vec<&'static str>) -> Result<(), SettingsError> {
        known.extend([MUTATING_POLICIES, MUTATING_WEBHOOKS, VALIDATING_POLICIES, VALIDATING_WEBHOOKS]);
        let is_redundant =
            |name: &str| name == "AlwaysAdmit" || name == "NamespaceExists" && self.runs("NamespaceLifecycle");
        let enabled = self.enabled.iter().filter(|name| !is_redundant(name));
        let disabled = self.disabled.iter().filter(|name| !ABSENT.contains(&name.as_str()));
        if let Some(name) = enabled.chain(disabled).find(|name| !known.contains(&name.as_str())) {
            known.sort();
            return Err(SettingsError::Unknown { name: name.clone(), known });
        }
        if let Some(name) = self.enabled.iter().find(|name| self.disabled.contains(name)) {
            return Err(SettingsError::Overlap(name.clone()));
        }
        if self.runs("EventRateLimit") && self.event_limits.is_none() {
            Err(SettingsError::NoEventLimits)
        } else {
            Ok(())
        }
    }

    pub fn runs(&self, plugin: &str) -> bool {
        let is_in = |names: &[String]| names.iter().any(|name| name == plugin);
        !is_in(&self.disabled) && (is_in(&self.enabled) || !OPTIONAL.contains(&plugin))
    }
}

fn document(path: &Path) -> Result<Value, SettingsError> {
    let failed = |why: String| SettingsError::File { path: path.to_owned(), why };
    let bytes = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
    decode_yaml_file(&bytes).map(|decoded| decoded.object).map_err(|error| failed(error.to_string()))
}

fn typed<T: DeserializeOwned>(mut document: Value, kind: &str) -> Result<T, String> {
    if document.kind() != kind {
        return Err(format!("kind must be {kind}, not {:?}", document.kind()));
    }
    object_mut(&mut document)
        .retain(|field, value| !matches!(field.as_str(), "kind" | "apiVersion") && !value.is_null());
    apimachinery::json::from_value(&document).map_err(|error| error.to_string())
}

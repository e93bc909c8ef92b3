//! Iterates over all parts of a pod, including init and ephemeral containers.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

/// The checked metadata and spec, of a pod or a template.
pub struct CheckedPod<'a> {
    pub metadata: &'a Value,
    pub spec: &'a Value,
}

impl<'a> CheckedPod<'a> {
    /// Every container with its name.
    pub fn containers(&self) -> impl Iterator<Item = (&'a str, &'a Value)> + use<'a> {
        let spec = self.spec;
        ["initContainers", "containers", "ephemeralContainers"]
            .into_iter()
            .flat_map(move |list| spec.array_at(list))
            .map(|container| (container.str_at("name"), container))
    }

    pub fn volumes(&self) -> &'a [Value] {
        self.spec.array_at("volumes")
    }

    /// A field of the pod's security context.
    pub fn context(&self, path: &str) -> Option<&'a Value> {
        present(self.spec.at(&format!("securityContext/{path}")))
    }

    pub fn is_windows(&self) -> bool {
        self.spec.str_at("os/name") == "windows"
    }
}

/// A field of a container's security context.
pub fn context<'a>(container: &'a Value, path: &str) -> Option<&'a Value> {
    present(container.at(&format!("securityContext/{path}")))
}

fn present(value: Option<&Value>) -> Option<&Value> {
    value.filter(|v| !v.is_null())
}

/// `container "a"` or `containers "a", "b"`.
pub fn containers(names: &[&str]) -> String {
    let plural = if names.len() == 1 { "container" } else { "containers" };
    format!("{plural} {}", quoted(names))
}

/// `"a", "b"`
pub fn quoted(texts: &[&str]) -> String {
    texts.iter().map(|t| format!("{t:?}")).collect::<Vec<_>>().join(", ")
}

/// The singular or the plural form.
pub fn plural<'a>(one: &'a str, many: &'a str, count: usize) -> &'a str {
    if count == 1 { one } else { many }
}

/// Why a pod does not meet a standard: reason and detail.
pub type Finding = (String, String);

pub fn finding(reason: impl Into<String>, detail: impl Into<String>) -> Option<Finding> {
    Some((reason.into(), detail.into()))
}

pub fn text(value: Option<&Value>) -> &str {
    value.and_then(Value::as_str).unwrap_or("")
}

pub fn is_true(value: Option<&Value>) -> bool {
    value.and_then(Value::as_bool) == Some(true)
}

/// Names of the containers for which `bad` is true.
pub fn bad_containers<'a>(pod: &CheckedPod<'a>, bad: impl Fn(&'a Value) -> bool) -> Vec<&'a str> {
    pod.containers().filter(|(_, container)| bad(container)).map(|(name, _)| name).collect()
}

/// Capabilities that a container adds beyond `allowed`.
pub fn added_capabilities<'a>(container: &'a Value, allowed: &[&str]) -> Vec<&'a str> {
    let added = container.array_at("securityContext/capabilities/add").iter().filter_map(Value::as_str);
    added.filter(|capability| !allowed.contains(capability)).collect()
}

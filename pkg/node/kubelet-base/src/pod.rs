//! Accessors for a Pod's spec that many modules need.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, EphemeralContainer, Pod, PodSpec, Volume};
use pod_rules::PodResources;
pub use pod_rules::QosClass;
use pod_rules::references::ephemeral_claim;

/// Accessors for a Pod. A pod without a spec is treated as one without containers.
pub trait PodExt {
    fn uid(&self) -> &str;
    fn name(&self) -> &str;
    fn namespace(&self) -> &str;
    fn pod_spec(&self) -> &PodSpec;
    fn labels(&self) -> &BTreeMap<String, String>;
    fn annotations(&self) -> &BTreeMap<String, String>;

    /// The pod's name in logs: `namespace/name(uid)`.
    fn describe(&self) -> String {
        format!("{}/{}({})", self.namespace(), self.name(), self.uid())
    }
    fn containers(&self) -> &[Container] {
        &self.pod_spec().containers
    }
    fn init_containers(&self) -> &[Container] {
        self.pod_spec().init_containers.as_deref().unwrap_or_default()
    }
    fn ephemeral_containers(&self) -> &[EphemeralContainer] {
        self.pod_spec().ephemeral_containers.as_deref().unwrap_or_default()
    }
    fn restart_policy(&self) -> &str {
        self.pod_spec().restart_policy.as_deref().unwrap_or("Always")
    }
    fn host_network(&self) -> bool {
        self.pod_spec().host_network.unwrap_or(false)
    }
    fn is_deleting(&self) -> bool;
    fn is_static(&self) -> bool {
        self.annotations().get(crate::names::CONFIG_SOURCE).is_some_and(|source| source != "api")
    }
    fn is_mirror(&self) -> bool {
        self.annotations().contains_key(crate::names::MIRROR_POD)
    }
    fn is_terminal(&self) -> bool;
    /// All containers of the spec: init containers first, then the main ones.
    fn all_containers(&self) -> impl Iterator<Item = &Container> {
        self.init_containers().iter().chain(self.containers())
    }
    fn find_container(&self, name: &str) -> Option<Container> {
        let named = self.all_containers().find(|c| c.name == name).cloned();
        named.or_else(|| self.ephemeral_containers().iter().find(|c| c.name == name).map(as_container))
    }
    fn qos_class(&self) -> QosClass {
        PodResources::from_spec(self.pod_spec()).qos_class()
    }
    fn is_critical(&self) -> bool {
        pod_rules::priority::is_critical(self.pod_spec().priority, self.is_static())
    }
    fn grace_period_seconds(&self) -> i64;
    fn grace_period(&self) -> std::time::Duration {
        std::time::Duration::from_secs(self.grace_period_seconds().unsigned_abs())
    }
}

static EMPTY_SPEC: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
static EMPTY_MAP: BTreeMap<String, String> = BTreeMap::new();

impl PodExt for Pod {
    fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }
    fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }
    fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }
    fn pod_spec(&self) -> &PodSpec {
        self.spec.as_ref().unwrap_or(&EMPTY_SPEC)
    }
    fn labels(&self) -> &BTreeMap<String, String> {
        self.metadata.labels.as_ref().unwrap_or(&EMPTY_MAP)
    }
    fn annotations(&self) -> &BTreeMap<String, String> {
        self.metadata.annotations.as_ref().unwrap_or(&EMPTY_MAP)
    }
    fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }
    fn is_terminal(&self) -> bool {
        let phase = self.status.as_ref().and_then(|s| s.phase.as_deref());
        matches!(phase, Some("Succeeded" | "Failed"))
    }
    fn grace_period_seconds(&self) -> i64 {
        let asked = self.metadata.deletion_grace_period_seconds.filter(|_| self.is_deleting());
        // The API has no upper limit, but deadlines overflow.
        asked.or(self.pod_spec().termination_grace_period_seconds).unwrap_or(30).clamp(0, i32::MAX.into())
    }
}

pub fn run_as_user(pod: &Pod, container: &Container) -> Option<i64> {
    let own = container.security_context.as_ref().and_then(|s| s.run_as_user);
    own.or(pod.pod_spec().security_context.as_ref().and_then(|s| s.run_as_user))
}

/// The name of the volume's claim, if it has one.
pub fn claim_of(pod: &Pod, volume: &Volume) -> Option<String> {
    match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => Some(source.claim_name.clone()),
        (None, Some(_)) => Some(ephemeral_claim(pod.name(), &volume.name)),
        _ => None,
    }
}

/// Whether this is a sidecar: an init container that is always restarted, and only has to start before the next one.
pub fn is_sidecar(container: &Container) -> bool {
    pod_rules::is_sidecar(container.restart_policy.as_deref())
}

/// Converts an ephemeral container, which has a subset of the same fields, so that the same code can start it.
pub fn as_container(ephemeral: &EphemeralContainer) -> Container {
    let e = ephemeral.clone();
    Container {
        args: e.args,
        command: e.command,
        env: e.env,
        env_from: e.env_from,
        image: e.image,
        image_pull_policy: e.image_pull_policy,
        name: e.name,
        security_context: e.security_context,
        stdin: e.stdin,
        stdin_once: e.stdin_once,
        termination_message_path: e.termination_message_path,
        termination_message_policy: e.termination_message_policy,
        tty: e.tty,
        volume_devices: e.volume_devices,
        volume_mounts: e.volume_mounts,
        working_dir: e.working_dir,
        ..Container::default()
    }
}

/// Whether a string can be used as a file name without leaving the pod's directory. The API validates names, but static
/// pods and checkpoints come from files.
pub fn is_safe_name(name: &str) -> bool {
    !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\0'])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn class(resources: &serde_json::Value) -> QosClass {
        let pod = json!({"spec": {"containers": [{"name": "a", "resources": resources}]}});
        serde_json::from_value::<Pod>(pod).expect("a pod").qos_class()
    }

    #[test]
    fn qos_follows_requests_and_limits() {
        let cases = [
            (json!({}), QosClass::BestEffort),
            (json!({"requests": {"cpu": "1"}}), QosClass::Burstable),
            (json!({"limits": {"cpu": "1", "memory": "1Mi"}}), QosClass::Guaranteed),
            (json!({"limits": {"cpu": "1"}}), QosClass::Burstable),
            (
                json!({"requests": {"cpu": "500m", "memory": "1Mi"}, "limits": {"cpu": "1", "memory": "1Mi"}}),
                QosClass::Burstable,
            ),
            (
                json!({"requests": {"cpu": "1000m", "memory": "1024Ki"}, "limits": {"cpu": "1", "memory": "1Mi"}}),
                QosClass::Guaranteed,
            ),
            (json!({"requests": {"cpu": "0"}}), QosClass::BestEffort),
        ];
        for (resources, expected) in cases {
            assert_eq!(class(&resources), expected, "{resources}");
        }
    }

    #[test]
    fn a_request_of_zero_does_not_default_to_the_limit() {
        let resources = json!({"requests": {"cpu": "0"}, "limits": {"cpu": "1", "memory": "1Gi"}});
        assert_eq!(class(&resources), QosClass::Burstable);
    }
}

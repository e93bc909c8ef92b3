//! The node's own admission check of a pod that is bound to it: resources, ports, node affinity and more.

use std::sync::Arc;

use component_helpers::scheduling::{matches_node, tolerates};
use cri::v1;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use kubelet_base::machine::NodeView;
use kubelet_base::pod::{PodExt as _, QosClass};
use kubelet_base::reasons::{EVICTED, PodFailure};
use kubelet_base::resources;
use kubelet_base::sysctls::SysctlPattern;

pub mod preemption;

/// Returns upstream's reason and message if the pod cannot run beside `others`.
pub fn admit(pod: &Pod, others: &[Arc<Pod>], node: &NodeView, sysctls: &[SysctlPattern]) -> Result<(), PodFailure> {
    fits(pod, others, node)?;
    if !matches_node(pod.pod_spec(), &node.name, &node.labels) {
        return Err(predicate("NodeAffinity"));
    }
    if ports_conflict(pod, others) {
        return Err(predicate("NodePorts"));
    }
    kubelet_base::sysctls::check(pod, sysctls)?;
    if let Some(os) = pod.pod_spec().os.as_ref().filter(|os| os.name != "linux") {
        let message = format!("Failed to admit pod as the OS field doesn't match node OS: {}", os.name);
        return Err(PodFailure::new("PodOSNotSupported", message));
    }
    Ok(())
}

/// Checks what only the Node object knows: taints that would evict the pod, huge pages and extended resources.
pub fn check_node_object(pod: &Pod, others: &[Arc<Pod>], node: &Node) -> Result<(), PodFailure> {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    if taints.any(|taint| taint.effect == "NoExecute" && !is_tolerated(pod, taint)) {
        return Err(predicate("TaintToleration"));
    }

    // A driver for dynamic resources provides the extended resources of such a pod.
    let has_claim = pod.status.as_ref().is_some_and(|status| status.extended_resource_claim_status.is_some());
    for (name, amount) in node.status.iter().flat_map(|status| status.allocatable.iter().flatten()) {
        if name.starts_with("hugepages-") || name.contains('/') && !has_claim {
            check_resource(pod, others, name, resources::whole(amount))?;
        }
    }
    Ok(())
}

fn is_tolerated(pod: &Pod, taint: &Taint) -> bool {
    pod.pod_spec().tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint))
}

/// Rejects a pod that the node would have to evict. `conditions` name the node's shortages.
pub fn check_pressure(pod: &Pod, conditions: &[&str]) -> Result<(), PodFailure> {
    let bears_it = match conditions {
        [] => true,
        ["MemoryPressure"] => {
            let key = "node.kubernetes.io/memory-pressure".to_owned();
            let taint = Taint { key, effect: "NoSchedule".to_owned(), ..Taint::default() };
            pod.qos_class() != QosClass::BestEffort || is_tolerated(pod, &taint)
        }
        _ => false,
    };
    if bears_it || pod.is_critical() {
        return Ok(());
    }
    Err(PodFailure::new(EVICTED, format!("The node had condition: [{}]. ", conditions.join(" "))))
}

/// Rejects a pod with an AppArmor profile that the kernel cannot enforce.
pub fn check_app_armor(pod: &Pod, is_enabled: impl FnOnce() -> bool) -> Result<(), PodFailure> {
    let shared = pod.pod_spec().security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    let is_confined = pod.all_containers().any(|container| {
        let own = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
        own.or(shared).is_some_and(|profile| profile.type_ != "Unconfined")
    });
    if is_confined && !is_enabled() {
        return Err(PodFailure::new("AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host"));
    }
    Ok(())
}

/// Rejects a pod that must not get the image's supplementary groups if the runtime cannot guarantee that.
pub fn check_groups(pod: &Pod, runtime: &v1::StatusResponse, version: &v1::VersionResponse) -> Result<(), PodFailure> {
    if !wants_strict_groups(pod) || runtime.features.is_some_and(|f| f.supplemental_groups_policy) {
        return Ok(());
    }
    let needs = crate::runtime::needs::RuntimeFeature::StrictGroups.needs(version);
    let message = format!("SupplementalGroupsPolicy=Strict is not supported in this node: {needs}");
    Err(PodFailure::new("SupplementalGroupsPolicyNotSupported", message))
}

pub fn wants_strict_groups(pod: &Pod) -> bool {
    let security = pod.pod_spec().security_context.as_ref();
    security.and_then(|s| s.supplemental_groups_policy.as_deref()) == Some("Strict")
}

/// The reason for rejecting pods while the machine is shutting down.
pub fn going_down() -> PodFailure {
    let message = "Pod was rejected as the node is shutting down.".to_owned();
    PodFailure::new("NodeShutdown", message)
}

fn predicate(name: &str) -> PodFailure {
    PodFailure::new(name, format!("Predicate {name} failed"))
}

/// Whether the requested resources are free.
pub fn fits(pod: &Pod, others: &[Arc<Pod>], node: &NodeView) -> Result<(), PodFailure> {
    let count = i64::try_from(others.len()).unwrap_or(i64::MAX);
    if count >= i64::from(node.max_pods) {
        return Err(out_of("pods", 1, count, i64::from(node.max_pods)));
    }
    check_resource(pod, others, "cpu", node.allocatable.cpu_milli)?;
    check_resource(pod, others, "memory", node.allocatable.memory)?;
    check_resource(pod, others, "ephemeral-storage", node.allocatable.ephemeral_storage)
}

/// `capacity` counts CPUs in thousandths.
fn check_resource(pod: &Pod, others: &[Arc<Pod>], name: &str, capacity: i64) -> Result<(), PodFailure> {
    let scale = if name == "cpu" { 1 } else { 1000 };
    let request_of = |pod: &Pod| resources::pod_request_milli(pod.pod_spec(), name) / scale;
    let requested = request_of(pod);
    if requested == 0 {
        return Ok(());
    }

    let used = others.iter().map(|other| request_of(other)).fold(0, i64::saturating_add);
    if requested.saturating_add(used) > capacity { Err(out_of(name, requested, used, capacity)) } else { Ok(()) }
}

fn out_of(resource: &str, requested: i64, used: i64, capacity: i64) -> PodFailure {
    let message = format!(
        "Node didn't have enough resource: {resource}, requested: {requested}, used: {used}, capacity: {capacity}"
    );
    PodFailure::new(&format!("OutOf{resource}"), message)
}

/// The host ports as (protocol, address, port).
fn host_ports(pod: &Pod) -> Vec<(String, String, i32)> {
    let spec = pod.pod_spec();
    let ports = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten().filter(|c| kubelet_base::pod::is_sidecar(c)));
    ports
        .flat_map(|c| c.ports.iter().flatten())
        .filter_map(|port| {
            let number = port.host_port.filter(|p| *p > 0)?;
            let address = port.host_ip.clone().filter(|ip| !ip.is_empty()).unwrap_or_else(|| "0.0.0.0".to_owned());
            Some((port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()), address, number))
        })
        .collect()
}

fn ports_conflict(pod: &Pod, others: &[Arc<Pod>]) -> bool {
    let wanted = host_ports(pod);
    let taken: Vec<_> = others.iter().flat_map(|p| host_ports(p)).collect();
    let clash = |a: &(String, String, i32), b: &(String, String, i32)| {
        a.0 == b.0 && a.2 == b.2 && (a.1 == b.1 || a.1 == "0.0.0.0" || b.1 == "0.0.0.0")
    };
    wanted.iter().any(|w| taken.iter().any(|t| clash(w, t)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kubelet_base::machine::NodeResources;
    use serde_json::{Value, json};

    use super::*;

    fn pod(spec: Value) -> Pod {
        serde_json::from_value(json!({ "spec": spec })).expect("a pod")
    }

    fn judge(spec: Value, others: &[Value]) -> String {
        let node = NodeView {
            name: "n1".into(),
            labels: BTreeMap::from([("zone".into(), "a".into()), ("size".into(), "5".into())]),
            allocatable: NodeResources { cpu_milli: 2000, memory: 1 << 30, ephemeral_storage: 1 << 30 },
            max_pods: 3,
        };
        let others: Vec<Arc<Pod>> = others.iter().map(|s| Arc::new(pod(s.clone()))).collect();
        admit(&pod(spec), &others, &node, &[])
            .map_or_else(|f| format!("{}: {}", f.reason, f.message), |()| String::new())
    }

    fn cpu(value: &str) -> Value {
        json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": value}}}]})
    }

    #[test]
    fn resources_must_fit() {
        assert_eq!(judge(cpu("1"), &[cpu("1")]), "");
        assert_eq!(
            judge(cpu("1500m"), &[cpu("1")]),
            "OutOfcpu: Node didn't have enough resource: cpu, requested: 1500, used: 1000, capacity: 2000"
        );
        let many = vec![json!({"containers": []}); 3];
        assert!(judge(json!({"containers": []}), &many).starts_with("OutOfpods: "));
    }

    #[test]
    fn selectors_and_affinity_must_match() {
        let affinity = |key: &str, operator: &str, values: Value| {
            json!({"containers": [], "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": operator, "values": values}]}]}}}})
        };
        let bad = "NodeAffinity: Predicate NodeAffinity failed";
        assert_eq!(judge(json!({"containers": [], "nodeSelector": {"zone": "a"}}), &[]), "");
        assert_eq!(judge(json!({"containers": [], "nodeSelector": {"zone": "b"}}), &[]), bad);
        assert_eq!(judge(affinity("zone", "In", json!(["a", "b"])), &[]), "");
        assert_eq!(judge(affinity("zone", "NotIn", json!(["a"])), &[]), bad);
        assert_eq!(judge(affinity("size", "Gt", json!(["4"])), &[]), "");
        assert_eq!(judge(affinity("size", "Lt", json!(["5"])), &[]), bad);
        assert_eq!(judge(affinity("nope", "DoesNotExist", json!([])), &[]), "");
    }

    #[test]
    fn only_safe_sysctls_pass() {
        let sysctl =
            |name: &str| json!({"containers": [], "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        assert_eq!(judge(sysctl("kernel.shm_rmid_forced"), &[]), "");
        let refused = "SysctlForbidden: forbidden sysctl: \"kernel.msgmax\" not allowlisted";
        assert_eq!(judge(sysctl("kernel.msgmax"), &[]), refused);
    }

    #[test]
    fn host_ports_must_be_free() {
        let port = |ip: &str, port: i32| json!({"containers": [{"name": "c", "ports": [{"containerPort": 1, "hostPort": port, "hostIP": ip}]}]});
        assert_eq!(judge(port("", 80), &[port("", 81)]), "");
        assert_eq!(judge(port("", 80), &[port("1.2.3.4", 80)]), "NodePorts: Predicate NodePorts failed");
        assert_eq!(judge(port("1.2.3.5", 80), &[port("1.2.3.4", 80)]), "");
    }
    #[test]
    fn groups_of_the_image_are_kept_out_only_where_the_runtime_can() {
        let strict = pod(json!({"securityContext": {"supplementalGroupsPolicy": "Strict"}, "containers": []}));
        let runtime = |supplemental_groups_policy| v1::StatusResponse {
            features: Some(v1::RuntimeFeatures { supplemental_groups_policy }),
            ..Default::default()
        };
        let reason = |pod: &Pod, runtime| {
            check_groups(pod, &runtime, &v1::VersionResponse::default()).map_err(|failure| failure.reason)
        };
        assert_eq!(reason(&strict, runtime(true)), Ok(()));
        for unable in [runtime(false), v1::StatusResponse::default()] {
            assert_eq!(reason(&strict, unable.clone()), Err("SupplementalGroupsPolicyNotSupported".to_owned()));
            assert_eq!(reason(&pod(json!({"containers": []})), unable), Ok(()));
        }
    }

    fn reason(verdict: Result<(), PodFailure>) -> String {
        verdict.err().map(|failure| failure.reason).unwrap_or_default()
    }

    #[test]
    fn evicting_taints_and_the_resources_that_the_node_lists_count() {
        let taints = json!([{"key": "leave", "effect": "NoExecute"}, {"key": "avoid", "effect": "NoSchedule"}]);
        let allocatable = json!({"example.com/gpu": "1", "hugepages-2Mi": "0"});
        let node = serde_json::from_value(json!({"spec": {"taints": taints}, "status": {"allocatable": allocatable}}))
            .unwrap();
        for (tolerated, requests, expected) in [
            ("avoid", json!({}), "TaintToleration"),
            ("leave", json!({"example.com/gpu": "1", "example.com/licence": "9"}), ""),
            ("leave", json!({"example.com/gpu": "2"}), "OutOfexample.com/gpu"),
            ("leave", json!({"hugepages-2Mi": "2Mi"}), "OutOfhugepages-2Mi"),
        ] {
            let pod = pod(
                json!({"tolerations": [{"key": tolerated}], "containers": [{"resources": {"requests": requests}}]}),
            );
            assert_eq!(reason(check_node_object(&pod, &[], &node)), expected);
        }
    }

    #[test]
    fn a_node_under_pressure_takes_only_pods_that_can_stay() {
        for (spec, condition, expected) in [
            (json!({}), "MemoryPressure", "Evicted"),
            (json!({"tolerations": [{"operator": "Exists"}]}), "MemoryPressure", ""),
            (cpu("1"), "MemoryPressure", ""),
            (cpu("1"), "DiskPressure", "Evicted"),
            (json!({"priority": 2_000_000_000}), "DiskPressure", ""),
        ] {
            assert_eq!(reason(check_pressure(&pod(spec), &[condition])), expected, "{condition}");
        }
    }

    #[test]
    fn a_profile_needs_app_armor() {
        for (kind, is_enabled, expected) in
            [("RuntimeDefault", false, "AppArmor"), ("RuntimeDefault", true, ""), ("Unconfined", false, "")]
        {
            let pod = pod(json!({"securityContext": {"appArmorProfile": {"type": kind}}, "containers": [{}]}));
            assert_eq!(reason(check_app_armor(&pod, || is_enabled)), expected);
        }
    }
}

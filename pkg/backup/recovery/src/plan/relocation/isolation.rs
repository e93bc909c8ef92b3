//! The NetworkPolicy that keeps the pods of a copy in, and the cases in which it would not hold.

use apimachinery::meta::ObjectExt as _;
use export::built_in_kind;
use import::describe;
use network_policy::{COPY_POLICY, ENFORCED_LABEL};
use serde_json::{Value, json};
use workload_needs::pod_template;

use super::{CopiedObject, remove_from_spec};
use crate::error::RecoveryError;
use crate::plan::objects::{ObjectName, ObjectSet, annotation};

const CLUSTER_POLICY: &str = "clusternetworkpolicy.policy.networking.k8s.io";
/// Multus gives a pod with this annotation further interfaces.
const FURTHER_NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";

/// It selects the whole namespace, so it also holds for the pods that Helm or the user adds later.
pub fn policy(namespace: &str) -> Value {
    let dns = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
    });
    let ports = json!([{"protocol": "UDP", "port": 53}, {"protocol": "TCP", "port": 53}]);
    let egress = json!([{"to": [{"podSelector": {}}]}, {"to": [dns], "ports": ports}]);
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"namespace": namespace, "name": COPY_POLICY},
        "spec": {"podSelector": {}, "policyTypes": ["Egress"], "egress": egress},
    })
}

pub fn note(from: &str, to: &str) -> String {
    format!(
        "the pods of the copy reach only each other and the cluster's DNS. They have the original's passwords, and a name \
         such as SERVICE.{from}.svc still means the original. Once that is safe, \
         `kubectl -n {to} delete networkpolicy {COPY_POLICY}` opens their way out"
    )
}

/// Refuses a namespace whose own pods the policy would cut off, unless it does so already for an earlier copy. Also refuses
/// one with a policy that lets pods out, because policies add up.
pub fn check_target(live: &ObjectSet, namespace: &str, copy: &ObjectSet) -> Result<(), RecoveryError> {
    let own = policy(namespace);
    let own_name = ObjectName::of(&own);
    let is_in_the_way = |(name, object): &(&ObjectName, &Value)| match name.kind.as_str() {
        "networkpolicy" if **name == own_name => object["spec"] != own["spec"],
        "networkpolicy" => !object.array_at("spec/egress").is_empty(),
        // An operator may have pods for a custom resource.
        _ => (name.is_workload() || built_in_kind(object).is_empty()) && !live.has(&own_name) && !copy.has(name),
    };
    live.within(namespace).find(is_in_the_way).map_or(Ok(()), |(_, it)| Err(RecoveryError::Occupied(describe(it))))
}

/// Keeps only the part of a copied policy that guards its pods, because policies add up.
pub fn remove_egress(copied: &mut CopiedObject) {
    let types = copied.object.array_at("spec/policyTypes");
    if !types.is_empty() && types.iter().all(|kind| kind == "Egress") {
        copied.hazards.push(format!("networkpolicy/{COPY_POLICY} takes its place"));
        return;
    }
    if !copied.object.array_at("spec/egress").is_empty() {
        copied.changes.push("lacks its rules for egress".to_owned());
    }
    remove_from_spec(&mut copied.object, &["egress"]);
    copied.object["spec"]["policyTypes"] = json!(["Ingress"]);
}

/// Only Coracle's own nodes are known to enforce the policy, also towards the node itself.
pub fn gap_in_cluster(live: &ObjectSet) -> Option<String> {
    let of_kind = |kind: &'static str| live.within("").filter(move |(name, _)| name.kind == kind);
    if of_kind("node").next().is_none() {
        return Some("no node is known to enforce network policies".to_owned());
    }
    if let Some((name, _)) = of_kind("node").find(|(_, node)| node["metadata"]["labels"][ENFORCED_LABEL] != "true") {
        return Some(format!("{name} may not enforce network policies"));
    }

    let lets_out = |policy: &Value| {
        policy["spec"]["tier"] == "Admin" && policy.array_at("spec/egress").iter().any(|it| it["action"] == "Accept")
    };
    let (name, _) =
        of_kind(CLUSTER_POLICY).find(|(name, _)| live.saved(name).is_some_and(|it| lets_out(&it.whole())))?;
    Some(format!("the ClusterNetworkPolicy {} may let its pods out", name.name))
}

pub fn gap_in_pod(workload: &Value) -> Option<String> {
    let pod = pod_template(workload);
    let of_node = ["hostNetwork", "hostPID"].into_iter().find(|field| pod["spec"][field] == true);
    let cause = of_node.or((!annotation(pod, FURTHER_NETWORKS).is_empty()).then_some(FURTHER_NETWORKS))?;
    Some(format!("no network policy holds for a pod with {cause}"))
}

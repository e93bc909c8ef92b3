//! Early releases gave the Service of DNS the port of the nodes as its target. A manifest of CoreDNS that is applied over
//! it adds a selector and names no target, so the queries would go to a closed port of its pods.

use serde_json::Value;

pub(crate) const KEY: &str = "/registry/core/services/kube-system/kube-dns";
const PORT_OF_NODES: u16 = 10053;
const PORT_OF_PODS: u16 = 53;

/// Returns the Service with the usual target port, or `None` if it has that or is the user's.
pub(crate) fn retarget(mut service: Value) -> Option<Value> {
    let is_ours = service["metadata"]["labels"]["app.kubernetes.io/managed-by"] == "coracle"
        && service["spec"]["selector"].is_null();
    let ports = service.pointer_mut("/spec/ports").filter(|_| is_ours)?.as_array_mut()?;

    let mut has_changed = false;
    for port in ports.iter_mut().filter(|port| port["targetPort"] == PORT_OF_NODES) {
        port["targetPort"] = PORT_OF_PODS.into();
        has_changed = true;
    }
    has_changed.then_some(service)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(manager: &str, target: u16) -> Value {
        let ports = ["UDP", "TCP"].map(|protocol| json!({"protocol": protocol, "port": 53, "targetPort": target}));
        json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": manager}}, "spec": {"ports": ports}})
    }

    #[test]
    fn only_the_old_target_of_our_service_changes() {
        assert_eq!(retarget(service("coracle", 10053)), Some(service("coracle", 53)));

        let mut taken_over = service("coracle", 10053);
        taken_over["spec"]["selector"] = json!({"k8s-app": "kube-dns"});
        for kept in [service("coracle", 53), service("Helm", 10053), taken_over] {
            assert_eq!(retarget(kept), None);
        }
    }
}

//! The pods that wait while the node is confined, because they could reach something outside the cluster.

use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet_base::pod::PodExt as _;

use crate::pod_network::PodNetwork;

/// The hosts of probes and hooks that stand for the pod or the node.
const OWN_HOSTS: [&str; 4] = ["", "localhost", "127.0.0.1", "::1"];

/// A way out that the rules of the pod network do not close.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum WayOut {
    #[error("it has hostNetwork or hostPID")]
    NamespaceOfNode,
    #[error("the node would connect to {0} for its probe or hook")]
    Host(String),
    #[error("Coracle's own pod network is not ready, or another plugin would connect it")]
    OpenNetwork,
}

pub fn check(pod: &Pod, network: Option<&dyn PodNetwork>) -> Result<(), WayOut> {
    if pod.host_network() || pod.pod_spec().host_pid == Some(true) {
        return Err(WayOut::NamespaceOfNode);
    }
    if let Some(host) = pod.all_containers().flat_map(hosts_of).find(|host| !OWN_HOSTS.contains(host)) {
        return Err(WayOut::Host(host.to_owned()));
    }
    if network.is_some_and(PodNetwork::confines_pods) { Ok(()) } else { Err(WayOut::OpenNetwork) }
}

/// The hosts that the kubelet itself connects to for the container.
fn hosts_of(container: &Container) -> impl Iterator<Item = &str> {
    let probes = [&container.startup_probe, &container.liveness_probe, &container.readiness_probe];
    let of_probes = probes.into_iter().flatten().map(|probe| (&probe.http_get, &probe.tcp_socket));
    let hooks = container.lifecycle.iter().flat_map(|hooks| [&hooks.post_start, &hooks.pre_stop]).flatten();
    let actions = of_probes.chain(hooks.map(|hook| (&hook.http_get, &hook.tcp_socket)));
    actions.filter_map(|(http, tcp)| match http {
        Some(http) => http.host.as_deref(),
        None => tcp.as_ref()?.host.as_deref(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_way_out_keeps_a_pod_waiting() {
        let hook = json!({"preStop": {"httpGet": {"host": "shop.example", "port": 80}}});
        let probe = json!({"tcpSocket": {"host": "localhost", "port": 80}});
        for (spec, way_out) in [
            (json!({"containers": [], "hostNetwork": true}), WayOut::NamespaceOfNode),
            (json!({"containers": [], "hostPID": true}), WayOut::NamespaceOfNode),
            (json!({"containers": [{"name": "a", "lifecycle": hook}]}), WayOut::Host("shop.example".to_owned())),
            (json!({"containers": [{"name": "a", "livenessProbe": probe}]}), WayOut::OpenNetwork),
        ] {
            let pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            assert_eq!(check(&pod, None), Err(way_out));
        }
    }
}

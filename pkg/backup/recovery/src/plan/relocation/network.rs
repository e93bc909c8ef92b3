//! Leaves the addresses and ports at which visitors arrive to the original, also to one that is yet to be recovered.

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::each_of;
use serde_json::Value;

use super::{CopiedObject, remove_from_spec};

const OF_LOAD_BALANCERS: [&str; 3] = ["allocateLoadBalancerNodePorts", "loadBalancerClass", "loadBalancerSourceRanges"];
/// The prefixes of the annotations that give a Service an address or a name outside the cluster.
const PUBLISHING: [&str; 5] = [
    "external-dns.",
    "kube-vip.io/",
    "metallb.",
    "lbipam.cilium.io/",
    "service.beta.kubernetes.io/load-balancer-source-ranges",
];

pub fn unpublish_service(copied: &mut CopiedObject) {
    let service = &mut copied.object;
    if service.str_at("spec/clusterIP") != "None" {
        remove_from_spec(service, &["clusterIP", "clusterIPs"]);
    }
    remove_from_spec(service, &["externalIPs", "loadBalancerIP", "healthCheckNodePort"]);
    if let Some(ports) = service.pointer_mut("/spec/ports") {
        each_of(ports, |port| drop(port.remove("nodePort")));
    }
    if let Some(annotations) = service.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.retain(|key, _| !PUBLISHING.iter().any(|prefix| key.starts_with(prefix)));
    }

    if service["spec"]["type"] == "LoadBalancer" {
        service["spec"]["type"] = "ClusterIP".into();
        remove_from_spec(service, &OF_LOAD_BALANCERS);
        copied.changes.push("has the type ClusterIP, so that the original keeps its load balancer".to_owned());
    }
    if matches!(service.str_at("spec/type"), "" | "ClusterIP") {
        remove_from_spec(service, &["externalTrafficPolicy"]);
    }
}

pub fn leave_host_ports(copied: &mut CopiedObject) {
    let mut ports = Vec::new();
    for spec in ["/spec", "/spec/template/spec", "/spec/jobTemplate/spec/template/spec"] {
        for list in ["containers", "initContainers"] {
            let containers = copied.object.pointer_mut(&format!("{spec}/{list}")).and_then(Value::as_array_mut);
            for own in containers.into_iter().flatten().filter_map(|container| container.get_mut("ports")) {
                each_of(own, |port| {
                    ports.extend(port.remove("hostPort").filter(|it| *it != 0).map(|it| it.to_string()))
                });
            }
        }
    }
    if !ports.is_empty() {
        copied.changes.push(format!("leaves the hostPort {} to the original", ports.join(", ")));
    }
}

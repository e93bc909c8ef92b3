//! Keeps the visitors of the original away from the copy, and the copy's connections away from the original.

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{each_of, text};
use export::built_in_kind;
use serde_json::Value;
use workload_needs::pod_spec;

use super::{CopiedObject, Relocation, remove_from_spec};
use crate::plan::objects::ObjectName;

const OF_LOAD_BALANCERS: [&str; 3] = ["allocateLoadBalancerNodePorts", "loadBalancerClass", "loadBalancerSourceRanges"];
/// The prefixes of the annotations that give a Service an address or a name outside the cluster.
const PUBLISHING: [&str; 5] = [
    "external-dns.",
    "kube-vip.io/",
    "metallb.",
    "lbipam.cilium.io/",
    "service.beta.kubernetes.io/load-balancer-source-ranges",
];

/// Whether the object brings requests from outside to a Service. Every ingress controller has kinds of its own for that.
fn is_route(object: &Value) -> bool {
    let kind = object.kind();
    match built_in_kind(object) {
        "" => kind.contains("Route") || ["Gateway", "HTTPProxy", "ListenerSet", "VirtualService"].contains(&kind),
        built_in => built_in == "Ingress",
    }
}

/// The hosts of a route. An empty one stands for all hosts that no other route has.
pub(super) fn hosts_of(object: &Value) -> Vec<&str> {
    if !is_route(object) {
        return Vec::new();
    }

    let mut hosts =
        Vec::from_iter(object.array_at("spec/hostnames").iter().chain(object.array_at("spec/hosts")).map(text));
    hosts.extend(object.array_at("spec/listeners").iter().map(|listener| listener.str_at("hostname")));
    hosts.extend(object["spec"]["virtualhost"]["fqdn"].as_str());
    // Traefik's rules have the form Host(`shop.example.com`).
    let rules =
        object.array_at("spec/routes").iter().flat_map(|route| route.str_at("match").split('`').skip(1).step_by(2));
    hosts.extend(rules.filter(|word| word.contains('.') && !word.starts_with('/')));
    if object.kind() == "Ingress" {
        hosts.extend(object.array_at("spec/rules").iter().map(|rule| rule.str_at("host")));
    }
    if hosts.is_empty() { vec![""] } else { hosts }
}

fn covers(pattern: &str, host: &str) -> bool {
    pattern == host || pattern.strip_prefix('*').is_some_and(|domain| host.ends_with(domain))
}

impl Relocation<'_> {
    pub(super) fn keep_off_network(&self, name: &ObjectName, copied: &mut CopiedObject) {
        match name.kind.as_str() {
            "service" => self.unpublish_service(name, copied),
            // Kubernetes writes those of a Service with a selector, so a person has written these.
            "endpoints" | "endpointslice" => copied.hazards.push("it leads to the servers of the original".to_owned()),
            _ if name.is_workload() => leave_node_ports(copied),
            _ if is_route(&copied.object) => {
                copied.hazards.extend(self.host_in_use(name, &copied.object));
                let change =
                    "gets the hosts of the original, which are free; delete it before you recover the original";
                copied.changes.push(change.to_owned());
            }
            _ => {}
        }
    }

    fn host_in_use(&self, name: &ObjectName, route: &Value) -> Option<String> {
        let own = hosts_of(route);
        // An interrupted run may have created the copy's routes.
        let others = self.live.all().filter(|(other, _)| other.namespace != self.to || !self.is_copy(other));
        for (other, saved) in others {
            // A Gateway serves the hosts of its routes, and takes none from them.
            if (saved.object.kind() == "Gateway") != (route.kind() == "Gateway") {
                continue;
            }
            for theirs in hosts_of(&saved.object) {
                let Some(host) = own.iter().find(|host| covers(theirs, host) || covers(host, theirs)) else { continue };
                let host = if host.is_empty() { "all other hosts".to_owned() } else { format!("the host {host}") };
                return Some(format!("{other} in the namespace {} serves {host}", other.namespace));
            }
        }
        self.live.has(name).then(|| "it could take the requests for the original".to_owned())
    }

    fn is_copy(&self, name: &ObjectName) -> bool {
        self.saved.has(&ObjectName::new(self.from, &name.kind, &name.name))
    }

    fn unpublish_service(&self, name: &ObjectName, copied: &mut CopiedObject) {
        let service = &mut copied.object;
        let target = service.str_at("spec/externalName");
        if service["spec"]["type"] == "ExternalName" && !self.names.is_in_copy(target) {
            copied.hazards.push(format!("it leads to {target}, as that of the original does"));
        }

        if service.str_at("spec/clusterIP") != "None" {
            remove_from_spec(service, &["clusterIP", "clusterIPs"]);
        }
        remove_from_spec(service, &["externalIPs", "loadBalancerIP", "healthCheckNodePort"]);
        if let Some(ports) = service.pointer_mut("/spec/ports") {
            each_of(ports, |port| drop(port.remove("nodePort")));
        }

        if self.live.has(name) {
            if let Some(annotations) = service.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
                annotations.retain(|key, _| !PUBLISHING.iter().any(|prefix| key.starts_with(prefix)));
            }
            if service["spec"]["type"] == "LoadBalancer" {
                service["spec"]["type"] = "ClusterIP".into();
                remove_from_spec(service, &OF_LOAD_BALANCERS);
                copied.changes.push("has the type ClusterIP, so that the original keeps its load balancer".to_owned());
            }
        }
        if matches!(service.str_at("spec/type"), "" | "ClusterIP") {
            remove_from_spec(service, &["externalTrafficPolicy"]);
        }
    }
}

fn leave_node_ports(copied: &mut CopiedObject) {
    if pod_spec(&copied.object)["hostNetwork"] == true {
        copied.hazards.push("with hostNetwork it would share the ports of a node with the original".to_owned());
        return;
    }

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

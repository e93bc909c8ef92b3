//! The ports of a node that an object uses.

use std::net::IpAddr;

use cni::firewall::Port;
use component_helpers::meta::ObjectMeta;
use component_helpers::services::{EndpointSlice, INGRESS_ON_AGENTS, Service};
use families::PerFamily;
use ipnet::IpNet;
use nft::Protocol;
use serde::{Deserialize, Serialize};
use serde_json::json;

const GATEWAY_SERVICE: (&str, &str) = ("kube-system", "coracle-gateway");
/// The label of the slices whose endpoints are pods. Anybody may write others by hand.
const OF_PODS: (&str, &str) = ("endpointslice.kubernetes.io/managed-by", "endpointslice-controller.k8s.io");

#[derive(Clone, Debug)]
pub struct ThisNode {
    pub name: String,
    /// Its own and its external addresses.
    pub addresses: Vec<IpAddr>,
    /// A server may also get the addresses of a pool.
    pub is_server: bool,
    pub cluster_cidr: PerFamily<IpNet>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ObjectPorts {
    /// Those at which the node forwards outside clients to pods. The firewall decides about them.
    pub published: Vec<Port>,
    /// Those at which a pod or the gateway listens on the machine itself. Pods may use them.
    pub for_pods: Vec<Port>,
}

/// A view of its own, because no other has the host ports.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: ObjectMeta,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct PodSpec {
    host_network: bool,
    containers: Vec<Container>,
    init_containers: Vec<Container>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Container {
    ports: Vec<ContainerPort>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerPort {
    protocol: String,
    container_port: u16,
    host_port: u16,
    #[serde(rename = "hostIP")]
    host_ip: String,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct PodStatus {
    phase: String,
}

client::cached!(Pod, "", "v1", "pods", at metadata; saved as saved_form);

/// Keeps the pods' variables and commands off the disk.
fn saved_form(object: &str) -> serde_json::Result<String> {
    let Pod { metadata, spec, status } = apimachinery::json::from_str(object)?;
    let ObjectMeta { name, namespace, resource_version, .. } = metadata;
    let metadata = json!({"name": name, "namespace": namespace, "resourceVersion": resource_version});
    Ok(json!({"metadata": metadata, "spec": spec, "status": status}).to_string())
}

fn port(protocol: &str, number: u16) -> Option<Port> {
    let protocol = Protocol::parse(protocol)?;
    (number != 0).then_some(Port { protocol, number })
}

impl ThisNode {
    /// A load balancer has node ports too, but its clients do not need them.
    pub fn ports_of_service(&self, service: &Service) -> ObjectPorts {
        let spec = &service.spec;
        let balanced = service.status.load_balancer.addresses().flatten();
        let mut addresses = balanced.chain(spec.external_ips.iter().filter_map(|text| text.parse().ok()));
        let is_here = addresses.any(|address| self.is_server || self.addresses.contains(&address));

        let mut published = Vec::new();
        for one in &spec.ports {
            published.extend(port(&one.protocol, one.port).filter(|_| is_here));
            published.extend(port(&one.protocol, one.node_port).filter(|_| spec.kind == "NodePort"));
        }
        ObjectPorts { published, for_pods: Vec::new() }
    }

    /// A pod on the host's network need not declare the ports that a Service leads to.
    pub fn ports_of_slice(&self, slice: &EndpointSlice) -> ObjectPorts {
        let labels = &slice.metadata.labels;
        let is_in_pod_network = |address: IpAddr| self.cluster_cidr.iter().any(|range| range.contains(&address));
        let mut here = slice.endpoints.iter().filter(|endpoint| endpoint.node_name == self.name);
        let listens_here = if slice.service().is_some_and(|name| (&*slice.metadata.namespace, name) == GATEWAY_SERVICE)
        {
            here.next().is_some() || (!self.is_server && labels.contains_key(INGRESS_ON_AGENTS))
        } else {
            labels.get(OF_PODS.0).is_some_and(|manager| manager == OF_PODS.1)
                && here.any(|endpoint| endpoint.address().is_some_and(|address| !is_in_pod_network(address)))
        };
        let ports = slice.ports.iter().filter(|_| listens_here);
        ObjectPorts {
            published: Vec::new(),
            for_pods: ports.filter_map(|one| port(&one.protocol, one.port?)).collect(),
        }
    }
}

impl Pod {
    pub fn ports(&self) -> ObjectPorts {
        let mut ports = ObjectPorts::default();
        if ["Succeeded", "Failed"].contains(&self.status.phase.as_str()) {
            return ports;
        }
        for one in self.spec.containers.iter().chain(&self.spec.init_containers).flat_map(|container| &container.ports)
        {
            if self.spec.host_network {
                ports.for_pods.extend(port(&one.protocol, one.container_port));
            } else if !one.host_ip.parse().is_ok_and(|address: IpAddr| address.is_loopback()) {
                ports.published.extend(port(&one.protocol, one.host_port));
            }
        }
        ports
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn agent() -> ThisNode {
        let addresses = vec!["192.0.2.7".parse().unwrap()];
        ThisNode { name: "a".into(), addresses, is_server: false, cluster_cidr: "10.42.0.0/16".parse().unwrap() }
    }

    #[test]
    fn a_service_publishes_the_ports_that_its_clients_use_here() {
        for (kind, address, expected) in [
            ("ClusterIP", "", None),
            ("NodePort", "", Some(Port::udp(30_053))),
            ("LoadBalancer", "192.0.2.7", Some(Port::udp(53))),
            ("LoadBalancer", "192.0.2.8", None),
        ] {
            let spec = json!({"type": kind, "ports": [{"protocol": "UDP", "port": 53, "nodePort": 30_053}]});
            let service = json!({"spec": spec, "status": {"loadBalancer": {"ingress": [{"ip": address}]}}});
            assert_eq!(
                agent().ports_of_service(&from_value(service).unwrap()).published,
                expected.as_slice(),
                "{kind} {address}"
            );
        }
    }

    #[test]
    fn only_an_endpoint_that_is_a_pod_on_this_machines_network_opens_its_port() {
        for (manager, node, address, is_open) in [
            (OF_PODS.1, "a", "192.0.2.7", true),
            (OF_PODS.1, "a", "10.42.1.7", false),
            (OF_PODS.1, "b", "192.0.2.8", false),
            ("by-hand", "a", "192.0.2.7", false),
        ] {
            let endpoints = json!([{"addresses": [address], "nodeName": node}]);
            let slice =
                json!({"metadata": {"labels": {OF_PODS.0: manager}}, "endpoints": endpoints, "ports": [{"port": 22}]});
            let ports = agent().ports_of_slice(&from_value(slice).unwrap());
            assert_eq!(ports.for_pods == [Port::tcp(22)], is_open, "{manager} {node} {address}");
        }
    }

    #[test]
    fn the_saved_form_has_the_ports_and_no_variables() {
        let container = json!({"ports": [{"containerPort": 80}], "env": [{"name": "A", "value": "hunter2"}]});
        let saved = saved_form(&json!({"spec": {"hostNetwork": true, "containers": [container]}}).to_string()).unwrap();
        assert!(!saved.contains("hunter2"), "{saved}");
        assert_eq!(serde_json::from_str::<Pod>(&saved).unwrap().ports().for_pods, [Port::tcp(80)]);
    }

    #[test]
    fn a_pod_has_its_ports_until_it_ends() {
        let ports = |host_network: bool, phase: &str| {
            let containers = json!([{"ports": [{"containerPort": 80, "hostPort": 81}, {"containerPort": 90}]}]);
            let pod =
                json!({"spec": {"hostNetwork": host_network, "containers": containers}, "status": {"phase": phase}});
            from_value::<Pod>(pod).unwrap().ports()
        };
        assert_eq!(ports(false, "Running"), ObjectPorts { published: vec![Port::tcp(81)], for_pods: Vec::new() });
        assert_eq!(ports(true, "Running").for_pods, [Port::tcp(80), Port::tcp(90)]);
        assert_eq!(ports(true, "Failed"), ObjectPorts::default());
    }
}

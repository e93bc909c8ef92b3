//! Where a node receives the packets of the pod network, for the messages that tell people which port to open.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::Node;

/// Flannel's annotations, with which a node announces its backend and its address of each family.
pub const BACKEND_TYPE: &str = "flannel.alpha.coreos.com/backend-type";
pub const PUBLIC_IP: &str = "flannel.alpha.coreos.com/public-ip";
pub const PUBLIC_IPV6: &str = "flannel.alpha.coreos.com/public-ipv6";
pub const VXLAN_PORT: u16 = 8472;
/// The annotation with `overlay::transport::NodeState`.
pub const STATE: &str = "coracle.io/pod-network";

fn annotation<'n>(node: &'n Node, key: &str) -> Option<&'n str> {
    node.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Whether the node takes part in Coracle's pod network. Its pings then take the way of the pods' packets.
pub fn is_announced(node: &Node) -> bool {
    annotation(node, BACKEND_TYPE).is_some()
}

/// The external endpoint comes first, because firewalls usually stand there.
fn wireguard_endpoint(node: &Node) -> Option<SocketAddr> {
    let state: serde_json::Value = serde_json::from_str(annotation(node, STATE)?).ok()?;
    ["external", "internal"].iter().find_map(|kind| state["wireguard"][kind][0].as_str()?.parse().ok())
}

/// The UDP port of the node's backend, if that has one.
pub fn port(node: &Node) -> Option<u16> {
    match annotation(node, BACKEND_TYPE)? {
        "host-gw" => None,
        "vxlan" => Some(VXLAN_PORT),
        _ => wireguard_endpoint(node).map(|endpoint| endpoint.port()),
    }
}

/// The node's name and what it has announced, such as `n1 (vxlan at 192.0.2.1, UDP 8472)`.
pub fn describe(node: &Node) -> String {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let address = [PUBLIC_IP, PUBLIC_IPV6].iter().find_map(|key| annotation(node, key)?.parse::<IpAddr>().ok());
    let Some((backend, address)) = annotation(node, BACKEND_TYPE).zip(address) else { return name.to_owned() };

    let endpoint = match backend {
        "host-gw" => return format!("{name} (host-gw at {address})"),
        "vxlan" => SocketAddr::new(address, VXLAN_PORT),
        _ => match wireguard_endpoint(node) {
            Some(endpoint) => endpoint,
            None => return format!("{name} ({backend} at {address})"),
        },
    };
    format!("{name} ({backend} at {}, UDP {})", endpoint.ip(), endpoint.port())
}

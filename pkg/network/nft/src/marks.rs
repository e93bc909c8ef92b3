//! The marks of packets and the groups of interfaces, by which the tables of different components tell each other something.

use std::net::IpAddr;

/// The bit in the mark of packets that the gateway sends to pods. Network policies judge them, unlike others of the node.
pub const GATEWAY_MARK: u32 = 0x1000;
/// The bit that asks for masquerading. It is the same as kube-proxy's.
pub const MASQUERADE_MARK: u32 = 0x4000;
/// The bit of packets that may pass to a pod, or from a pod to a port of the machine. Routes and the machine's firewall
/// let only those through, so the loss of a table opens nothing. No VPN that we know uses this bit or the next.
pub const ADMITTED_MARK: u32 = 0x1000_0000;
/// The bit of a new connection that the machine's firewall would refuse.
pub const REFUSED_MARK: u32 = 0x0200_0000;

/// The lowest byte of the group of each pod's interface on the node. It tells them from the ports of other bridges.
pub const POD_GROUP_BYTE: u8 = 67;

/// The table by which the node routes between its pods. Only a kernel that has rules for bridges has it.
pub const POD_BRIDGE_TABLE: &str = "bridge coracle_cni";

/// The group of the node's end of a pod's interface, from the pod's first address. A broadcast names no receiver, so rules
/// recognise the pod by this number.
pub fn pod_group(address: IpAddr) -> u32 {
    let [high, low] = match address {
        IpAddr::V4(address) => (address.to_bits() as u16).to_be_bytes(),
        IpAddr::V6(address) => (address.to_bits() as u16).to_be_bytes(),
    };
    u32::from_be_bytes([0, high, low, POD_GROUP_BYTE])
}

pub fn is_pod_group(group: u32) -> bool {
    group.to_le_bytes()[0] == POD_GROUP_BYTE
}

//! The places at which a firewall sees the packets of pods.

/// The depth to which jumps are followed; the kernel's own limit.
pub const JUMPS_MAX: u8 = 16;

/// The end of a packet that has the pod's address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PacketEnd {
    Source,
    Destination,
}

/// Pods reach each other and the outside through `forward`, and DNS through `input`. Probes reach them through `output`.
pub const HOOKS: [(&str, &[PacketEnd]); 3] = [
    ("forward", &[PacketEnd::Source, PacketEnd::Destination]),
    ("input", &[PacketEnd::Source]),
    ("output", &[PacketEnd::Destination]),
];

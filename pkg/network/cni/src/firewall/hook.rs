//! The places at which a firewall sees the packets of pods, and what it must let through there.

/// The depth to which jumps are followed; the kernel's own limit.
pub const JUMPS_MAX: u8 = 16;

/// The end of a packet that has the pod's address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PacketEnd {
    Source,
    Destination,
}

/// A rule that accepts packets of pods.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Opening {
    pub end: PacketEnd,
    /// Whether it accepts only packets with [`nft::ADMITTED_MARK`].
    pub needs_mark: bool,
}

pub const FROM_PODS: Opening = Opening { end: PacketEnd::Source, needs_mark: false };
pub const TO_PODS: Opening = Opening { end: PacketEnd::Destination, needs_mark: false };

/// The name of each hook with its openings.
pub type Hooks = [(&'static str, &'static [Opening]); 3];

/// Pods reach each other and the outside through `forward`, and DNS through `input`. Probes reach them through `output`.
pub const FOR_NODE: Hooks = [
    ("forward", &[FROM_PODS, Opening { needs_mark: true, ..TO_PODS }]),
    ("input", &[Opening { needs_mark: true, ..FROM_PODS }]),
    ("output", &[TO_PODS]),
];

/// The same for a network whose packets nobody marks.
pub const FOR_NETWORK: Hooks = [("forward", &[FROM_PODS, TO_PODS]), ("input", &[FROM_PODS]), ("output", &[TO_PODS])];

//! Messages of neighbours, whatever their protocol.

use std::net::IpAddr;

use netlink::Mac;

/// What a neighbour sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct NeighborMessage {
    pub by: Mac,
    /// An address that the neighbour has, as it says.
    pub sender: Option<IpAddr>,
    /// An address that it asks for.
    pub question: Option<IpAddr>,
}

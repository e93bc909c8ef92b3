//! Netfilter's netlink messages, and the sockets for them.

use std::os::fd::OwnedFd;

use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

/// The kernel's numbers.
pub const NFTABLES: u16 = 10;
pub const NLMSG_ERROR: u16 = 2;
pub const NLMSG_DONE: u16 = 3;
pub const NFPROTO_IPV4: u8 = 2;
const NFPROTO_BRIDGE: u8 = 7;
pub const NFPROTO_IPV6: u8 = 10;
pub const NESTED: u16 = 0x8000;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_DUMP_INTR: u16 = 0x10;
const NLM_F_DUMP: u16 = 0x300;
/// The kernel sends no larger datagram.
pub const DATAGRAM_MAX: usize = 32 << 10;

/// The number of a table's family: `ip`, `ip6` or `bridge`.
pub fn family_number(name: &str) -> u8 {
    match name {
        "ip6" => NFPROTO_IPV6,
        "bridge" => NFPROTO_BRIDGE,
        _ => NFPROTO_IPV4,
    }
}

/// A socket that never blocks: the kernel answers before `send` returns, and continues a list during `recv`.
pub fn socket(groups: u32) -> std::io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(netlink::NETFILTER))?;
    net::bind(&socket, &SocketAddrNetlink::new(0, groups))?;
    Ok(socket)
}

pub fn attribute(number: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [4 + value.len() as u16, number].map(u16::to_ne_bytes).concat();
    bytes.extend(value);
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

pub fn text_attribute(number: u16, text: &str) -> Vec<u8> {
    attribute(number, &[text.as_bytes(), &[0]].concat())
}

/// Netlink's header, netfilter's header, and the attributes.
pub fn message(kind: u16, family: u8, attributes: &[u8]) -> Vec<u8> {
    let mut bytes = (20 + attributes.len() as u32).to_ne_bytes().to_vec();
    bytes.extend([kind, NLM_F_REQUEST, 0, 0, 0, 0].map(u16::to_ne_bytes).concat());
    bytes.extend([family, 0]);
    // Only the ends of a batch use this field.
    bytes.extend(NFTABLES.to_be_bytes());
    bytes.extend(attributes);
    bytes
}

/// A message that asks for all objects that match the attributes.
pub fn list_request(kind: u16, family: u8, attributes: &[u8]) -> Vec<u8> {
    let mut bytes = message(kind, family, attributes);
    bytes[6..8].copy_from_slice(&(NLM_F_REQUEST | NLM_F_DUMP).to_ne_bytes());
    bytes
}

/// A message from the kernel.
pub struct ReceivedMessage<'a> {
    pub kind: u16,
    /// The error number, if the kind is [`NLMSG_ERROR`].
    pub error: i32,
    /// Whether the list has changed while the kernel was sending it.
    pub is_interrupted: bool,
    pub attributes: &'a [u8],
}

/// The messages of a datagram.
pub fn received(mut rest: &[u8]) -> impl Iterator<Item = ReceivedMessage<'_>> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*rest.first_chunk()?) as usize;
        let (head, attributes) = rest.get(..length)?.split_first_chunk::<20>()?;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        let error = i32::from_ne_bytes(*head.last_chunk()?).saturating_neg();
        let is_interrupted = u16::from_ne_bytes([head[6], head[7]]) & NLM_F_DUMP_INTR != 0;
        Some(ReceivedMessage { kind: u16::from_ne_bytes([head[4], head[5]]), error, is_interrupted, attributes })
    })
}

/// The value of the attribute with this number.
pub fn find(mut attributes: &[u8], number: u16) -> Option<&[u8]> {
    loop {
        let head = attributes.first_chunk::<4>()?;
        let length = usize::from(u16::from_ne_bytes([head[0], head[1]]));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes([head[2], head[3]]) & !NESTED == number {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

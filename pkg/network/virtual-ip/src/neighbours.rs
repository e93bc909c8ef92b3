//! The machines on one link, by way of raw packets.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket as StdSocket};
use std::num::NonZeroU32;
use std::os::fd::{AsRawFd as _, OwnedFd};

use netlink::{Link, Mac};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, eth, ipproto, socket_with, sockopt};
use tokio::net::UdpSocket;

use crate::heard::NeighborMessage;
use crate::heartbeat::{self, ETHERTYPE, Heartbeat};
use crate::{arp, ndp};

/// Longer than any message that is read.
const BUFFER: usize = 256;

pub enum LinkMessage {
    Neighbour(NeighborMessage),
    Heartbeat(Heartbeat),
    /// A server has a cluster for this address, and sends no heartbeats yet.
    Presence(IpAddr),
}

/// The sockets of one link. What arrives before they are open is not read later.
pub struct NeighborSockets {
    link: u32,
    own: Mac,
    /// Those of all interfaces. Linux answers for an address on each interface that hears the question.
    local: Vec<Mac>,
    arp: UdpSocket,
    heartbeats: UdpSocket,
    /// `None` if the machine has no IPv6.
    ndp: Option<UdpSocket>,
}

impl NeighborSockets {
    pub fn open(link: &Link, own: Mac) -> io::Result<Self> {
        let ndp = match open_ndp() {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error()) => None,
            opened => Some(opened?),
        };
        let protocol = NonZeroU32::new(ETHERTYPE.to_be().into()).ok_or(io::ErrorKind::InvalidInput)?;
        let heartbeats = open_frames(&link.name, Protocol::from_raw(protocol))?;
        let places = nix::ifaddrs::getifaddrs()?.filter_map(|one| one.address?.as_link_addr()?.addr());
        let local = places.map(Mac).collect();
        Ok(Self { link: link.index, own, local, arp: open_frames(&link.name, eth::ARP)?, heartbeats, ndp })
    }

    pub async fn beat(&self, heartbeat: &Heartbeat) -> io::Result<()> {
        self.heartbeats.send(&heartbeat.frame()).await.map(drop)
    }

    pub async fn show_presence(&self, group: IpAddr) -> io::Result<()> {
        self.heartbeats.send(&heartbeat::presence_frame(self.own, group)).await.map(drop)
    }

    /// Tells everybody that `address` is here.
    pub async fn announce(&self, address: IpAddr) -> io::Result<()> {
        match address {
            IpAddr::V4(address) => {
                for frame in arp::announcements(self.own, address) {
                    self.arp.send(&frame).await?;
                }
                Ok(())
            }
            IpAddr::V6(address) => self.send(&ndp::announcement(self.own, address), ndp::ALL_NODES).await,
        }
    }

    /// Asks who has `address`.
    pub async fn ask(&self, address: IpAddr) -> io::Result<()> {
        match address {
            IpAddr::V4(address) => self.arp.send(&arp::probe(self.own, address)).await.map(drop),
            IpAddr::V6(address) => self.send(&ndp::question(self.own, address), ndp::group(address)).await,
        }
    }

    /// Answers a question about `address`.
    pub async fn answer(&self, address: IpAddr, heard: &NeighborMessage) -> io::Result<()> {
        match (address, heard.sender) {
            (IpAddr::V4(address), sender) => {
                let sender = if let Some(IpAddr::V4(sender)) = sender { sender } else { Ipv4Addr::UNSPECIFIED };
                self.arp.send(&arp::answer(self.own, address, (heard.by, sender))).await.map(drop)
            }
            (IpAddr::V6(address), Some(IpAddr::V6(sender))) => self.send(&ndp::answer(self.own, address), sender).await,
            // The neighbour has no address yet.
            (IpAddr::V6(_), _) => self.announce(address).await,
        }
    }

    /// Listens for questions about an address that is not on the link's interface.
    pub fn listen_for(&self, address: IpAddr) -> io::Result<()> {
        let (IpAddr::V6(address), Some(ndp)) = (address, &self.ndp) else { return Ok(()) };
        match ndp.join_multicast_v6(&ndp::group(address), self.link) {
            // Addresses may share a group.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(()),
            joined => joined,
        }
    }

    /// The next message of another machine.
    pub async fn next(&self) -> io::Result<LinkMessage> {
        loop {
            match self.read().await {
                Ok(Some(message)) => return Ok(message),
                // The sockets work again when the interface is up.
                Err(error) if error.kind() != io::ErrorKind::NetworkDown => return Err(error),
                _ => {}
            }
        }
    }

    async fn read(&self) -> io::Result<Option<LinkMessage>> {
        let [mut beat, mut frame, mut message] = [[0; BUFFER]; 3];
        let heard = tokio::select! {
            length = self.heartbeats.recv(&mut beat) => {
                let frame = &beat[..length?];
                let presence = heartbeat::read_presence(frame).map(LinkMessage::Presence);
                return Ok(Heartbeat::read(frame).map(LinkMessage::Heartbeat).or(presence));
            }
            length = self.arp.recv(&mut frame) => arp::read(&frame[..length?]),
            received = receive(self.ndp.as_ref(), &mut message) => {
                let (length, from) = received?;
                ndp::read(&message[..length], from)
            }
        };
        let is_own = |it: &NeighborMessage| it.by == self.own || (it.question.is_none() && self.local.contains(&it.by));
        Ok(heard.filter(|heard| !is_own(heard)).map(LinkMessage::Neighbour))
    }

    async fn send(&self, message: &ndp::Message, to: Ipv6Addr) -> io::Result<()> {
        let ndp = self.ndp.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        ndp.send_to(message, SocketAddrV6::new(to, 0, 0, self.link)).await.map(drop)
    }
}

/// Waits forever without a socket.
async fn receive(socket: Option<&UdpSocket>, buffer: &mut [u8]) -> io::Result<(usize, Ipv6Addr)> {
    let Some(socket) = socket else { return std::future::pending().await };
    match socket.recv_from(buffer).await? {
        (length, SocketAddr::V6(from)) => Ok((length, *from.ip())),
        (_, SocketAddr::V4(_)) => Ok((0, Ipv6Addr::UNSPECIFIED)),
    }
}

fn open_frames(interface: &str, protocol: Protocol) -> io::Result<UdpSocket> {
    let socket = open(AddressFamily::PACKET, protocol)?;
    let interfaces = nix::ifaddrs::getifaddrs()?.filter(|one| one.interface_name == interface);
    let place = interfaces.filter_map(|one| one.address).find_map(|address| address.as_link_addr().copied());
    nix::sys::socket::bind(socket.as_raw_fd(), &place.ok_or(io::ErrorKind::NotFound)?)?;
    asynchronous(socket)
}

fn open_ndp() -> io::Result<UdpSocket> {
    let socket = open(AddressFamily::INET6, ipproto::ICMPV6)?;
    // Neighbours ignore packets that may have passed a router.
    sockopt::set_ipv6_multicast_hops(&socket, 255)?;
    sockopt::set_ipv6_unicast_hops(&socket, Some(255))?;
    sockopt::set_ipv6_multicast_loop(&socket, false)?;
    asynchronous(socket)
}

fn open(family: AddressFamily, protocol: Protocol) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(socket_with(family, SocketType::RAW, flags, Some(protocol))?)
}

/// The type is that of UDP sockets, whose operations all sockets for datagrams have.
fn asynchronous(socket: OwnedFd) -> io::Result<UdpSocket> {
    UdpSocket::from_std(StdSocket::from(socket))
}

//! The Ethernet link of all machines, as far as a virtual IP needs it: packet sockets, lent addresses, and ARP.
//!
//! A program's packet socket is one end of a pair of Unix sockets. Its interface is real, but down. A lent address
//! never gets there, because the real kernel would end it by the real clock.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use crate::journal::Journal;
use crate::machine::{Machine, MachineId};
use crate::sys::ChangedFiles;

const BROADCAST: [u8; 6] = [0xff; 6];
const ARP: [u8; 2] = [0x08, 0x06];
const FRAME_BYTES_MAX: usize = 1514;
/// A socket that nobody reads loses the frames beyond this.
const QUEUE_BYTES: usize = 64 << 10;

struct PacketSocket {
    machine: MachineId,
    protocol: [u8; 2],
    /// The inode of the program's end.
    inode: u64,
    wire: UnixDatagram,
}

struct Frame {
    due: Duration,
    from: MachineId,
    bytes: Vec<u8>,
}

impl Frame {
    /// The sender's and the target's address, and whether it is a request.
    fn arp(&self) -> Option<(Ipv4Addr, Ipv4Addr, bool)> {
        let bytes = self.bytes.first_chunk::<42>().filter(|bytes| bytes[12..14] == ARP)?;
        let address = |at: usize| Ipv4Addr::new(bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]);
        Some((address(28), address(38), bytes[21] == 1))
    }

    /// The answer of a kernel to this ARP request.
    fn arp_reply(&self, by: MachineId) -> Vec<u8> {
        let (asked, mac) = (&self.bytes, by.mac());
        [&asked[6..12], &mac, &asked[12..21], &[2], &mac, &asked[38..42], &asked[22..32]].concat()
    }
}

#[derive(Default)]
struct Lease {
    until: Duration,
    /// When the machine last told the others that it has the address.
    claimed: Duration,
}

pub(crate) struct Link {
    /// By their key in `wires`.
    sockets: BTreeMap<usize, PacketSocket>,
    opened: usize,
    wires: ChangedFiles,
    /// In the order in which they are due.
    frames: VecDeque<Frame>,
    leases: BTreeMap<(Ipv4Addr, MachineId), Lease>,
}

impl Link {
    pub fn new() -> io::Result<Self> {
        let wires = ChangedFiles::new()?;
        Ok(Self { sockets: BTreeMap::new(), opened: 0, wires, frames: VecDeque::new(), leases: BTreeMap::new() })
    }

    /// Returns the program's end of a new packet socket.
    pub fn open(&mut self, machine: MachineId, protocol: [u8; 2]) -> io::Result<OwnedFd> {
        let (wire, end) = UnixDatagram::pair()?;
        wire.set_nonblocking(true)?;
        end.set_nonblocking(true)?;
        rustix::net::sockopt::set_socket_send_buffer_size(&wire, QUEUE_BYTES)?;
        let end = File::from(OwnedFd::from(end));

        self.opened += 1;
        self.wires.add(&wire, self.opened)?;
        self.sockets.insert(self.opened, PacketSocket { machine, protocol, inode: end.metadata()?.ino(), wire });
        Ok(end.into())
    }

    pub fn has_socket(&self, end: &File) -> io::Result<bool> {
        let inode = end.metadata()?.ino();
        Ok(self.sockets.values().any(|socket| socket.inode == inode))
    }

    pub fn lend(&mut self, machine: MachineId, address: Ipv4Addr, until: Duration) {
        self.leases.entry((address, machine)).or_default().until = until;
    }

    /// After a power cut.
    pub fn silence(&mut self, machine: MachineId) {
        self.sockets.retain(|_, socket| socket.machine != machine);
        self.leases.retain(|(_, holder), _| *holder != machine);
    }

    /// The machines that have the address, with the one last that has claimed it last.
    pub fn holders(&self, address: Ipv4Addr, now: Duration) -> Vec<MachineId> {
        let valid = self.leases.iter().filter(|((lent, _), lease)| *lent == address && lease.until > now);
        let mut holders = Vec::from_iter(valid.map(|((_, machine), lease)| (lease.claimed, *machine)));
        holders.sort_unstable();
        holders.into_iter().map(|(_, machine)| machine).collect()
    }

    pub fn next_due(&self) -> Option<Duration> {
        self.frames.front().map(|frame| frame.due)
    }

    /// Puts what programs have sent on the link.
    pub fn collect(&mut self, machines: &[Machine], now: Duration, journal: &mut Journal) -> io::Result<()> {
        if self.sockets.is_empty() {
            return Ok(());
        }

        for key in self.wires.take()? {
            let mut buffer = [0; FRAME_BYTES_MAX];
            while let Some(socket) = self.sockets.get(&key)
                && let Ok(length) = socket.wire.recv(&mut buffer)
            {
                journal.note(now, "frame", key as u64, &buffer[..length]);
                self.send(socket.machine, buffer[..length].to_vec(), machines, now);
            }
        }
        Ok(())
    }

    fn send(&mut self, from: MachineId, bytes: Vec<u8>, machines: &[Machine], now: Duration) {
        let hardware = machines[usize::from(from.0)].hardware;
        let frame = Frame { due: now + hardware.latency, from, bytes };
        if let Some(lease) = frame.arp().and_then(|(sender, ..)| self.leases.get_mut(&(sender, from))) {
            lease.claimed = now;
        }
        self.frames.insert(self.frames.partition_point(|earlier| earlier.due <= frame.due), frame);
    }

    /// `is_open` tells whether packets get from the first machine to the second.
    pub fn deliver(&mut self, machines: &[Machine], now: Duration, is_open: impl Fn(MachineId, MachineId) -> bool) {
        while let Some(frame) = self.frames.pop_front_if(|frame| frame.due <= now) {
            let reaches = |to: MachineId| {
                let is_meant = frame.bytes.starts_with(&BROADCAST) || frame.bytes.starts_with(&to.mac());
                is_meant && to != frame.from && is_open(frame.from, to)
            };

            self.sockets.retain(|_, socket| {
                let hears = reaches(socket.machine) && frame.bytes.get(12..14) == Some(&socket.protocol[..]);
                let is_closed =
                    hears && socket.wire.send(&frame.bytes).is_err_and(|it| it.kind() != ErrorKind::WouldBlock);
                !is_closed
            });

            let question = frame.arp().filter(|(sender, target, is_request)| *is_request && sender != target);
            let holders = question.map(|(_, target, _)| self.holders(target, now)).unwrap_or_default();
            for holder in holders.into_iter().filter(|holder| reaches(*holder)) {
                self.send(holder, frame.arp_reply(holder), machines, now);
            }
        }
    }
}

/// The IPv4 address that a netlink message adds or deletes, with its lifetime. That of a deleted one is zero.
pub(crate) fn address_change(message: &[u8]) -> Option<(Ipv4Addr, Duration)> {
    let (headers, mut attributes) = message.split_first_chunk::<24>()?;
    let mut lifetime = match u16::from_ne_bytes([headers[4], headers[5]]) {
        libc::RTM_NEWADDR => None,
        libc::RTM_DELADDR => Some(Duration::ZERO),
        _ => return None,
    };

    let mut address = None;
    while let Some(header) = attributes.first_chunk::<4>() {
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let value = attributes.get(4..length)?;
        match u16::from_ne_bytes([header[2], header[3]]) {
            libc::IFA_LOCAL => address = <[u8; 4]>::try_from(value).ok().map(Ipv4Addr::from),
            libc::IFA_CACHEINFO => {
                lifetime = Some(Duration::from_secs(u32::from_ne_bytes(*value.get(4..)?.first_chunk()?).into()));
            }
            _ => {}
        }
        attributes = attributes.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    address.zip(lifetime)
}

//! TCP between machines.
//!
//! A program's socket is one end of a pair of Unix sockets, so reading, writing and epoll are real. The other end, its
//! wire, is here. What comes out of a wire waits in an outbox, until it is due and its way is open.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4};
use std::os::fd::{OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rand::RngExt;
use rustix::io::Errno;

use crate::error::Result;
use crate::journal::Journal;
use crate::link::Link;
use crate::machine::{Machine, MachineId};
use crate::process::Process;
use crate::sys::ChangedFiles;

/// The key of the socket with orders, among the wires.
const CONTROL: usize = usize::MAX;
const RETRANSMIT: Duration = Duration::from_millis(200);
/// The next attempt for a receiver whose buffer is full.
const WINDOW_PROBE: Duration = Duration::from_millis(20);
const KEEPALIVE_CHECK: Duration = Duration::from_secs(1);
const PACKET_BYTES_MAX: usize = 64 << 10;
/// With so many packets under way, the sender's buffer fills.
const OUTBOX_PACKETS_MAX: usize = 256;
/// So many unread bytes make a Unix socket unwritable, which for TCP means that it is still connecting.
pub(crate) static PLUG: [u8; 96 << 10] = [0; 96 << 10];

/// Between half and twice the usual time, and now and then ten times that.
pub(crate) fn around(usual: Duration, random: &mut impl RngExt) -> Duration {
    usual.mul_f64(random.random_range(0.5..2.0)) * if random.random_ratio(1, 200) { 10 } else { 1 }
}

pub(crate) enum Packet {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
}

pub(crate) enum SocketState {
    New,
    /// With the connections that wait for `accept`, and the program's end of each.
    Listening(VecDeque<(usize, OwnedFd)>),
    Connecting,
    Connected,
    /// It has sent all its data.
    Finished,
}

/// The values of `setsockopt`.
#[derive(Clone, Copy, Default)]
pub(crate) struct TcpLimits {
    pub has_keepalive: bool,
    pub idle: Option<Duration>,
    pub interval: Option<Duration>,
    pub probes: Option<u32>,
    pub unconfirmed: Option<Duration>,
}

impl TcpLimits {
    /// The silence before the first probe, and that which ends the connection. The defaults are those of Linux.
    fn keepalive(&self) -> Option<(Duration, Duration)> {
        let idle = self.idle.unwrap_or(Duration::from_hours(2));
        let probing = self.interval.unwrap_or(Duration::from_secs(75)) * self.probes.unwrap_or(9);
        self.has_keepalive.then(|| (idle, self.unconfirmed.unwrap_or(idle + probing).max(idle)))
    }
}

pub(crate) struct Socket {
    pub machine: MachineId,
    /// `None` when it is closed or reset.
    pub wire: Option<UnixStream>,
    /// The process, and its number for the socket.
    pub owner: Option<(i32, RawFd)>,
    pub state: SocketState,
    pub local: SocketAddrV4,
    pub remote: Option<SocketAddrV4>,
    pub limits: TcpLimits,
    pub error: Option<Errno>,
    pub outbox: VecDeque<(Duration, Packet)>,
    peer: Option<usize>,
    /// The machine that had the remote address at the start of the connection, if that is a lent one.
    holder: Option<MachineId>,
    /// When the other side last confirmed something, or had nothing to confirm.
    pub heard: Duration,
}

impl Socket {
    fn destination(&self) -> Option<MachineId> {
        let address = *self.remote?.ip();
        let owner = MachineId::all().find(|it| it.address() == address);
        if address.is_loopback() { Some(self.machine) } else { owner.or(self.holder) }
    }
}

fn is_open(cuts: &[(MachineId, MachineId)], machines: &[Machine], from: MachineId, to: MachineId) -> bool {
    !cuts.contains(&(from, to)) && [from, to].iter().all(|it| !machines[usize::from(it.0)].hardware.is_off)
}

pub(crate) struct Network {
    /// In the order of their creation. None is ever removed.
    pub sockets: Vec<Socket>,
    /// By the inode of the program's end.
    by_inode: HashMap<u64, usize>,
    /// The sockets with something in their outbox.
    pub sending: BTreeSet<usize>,
    /// The sockets whose wire may have something to read.
    unread: BTreeSet<usize>,
    pub cuts: Vec<(MachineId, MachineId)>,
    pub link: Link,
    wires: ChangedFiles,
    checked: Duration,
    buffer: Vec<u8>,
}

impl Network {
    pub fn new(control: &UnixStream) -> io::Result<Self> {
        let wires = ChangedFiles::new()?;
        wires.add(control, CONTROL)?;
        Ok(Self {
            sockets: Vec::new(),
            by_inode: HashMap::new(),
            sending: BTreeSet::new(),
            unread: BTreeSet::new(),
            cuts: Vec::new(),
            link: Link::new()?,
            wires,
            checked: Duration::ZERO,
            buffer: vec![0; PACKET_BYTES_MAX],
        })
    }

    /// Returns the socket, and the program's end of it.
    pub fn open(&mut self, machine: MachineId) -> io::Result<(usize, OwnedFd)> {
        let (wire, end) = UnixStream::pair()?;
        wire.set_nonblocking(true)?;
        end.set_nonblocking(true)?;
        // The system's default varies.
        for one in [&wire, &end] {
            rustix::net::sockopt::set_socket_send_buffer_size(one, PLUG.len())?;
        }
        let end = File::from(OwnedFd::from(end));

        let id = self.sockets.len();
        self.wires.add(&wire, id)?;
        self.by_inode.insert(end.metadata()?.ino(), id);
        self.sockets.push(Socket {
            machine,
            wire: Some(wire),
            owner: None,
            state: SocketState::New,
            local: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
            remote: None,
            limits: TcpLimits::default(),
            error: None,
            outbox: VecDeque::new(),
            peer: None,
            holder: None,
            heard: Duration::ZERO,
        });
        Ok((id, end.into()))
    }

    pub fn find(&self, end: &File) -> io::Result<Option<usize>> {
        let metadata = end.metadata()?;
        let is_socket = std::os::unix::fs::FileTypeExt::is_socket(&metadata.file_type());
        Ok(self.by_inode.get(&metadata.ino()).copied().filter(|_| is_socket))
    }

    pub fn listener_at(&self, machine: MachineId, address: SocketAddrV4) -> Option<usize> {
        self.sockets.iter().position(|it| {
            let has_address = it.local.ip() == address.ip() || it.local.ip().is_unspecified();
            let is_listening = matches!(it.state, SocketState::Listening(_)) && it.wire.is_some();
            is_listening && it.machine == machine && it.local.port() == address.port() && has_address
        })
    }

    pub fn next_due(&self) -> Duration {
        let packets = self.sending.iter().filter_map(|id| Some(self.sockets[*id].outbox.front()?.0));
        packets.chain(self.link.next_due()).fold(self.checked + KEEPALIVE_CHECK, Duration::min)
    }

    /// After a power cut, nobody hears that the machine's sockets have closed.
    pub fn silence(&mut self, machine: MachineId) {
        self.link.silence(machine);
        for socket in self.sockets.iter_mut().filter(|socket| socket.machine == machine) {
            socket.state = SocketState::Finished;
            socket.wire = None;
            socket.outbox.clear();
        }
    }

    /// Moves what programs have written into the outboxes. Returns whether an order has come.
    pub fn collect(
        &mut self,
        machines: &[Machine],
        now: Duration,
        random: &mut impl RngExt,
        journal: &mut Journal,
    ) -> Result<bool> {
        self.link.collect(machines, now, journal)?;
        self.unread.extend(self.wires.take()?);
        let has_order = self.unread.remove(&CONTROL);

        for id in std::mem::take(&mut self.unread) {
            while let Some(packet) = self.read_wire(id)? {
                if let Packet::Data(data) = &packet {
                    journal.note(now, "message", id as u64, data);
                }

                let socket = &mut self.sockets[id];
                let latency = around(machines[usize::from(socket.machine.0)].hardware.latency, random);
                if socket.outbox.is_empty() {
                    socket.heard = now;
                }
                socket.outbox.push_back((now + latency, packet));
                self.sending.insert(id);
            }
        }
        Ok(has_order)
    }

    fn read_wire(&mut self, id: usize) -> io::Result<Option<Packet>> {
        let socket = &mut self.sockets[id];
        let Some(wire) = &mut socket.wire else { return Ok(None) };
        if !matches!(socket.state, SocketState::Connected) {
            let mut events = [crate::sys::interest(wire, 0)];
            if crate::sys::poll(&mut events, 0)? {
                socket.wire = None;
                socket.state = SocketState::Finished;
            }
            return Ok(None);
        }

        if socket.outbox.len() >= OUTBOX_PACKETS_MAX {
            self.unread.insert(id);
            return Ok(None);
        }
        match wire.read(&mut self.buffer) {
            Ok(length @ 1..) => Ok(Some(Packet::Data(self.buffer[..length].to_vec()))),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            _ => {
                socket.state = SocketState::Finished;
                Ok(Some(Packet::Fin))
            }
        }
    }

    /// The machine that gets the socket's packets now, if they go to a lent address.
    fn holder_for(&self, id: usize, machines: &[Machine], now: Duration) -> Option<MachineId> {
        let socket = &self.sockets[id];
        let holders = self.link.holders(*socket.remote?.ip(), now);
        let heard = holders.iter().rfind(|holder| is_open(&self.cuts, machines, **holder, socket.machine));
        if holders.contains(&socket.machine) { Some(socket.machine) } else { heard.copied() }
    }

    /// Whether the socket's packets arrive, and whether the answers do.
    fn ways(&self, machines: &[Machine], id: usize) -> (bool, bool) {
        let socket = &self.sockets[id];
        let Some(other) = socket.destination() else { return (false, false) };
        (is_open(&self.cuts, machines, socket.machine, other), is_open(&self.cuts, machines, other, socket.machine))
    }

    pub fn deliver(&mut self, machines: &[Machine], now: Duration, processes: &BTreeMap<i32, Process>) -> Result<()> {
        self.link.deliver(machines, now, |from, to| is_open(&self.cuts, machines, from, to));
        let is_due = |socket: &Socket| socket.outbox.front().is_some_and(|(due, _)| *due <= now);
        for id in Vec::from_iter(self.sending.iter().copied().filter(|id| is_due(&self.sockets[*id]))) {
            while is_due(&self.sockets[id]) {
                if let Some(error) = self.deliver_first(id, machines, now)? {
                    self.reset(id, error, processes)?;
                }
            }
        }
        self.sending.retain(|id| !self.sockets[*id].outbox.is_empty());

        if now >= self.checked + KEEPALIVE_CHECK {
            self.checked = now;
            for id in 0..self.sockets.len() {
                if let Some(error) = self.probe(id, machines, now) {
                    self.reset(id, error, processes)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the error that ends the sender's connection, if any.
    fn deliver_first(&mut self, id: usize, machines: &[Machine], now: Duration) -> Result<Option<Errno>> {
        if let Some(holder) = self.holder_for(id, machines, now) {
            let socket = &mut self.sockets[id];
            if socket.holder.replace(holder) != Some(holder) && socket.peer.is_some() {
                return Ok(Some(Errno::CONNRESET));
            }
        }

        let (arrives, is_answered) = self.ways(machines, id);
        let Some((_, packet)) = self.sockets[id].outbox.pop_front() else { return Ok(None) };
        let peer = self.sockets[id].peer.filter(|peer| self.sockets[*peer].wire.is_some());
        let needs_answer = matches!(packet, Packet::Syn) || peer.is_none();
        if !arrives || needs_answer && !is_answered {
            let socket = &mut self.sockets[id];
            socket.outbox.push_front((now + RETRANSMIT, packet));
            let limit = socket.limits.unconfirmed.unwrap_or(Duration::from_mins(15));
            return Ok((now - socket.heard > limit).then_some(Errno::TIMEDOUT));
        }

        self.sockets[id].heard = now;
        let Some(peer) = peer else {
            return match packet {
                Packet::Syn => self.accept(id, machines, now),
                _ => Ok(Some(Errno::CONNRESET)),
            };
        };
        self.receive(id, peer, packet, now)
    }

    fn receive(&mut self, sender: usize, id: usize, packet: Packet, now: Duration) -> Result<Option<Errno>> {
        let socket = &mut self.sockets[id];
        let Some(wire) = &mut socket.wire else { return Ok(Some(Errno::CONNRESET)) };
        match packet {
            Packet::Syn => {}
            Packet::SynAck => {
                wire.read_exact(&mut vec![0; PLUG.len()])?;
                socket.state = SocketState::Connected;
                self.unread.insert(id);
            }
            Packet::Fin => wire.shutdown(Shutdown::Write)?,
            Packet::Data(data) => {
                let written = match wire.write(&data) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                    Err(_) => return Ok(Some(Errno::CONNRESET)),
                    Ok(written) => written,
                };
                if written < data.len() {
                    self.sockets[sender]
                        .outbox
                        .push_front((now + WINDOW_PROBE, Packet::Data(data[written..].to_vec())));
                }
            }
        }
        Ok(None)
    }

    fn accept(&mut self, id: usize, machines: &[Machine], now: Duration) -> Result<Option<Errno>> {
        let client = &self.sockets[id];
        let target = client.destination().zip(client.remote);
        let listener = target.and_then(|(machine, address)| self.listener_at(machine, address));
        let Some((listener, (machine, local))) = listener.zip(target) else { return Ok(Some(Errno::CONNREFUSED)) };

        let (remote, limits) = (client.local, self.sockets[listener].limits);
        let (new, end) = self.open(machine)?;
        self.sockets[id].peer = Some(new);
        let socket = &mut self.sockets[new];
        (socket.local, socket.remote, socket.limits) = (local, Some(remote), limits);
        (socket.state, socket.peer, socket.heard) = (SocketState::Connected, Some(id), now);
        socket.outbox.push_back((now + machines[usize::from(machine.0)].hardware.latency, Packet::SynAck));
        self.sending.insert(new);

        // A listener is readable while it has a byte for each waiting connection.
        if let Socket { state: SocketState::Listening(waiting), wire: Some(wire), .. } = &mut self.sockets[listener] {
            waiting.push_back((new, end));
            wire.write_all(&[0])?;
        }
        Ok(None)
    }

    fn probe(&mut self, id: usize, machines: &[Machine], now: Duration) -> Option<Errno> {
        let socket = &self.sockets[id];
        let is_idle = socket.wire.is_some() && socket.outbox.is_empty();
        let (peer, (idle, limit)) = socket.peer.zip(socket.limits.keepalive()).filter(|_| is_idle)?;
        let silence = now - socket.heard;
        if self.ways(machines, id) != (true, true) {
            return (silence > limit).then_some(Errno::TIMEDOUT);
        }

        if self.sockets[peer].wire.is_none() && self.sockets[peer].outbox.is_empty() {
            return (silence > idle).then_some(Errno::CONNRESET);
        }
        self.sockets[id].heard = now;
        None
    }

    fn reset(&mut self, id: usize, error: Errno, processes: &BTreeMap<i32, Process>) -> io::Result<()> {
        // A Unix socket gets an error, instead of the end of the data, if its other end closes with unread bytes.
        let end = self.sockets[id].owner.and_then(|(process, number)| processes.get(&process)?.file(number).ok());
        if let Some(mut end) = end
            && self.find(&end)? == Some(id)
        {
            let _ = end.write(&[0]);
        }

        let socket = &mut self.sockets[id];
        (socket.wire, socket.state, socket.error) = (None, SocketState::Finished, Some(error));
        socket.outbox.clear();
        Ok(())
    }
}

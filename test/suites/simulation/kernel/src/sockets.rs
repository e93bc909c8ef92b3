//! The system calls for TCP and for the link. The machines have no IPv6. Other sockets are real, but no interface is up.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;

use crate::error::{KernelError, Result};
use crate::kernel::Kernel;
use crate::link::address_change;
use crate::network::{PLUG, Packet, SocketState, around};
use crate::process::Process;
use crate::seccomp::{Call, Reply};

const DONE: Reply = Reply::Value(0);
const FIRST_FREE_PORT: u16 = 32_768;

impl Kernel {
    pub(crate) fn socket_call(&mut self, process: i32, call: &Call) -> Result<Reply> {
        match call.number {
            libc::SYS_socket => return self.socket(process, call),
            libc::SYS_sendto => return self.send_to(process, call),
            _ => {}
        }

        let Ok(end) = self.processes[&process].file(call.int(0)) else { return Ok(Reply::Real) };
        let Some(id) = self.network.find(&end)? else {
            // There is only one link.
            let is_settled = call.number == libc::SYS_bind && self.network.link.has_socket(&end)?;
            return Ok(if is_settled { DONE } else { Reply::Real });
        };
        match call.number {
            libc::SYS_bind => self.bind(process, call, id),
            libc::SYS_connect => self.connect(process, call, id, end),
            libc::SYS_accept4 => self.accept(process, call, id, end),
            libc::SYS_setsockopt => self.set_option(process, call, id),
            libc::SYS_getsockopt => self.get_option(process, call, id),
            libc::SYS_listen => {
                self.network.sockets[id].state = SocketState::Listening(VecDeque::new());
                Ok(DONE)
            }
            libc::SYS_getsockname => {
                write_address(&self.processes[&process], call, Some(self.network.sockets[id].local))
            }
            _ => write_address(&self.processes[&process], call, self.network.sockets[id].remote),
        }
    }

    fn socket(&mut self, process: i32, call: &Call) -> Result<Reply> {
        let is_stream = call.int(1) & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC) == libc::SOCK_STREAM;
        match call.int(0) {
            libc::AF_INET6 => Ok(Reply::Error(Errno::AFNOSUPPORT)),
            libc::AF_INET if is_stream => {
                let (id, end) = self.network.open(self.processes[&process].machine)?;
                self.hand_over(process, call, id, &end)
            }
            libc::AF_PACKET => {
                let protocol = (call.int(2) as u16).to_ne_bytes();
                let end = self.network.link.open(self.processes[&process].machine, protocol)?;
                Ok(Reply::Value(self.listener.give(call, &end)?.into()))
            }
            _ => Ok(Reply::Real),
        }
    }

    /// Takes over a netlink request that lends or deletes an address. The real kernel then only confirms an empty one.
    fn send_to(&mut self, process: i32, call: &Call) -> Result<Reply> {
        let process = &self.processes[&process];
        let [_, message, length, _, receiver, _] = call.arguments;
        let is_netlink = i32::from(u16::from_ne_bytes(process.read(receiver)?)) == libc::AF_NETLINK;
        if is_netlink && let Some((address, lifetime)) = address_change(&process.read_bytes(message, length)?) {
            self.network.link.lend(process.machine, address, self.now + lifetime);
            let kind = std::mem::offset_of!(libc::nlmsghdr, nlmsg_type) as u64;
            process.write(message + kind, &(libc::NLMSG_NOOP as u16).to_ne_bytes())?;
        }
        Ok(Reply::Real)
    }

    fn hand_over(&mut self, process: i32, call: &Call, id: usize, end: &OwnedFd) -> Result<Reply> {
        let number = self.listener.give(call, end)?;
        self.network.sockets[id].owner = Some((process, number));
        Ok(Reply::Value(number.into()))
    }

    fn bind(&mut self, process: i32, call: &Call, id: usize) -> Result<Reply> {
        let mut address = read_address(&self.processes[&process], call)?;
        let machine = self.network.sockets[id].machine;
        if !(address.ip().is_unspecified() || address.ip().is_loopback() || *address.ip() == machine.address()) {
            return Ok(Reply::Error(Errno::ADDRNOTAVAIL));
        }

        // The program may have closed the last listener in this turn.
        self.carry_packets()?;
        if self.network.listener_at(machine, address).is_some() {
            return Ok(Reply::Error(Errno::ADDRINUSE));
        }

        if address.port() == 0 {
            address.set_port(free_port(id));
        }
        self.network.sockets[id].local = address;
        Ok(DONE)
    }

    fn connect(&mut self, process: i32, call: &Call, id: usize, mut end: File) -> Result<Reply> {
        let remote = read_address(&self.processes[&process], call)?;
        let socket = &mut self.network.sockets[id];
        if !matches!(socket.state, SocketState::New) {
            return Err(KernelError::Escape("it connects a socket twice".to_owned()));
        }

        let own = if remote.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { socket.machine.address() };
        (socket.local, socket.remote) = (SocketAddrV4::new(own, free_port(id)), Some(remote));
        (socket.state, socket.heard) = (SocketState::Connecting, self.now);
        end.write_all(&PLUG)?;

        let latency = around(self.machines[usize::from(socket.machine.0)].hardware.latency, &mut self.random);
        socket.outbox.push_back((self.now + latency, Packet::Syn));
        self.network.sending.insert(id);
        Ok(Reply::Error(Errno::INPROGRESS))
    }

    fn accept(&mut self, process: i32, call: &Call, id: usize, mut listener: File) -> Result<Reply> {
        let SocketState::Listening(waiting) = &mut self.network.sockets[id].state else {
            return Ok(Reply::Error(Errno::INVAL));
        };
        let Some((new, end)) = waiting.pop_front() else { return Ok(Reply::Error(Errno::AGAIN)) };

        listener.read_exact(&mut [0])?;
        write_address(&self.processes[&process], call, self.network.sockets[new].remote)?;
        self.hand_over(process, call, new, &end)
    }

    /// Options that change nothing here are accepted.
    fn set_option(&mut self, process: i32, call: &Call, id: usize) -> Result<Reply> {
        let value = self.processes[&process].read_int(call.arguments[3])?.unsigned_abs();
        let seconds = Some(Duration::from_secs(value.into()));
        let limits = &mut self.network.sockets[id].limits;
        match (call.int(1), call.int(2)) {
            (libc::SOL_SOCKET, libc::SO_KEEPALIVE) => limits.has_keepalive = value != 0,
            (libc::IPPROTO_TCP, libc::TCP_KEEPIDLE) => limits.idle = seconds,
            (libc::IPPROTO_TCP, libc::TCP_KEEPINTVL) => limits.interval = seconds,
            (libc::IPPROTO_TCP, libc::TCP_KEEPCNT) => limits.probes = Some(value),
            (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => {
                limits.unconfirmed = (value > 0).then(|| Duration::from_millis(value.into()));
            }
            _ => {}
        }
        Ok(DONE)
    }

    fn get_option(&mut self, process: i32, call: &Call, id: usize) -> Result<Reply> {
        match (call.int(1), call.int(2)) {
            (libc::SOL_SOCKET, libc::SO_ERROR) => {
                let error = self.network.sockets[id].error.take().map_or(0, Errno::raw_os_error);
                self.processes[&process].write(call.arguments[3], &error.to_ne_bytes())?;
                Ok(DONE)
            }
            (libc::SOL_SOCKET, _) => Ok(Reply::Real),
            _ => Ok(Reply::Error(Errno::NOPROTOOPT)),
        }
    }
}

fn free_port(socket: usize) -> u16 {
    FIRST_FREE_PORT + (socket % usize::from(FIRST_FREE_PORT)) as u16
}

/// Reads the `sockaddr_in` of the second argument.
fn read_address(process: &Process, call: &Call) -> io::Result<SocketAddrV4> {
    let [_, _, high, low, a, b, c, d] = process.read(call.arguments[1])?;
    Ok(SocketAddrV4::new(Ipv4Addr::new(a, b, c, d), u16::from_be_bytes([high, low])))
}

/// Writes a `sockaddr_in` to the second argument, and its length to the third.
fn write_address(process: &Process, call: &Call, address: Option<SocketAddrV4>) -> Result<Reply> {
    let Some(address) = address else { return Ok(Reply::Error(Errno::NOTCONN)) };
    if call.arguments[1] != 0 {
        let family = (libc::AF_INET as u16).to_ne_bytes();
        let bytes = [&family[..], &address.port().to_be_bytes(), &address.ip().octets(), &[0; 8]].concat();
        process.write(call.arguments[1], &bytes)?;
        process.write(call.arguments[2], &(bytes.len() as u32).to_ne_bytes())?;
    }
    Ok(DONE)
}

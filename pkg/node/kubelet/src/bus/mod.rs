//! A small blocking D-Bus client with what logind and systemd need: calls with a few arguments, replies, signals and
//! file descriptors. That is ten calls and one signal; the existing crates would bring forty others.

mod message;

use std::collections::VecDeque;
use std::io::{self, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;

#[cfg(test)]
pub use message::CALL;
pub use message::{Argument, Message, RETURN, SIGNAL, Value};
use message::{ERROR, u32_at};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

/// The socket of the system bus.
pub const SYSTEM: &str = "/run/dbus/system_bus_socket";
/// Expected messages are far smaller.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
const LINE_BYTES_MAX: usize = 1024;
/// The number of signals queued while waiting for a reply.
const SIGNALS_MAX: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum BusError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the bus rejected the login: {0}")]
    Refused(String),
    #[error("{name}: {message}")]
    Answer { name: String, message: String },
    #[error("the bus sent an invalid message")]
    Malformed,
}

/// A connection after its `Hello` call.
pub struct Bus {
    stream: UnixStream,
    serial: u32,
    fds: VecDeque<OwnedFd>,
    signals: VecDeque<Message>,
}

impl Bus {
    pub fn connect(socket: &Path) -> Result<Self, BusError> {
        let stream = UnixStream::connect(socket)?;
        let mut bus = Self { stream, serial: 0, fds: VecDeque::new(), signals: VecDeque::new() };
        let uid = rustix::process::geteuid().as_raw().to_string();
        let hex: String = uid.bytes().map(|byte| format!("{byte:02x}")).collect();
        bus.say(&format!("\0AUTH EXTERNAL {hex}\r\n"), Some("OK"))?;
        bus.say("NEGOTIATE_UNIX_FD\r\n", Some("AGREE_UNIX_FD"))?;
        bus.say("BEGIN\r\n", None)?;
        let hello = Message::call("org.freedesktop.DBus", "/org/freedesktop/DBus", "org.freedesktop.DBus", "Hello");
        bus.ask(&hello)?;
        Ok(bus)
    }

    /// Sets the timeout of replies. After a timeout the connection is no longer usable.
    pub fn limit(&self, limit: std::time::Duration) -> io::Result<()> {
        self.stream.set_read_timeout(Some(limit))?;
        self.stream.set_write_timeout(Some(limit))
    }

    /// A handle for another thread to interrupt a blocking read.
    pub fn stream(&self) -> io::Result<UnixStream> {
        self.stream.try_clone()
    }

    fn say(&mut self, line: &str, expected: Option<&str>) -> Result<(), BusError> {
        self.stream.write_all(line.as_bytes())?;
        let Some(expected) = expected else { return Ok(()) };
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n") && answer.len() < LINE_BYTES_MAX {
            let mut byte = [0];
            self.stream.read_exact(&mut byte)?;
            answer.extend(byte);
        }
        let answer = String::from_utf8_lossy(&answer).trim().to_owned();
        if answer.starts_with(expected) { Ok(()) } else { Err(BusError::Refused(answer)) }
    }

    pub fn send(&mut self, message: &Message) -> Result<u32, BusError> {
        self.serial += 1;
        self.stream.write_all(&message.encode(self.serial))?;
        Ok(self.serial)
    }

    /// Sends a call and waits for the reply.
    pub fn ask(&mut self, call: &Message) -> Result<Message, BusError> {
        let serial = self.send(call)?;
        loop {
            let message = self.receive()?;
            match message.kind {
                RETURN if message.reply_to == serial => return Ok(message),
                ERROR if message.reply_to == serial => {
                    let text = message.reader().text().unwrap_or_default();
                    return Err(BusError::Answer { name: message.error, message: text });
                }
                SIGNAL if self.signals.len() < SIGNALS_MAX => self.signals.push_back(message),
                _ => {}
            }
        }
    }

    /// Waits for the next signal.
    pub fn signal(&mut self) -> Result<Message, BusError> {
        if let Some(signal) = self.signals.pop_front() {
            return Ok(signal);
        }
        loop {
            let message = self.receive()?;
            if message.kind == SIGNAL {
                return Ok(message);
            }
        }
    }

    /// Waits for the next message of any kind.
    pub fn receive(&mut self) -> Result<Message, BusError> {
        let mut bytes = vec![0; 16];
        self.fill(&mut bytes)?;
        if bytes.first() != Some(&b'l') {
            return Err(BusError::Malformed);
        }
        let (Some(body), Some(fields)) = (u32_at(&bytes, 4), u32_at(&bytes, 12)) else {
            return Err(BusError::Malformed);
        };
        let total = (16 + fields as usize).next_multiple_of(8) + body as usize;
        if total > MESSAGE_BYTES_MAX {
            return Err(BusError::Malformed);
        }
        bytes.resize(total, 0);
        self.fill(&mut bytes[16..])?;
        let (mut message, fds) = Message::decode(&bytes).ok_or(BusError::Malformed)?;
        message.fds = self.fds.drain(..fds.min(self.fds.len())).collect();
        Ok(message)
    }

    /// Fills `bytes` completely, and keeps file descriptors that arrive with them.
    fn fill(&mut self, mut bytes: &mut [u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(4))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let got = recvmsg(&self.stream, &mut [IoSliceMut::new(bytes)], &mut control, RecvFlags::CMSG_CLOEXEC);
            let got = match got {
                Err(rustix::io::Errno::INTR) => continue,
                got => got?.bytes,
            };
            for part in control.drain() {
                if let RecvAncillaryMessage::ScmRights(rights) = part {
                    self.fds.extend(rights);
                }
            }
            if got == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            bytes = &mut bytes[got..];
        }
        Ok(())
    }
}

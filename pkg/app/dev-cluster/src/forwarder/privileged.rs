//! Ports below 1024 for a forwarder without root. A short process of root opens them, and passes the sockets on.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};

use crate::control::{self, FORWARDER, ForwarderRequest};
use crate::host_ports::HostSocket;

const INBOX: &str = "forwarder.inbox";

/// Each datagram names a socket, and carries its descriptor.
pub(super) struct SocketInbox {
    socket: UnixDatagram,
    received: BTreeMap<HostSocket, OwnedFd>,
}

impl SocketInbox {
    pub fn open(directory: &Path) -> io::Result<Self> {
        let directory = File::open(directory)?;
        let path = control::socket_path(&directory, INBOX);
        // An earlier run leaves its socket.
        let _ = fs::remove_file(&path);
        Ok(Self { socket: UnixDatagram::bind(path)?, received: BTreeMap::new() })
    }

    pub fn take(&mut self, wanted: HostSocket) -> Option<OwnedFd> {
        while let Some((name, descriptor)) = self.receive() {
            self.received.insert(name, descriptor);
        }
        self.received.remove(&wanted)
    }

    fn receive(&self) -> Option<(HostSocket, OwnedFd)> {
        let mut name = [0; 256];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut attached = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::DONTWAIT | RecvFlags::CMSG_CLOEXEC;
        let message =
            rustix::net::recvmsg(&self.socket, &mut [IoSliceMut::new(&mut name)], &mut attached, flags).ok()?;
        let RecvAncillaryMessage::ScmRights(mut descriptors) = attached.drain().next()? else { return None };
        apimachinery::json::from_slice(&name[..message.bytes]).ok().zip(descriptors.next())
    }
}

/// Runs as root.
pub(crate) async fn bind_for_forwarder(directory: &Path) -> anyhow::Result<()> {
    let reload =
        || control::call::<Vec<HostSocket>>(directory, FORWARDER, &ForwarderRequest::Reload, control::ANSWER_LIMIT);
    for socket in reload().await? {
        send(directory, socket, &socket.bind().map_err(|error| socket.explain(&error))?)?;
        // The inbox holds only a few datagrams.
        reload().await?;
    }
    Ok(())
}

fn send(directory: &Path, name: HostSocket, descriptor: &OwnedFd) -> io::Result<()> {
    let directory = File::open(directory)?;
    let inbox = UnixDatagram::unbound()?;
    inbox.connect(control::socket_path(&directory, INBOX))?;

    let descriptors = [descriptor.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    attached.push(SendAncillaryMessage::ScmRights(&descriptors));
    rustix::net::sendmsg(&inbox, &[IoSlice::new(&serde_json::to_vec(&name)?)], &mut attached, SendFlags::DONTWAIT)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_socket_arrives_under_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let mut inbox = SocketInbox::open(directory.path()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let name = HostSocket::local(listener.local_addr().unwrap().port(), config::dev::PortProtocol::Tcp);
        assert!(inbox.take(name).is_none());

        send(directory.path(), name, &listener.into()).unwrap();
        assert_eq!(TcpListener::from(inbox.take(name).unwrap()).local_addr().unwrap(), name.address);
    }
}

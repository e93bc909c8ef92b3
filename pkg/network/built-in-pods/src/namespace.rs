//! Sockets in the network namespace of a pod. A socket belongs to the namespace of the thread that has created it, so one
//! thread stays there. Any thread can use the socket afterwards.

use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd as _, OwnedFd};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::sync::{mpsc, oneshot};

const WAITING_MAX: usize = 256;

struct SocketRequest {
    family: AddressFamily,
    kind: SocketType,
    answer: oneshot::Sender<rustix::io::Result<OwnedFd>>,
}

/// The thread ends when this is dropped.
pub struct PodNamespace {
    addresses: Vec<IpAddr>,
    requests: mpsc::Sender<SocketRequest>,
}

impl PodNamespace {
    /// Fails unless the namespace has the addresses. A runtime with a kernel of its own takes them away.
    pub async fn open(namespace: File, addresses: Vec<IpAddr>) -> io::Result<Self> {
        let (requests, mut waiting) = mpsc::channel::<SocketRequest>(WAITING_MAX);
        std::thread::Builder::new().name("pod-sockets".into()).spawn(move || {
            let entered = move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network));
            let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
            while let Some(SocketRequest { family, kind, answer }) = waiting.blocking_recv() {
                // The caller may have given up.
                let _ = answer.send(entered.and_then(|()| net::socket_with(family, kind, flags, None)));
            }
        })?;

        let pod = Self { addresses, requests };
        for address in &pod.addresses {
            net::bind(pod.socket(*address, SocketType::DGRAM).await?, &SocketAddr::new(*address, 0))?;
        }
        Ok(pod)
    }

    pub fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// The pod's address in the family of `other`.
    pub fn address_like(&self, other: IpAddr) -> Option<IpAddr> {
        self.addresses.iter().copied().find(|own| own.is_ipv4() == other.is_ipv4())
    }

    /// Creates an unbound, non-blocking socket in the family of `address`.
    pub async fn socket(&self, address: IpAddr, kind: SocketType) -> io::Result<OwnedFd> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let (answer, socket) = oneshot::channel();
        self.requests.send(SocketRequest { family, kind, answer }).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(socket.await.map_err(io::Error::other)??)
    }

    /// Resets this process's connections from the pod's addresses. Once the pod has lost its interface, they would hang
    /// for minutes, also in pools. Blocks.
    pub fn reset_connections(&self) -> io::Result<()> {
        let process = pidfd_open(getpid(), PidfdFlags::empty())?;
        for entry in fs::read_dir("/proc/self/fd")?.flatten() {
            if fs::read_link(entry.path()).is_ok_and(|target| target.to_string_lossy().starts_with("socket:"))
                && let Ok(number) = entry.file_name().to_string_lossy().parse()
                && let Ok(socket) = pidfd_getfd(&process, number, PidfdGetfdFlags::empty())
                && let Ok(local) = net::getsockname(&socket).and_then(SocketAddr::try_from)
                && self.addresses.contains(&local.ip())
                && net::getpeername(&socket).is_ok()
            {
                net::connect_unspec(&socket)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn connections_begin_in_the_pod_and_end_with_it() {
        if !netns::privileged() {
            return;
        }
        let space = netns::Space::new("pod");
        let file = || File::open(format!("/var/run/netns/{}", space.0)).unwrap();
        let address = IpAddr::from([10, 99, 0, 2]);
        assert!(PodNamespace::open(file(), vec![address]).await.is_err());

        space.ip("address add 10.99.0.2/32 dev lo");
        let pod = PodNamespace::open(file(), vec![address]).await.unwrap();
        let _listener = space.within(|| TcpListener::bind((address, 80)).unwrap());
        let socket = TcpSocket::from_std_stream(pod.socket(address, SocketType::STREAM).await.unwrap().into());
        socket.bind((address, 0).into()).unwrap();
        let mut stream = socket.connect((address, 80).into()).await.unwrap();

        pod.reset_connections().unwrap();
        assert_eq!(stream.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}

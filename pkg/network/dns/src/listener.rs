//! The server's UDP and TCP sockets at one address.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use built_in_pods::{DNS_PORT, PodNamespace};
use component_base::task;
use hickory_proto::op::Message;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;

use crate::server::{LocalOutcome, QueryArrival, Server, failure};
use crate::zone::ClusterData;
use crate::{Error, metrics};

/// The idle timeout of a TCP connection.
const IDLE: Duration = Duration::from_secs(10);
const BACKLOG: i32 = 1024;

/// Says whether a client gets answers.
pub type Admits = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// Serves until it is dropped.
pub struct Listener {
    address: SocketAddr,
    udp: Arc<UdpSocket>,
    _tasks: JoinSet<()>,
}

impl Listener {
    /// The machine need not have the address yet.
    pub fn open<C: ClusterData>(server: &Arc<Server<C>>, address: SocketAddr, admits: Admits) -> Result<Self, Error> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let socket = |kind| net::socket_with(family, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None);
        let open = || Self::serve(server, [socket(SocketType::STREAM)?, socket(SocketType::DGRAM)?], address, admits);
        open().map_err(|source| Error::Listen { address, source })
    }

    /// Listens at an address of a pod. The network plugin decides who gets there.
    pub(crate) async fn open_in<C: ClusterData>(
        server: &Arc<Server<C>>,
        pod: &PodNamespace,
        ip: IpAddr,
    ) -> Result<Self, Error> {
        let address = SocketAddr::new(ip, DNS_PORT);
        let open = async {
            let sockets = [pod.socket(ip, SocketType::STREAM).await?, pod.socket(ip, SocketType::DGRAM).await?];
            Self::serve(server, sockets, address, Arc::new(|_| true))
        };
        open.await.map_err(|source| Error::Listen { address, source })
    }

    fn serve<C: ClusterData>(
        server: &Arc<Server<C>>,
        [tcp, udp]: [OwnedFd; 2],
        address: SocketAddr,
        admits: Admits,
    ) -> std::io::Result<Self> {
        let tcp = TcpListener::from_std(bind(tcp, address, SocketType::STREAM)?.into())?;
        // Port 0 (in tests) must become the same port for UDP and TCP.
        let address = tcp.local_addr()?;
        let udp = Arc::new(UdpSocket::from_std(bind(udp, address, SocketType::DGRAM)?.into())?);

        let mut tasks = JoinSet::new();
        task::spawn_in(&mut tasks, serve_udp(server.clone(), udp.clone(), admits.clone()));
        task::spawn_in(&mut tasks, serve_tcp(server.clone(), tcp, admits));
        Ok(Self { address, udp, _tasks: tasks })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sends the heartbeat that the table waits for: an empty datagram from the socket to itself. Returns false if a
    /// rule refuses it.
    pub async fn beat(&self) -> bool {
        // After other errors, other nodes answer.
        let sent = self.udp.send_to(&[], self.address).await;
        !sent.is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
    }
}

fn bind(socket: OwnedFd, address: SocketAddr, kind: SocketType) -> std::io::Result<OwnedFd> {
    sockopt::set_ip_freebind(&socket, true)?;
    sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
    net::bind(&socket, &address)?;
    if kind == SocketType::STREAM {
        net::listen(&socket, BACKLOG)?;
    }
    Ok(socket)
}

async fn serve_udp<C: ClusterData>(server: Arc<Server<C>>, socket: Arc<UdpSocket>, admits: Admits) {
    let mut buffer = [0; 4096];
    loop {
        let (size, peer) = match socket.recv_from(&mut buffer).await {
            Ok((_, peer)) if !admits(peer.ip()) => continue,
            Ok(received) => received,
            Err(error) => {
                // An ICMP error about an earlier response; the socket still works.
                tracing::debug!(%error, "receiving failed");
                tokio::task::yield_now().await;
                continue;
            }
        };
        let Some((first, arrival)) = server.start(&buffer[..size], true) else { continue };
        match first {
            LocalOutcome::Done(response) => send(&socket, peer, &response, arrival).await,
            LocalOutcome::Forward { response, question } => {
                let server = server.clone();
                let socket = socket.clone();
                let Ok(slot) = server.forwarded.clone().try_acquire_owned() else {
                    metrics::rejected();
                    send(&socket, peer, &failure(response), arrival).await;
                    continue;
                };
                task::spawn(async move {
                    let response = server.finish(response, question).await;
                    send(&socket, peer, &response, arrival).await;
                    drop(slot);
                });
            }
        }
    }
}

async fn send(socket: &UdpSocket, peer: SocketAddr, response: &Message, arrival: QueryArrival) {
    let Some(bytes) = arrival.encode(response) else { return };
    if let Err(error) = socket.send_to(&bytes, peer).await {
        tracing::debug!(%peer, %error, "answering failed");
    }
}

async fn serve_tcp<C: ClusterData>(server: Arc<Server<C>>, listener: TcpListener, admits: Admits) {
    loop {
        match listener.accept().await {
            Ok((_, peer)) if !admits(peer.ip()) => {}
            Ok((stream, _)) => {
                let Ok(slot) = server.connections.clone().acquire_owned().await else { return };
                let server = server.clone();
                task::spawn(async move {
                    // Errors of a connection concern only its client.
                    let _ = converse(&server, stream).await;
                    drop(slot);
                });
            }
            // Most likely out of file descriptors; try again a little later.
            Err(error) => {
                tracing::warn!(%error, "accepting a connection failed");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn converse<C: ClusterData>(server: &Server<C>, mut stream: TcpStream) -> std::io::Result<()> {
    loop {
        let read = async {
            let mut question = vec![0; usize::from(stream.read_u16().await?)];
            stream.read_exact(&mut question).await?;
            Ok::<_, std::io::Error>(question)
        };
        let question = tokio::time::timeout(IDLE, read).await??;
        let Some(bytes) = server.respond(&question, false).await else { return Ok(()) };
        let length = u16::try_from(bytes.len()).map_err(std::io::Error::other)?;
        tokio::time::timeout(IDLE, stream.write_all(&[&length.to_be_bytes()[..], &bytes].concat())).await??;
    }
}

//! One round of connections from and to the probes.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use cni::NodeNetworkOptions;
use cni::probe::NetworkProbe;
use tokio::net::TcpSocket;
use tokio::time::timeout;

/// Time for a second try of the first packet. Kernels complete TCP's handshake, so a busy program does not delay it.
pub const PATIENCE: Duration = Duration::from_secs(3);
const PORT: u16 = 8080;

pub struct ProbePair {
    client: NetworkProbe,
    /// Keeps the other probe alive.
    listener: TcpListener,
    server: SocketAddr,
}

impl ProbePair {
    /// Blocks.
    pub fn connect(network: &NodeNetworkOptions) -> Result<Self, cni::Error> {
        let [client, other] = NetworkProbe::pair(&network.bridge, &network.pod_cidrs, &network.data_dir)?;
        let server = SocketAddr::new(other.address, PORT);
        let listener = other.open_sockets(|| {
            let listener = TcpListener::bind(server)?;
            listener.set_nonblocking(true)?;
            Ok(listener)
        })?;
        Ok(Self { client, listener, server })
    }

    /// Each round has new sockets, because firewalls let established connections pass. Blocks.
    pub fn begin_round(&self, with_way_out: bool) -> Result<RoundSockets, cni::Error> {
        while self.listener.accept().is_ok() {}

        let own = self.client.address;
        self.client.open_sockets(|| {
            let to_dns = UdpSocket::bind((own, 0))?;
            to_dns.set_nonblocking(true)?;
            let way_out = || io::Result::Ok(WayOutSockets { to_nowhere: socket_at(own)?, to_machine: socket_at(own)? });
            Ok(RoundSockets {
                way_out: with_way_out.then(way_out).transpose()?,
                server: self.server,
                to_pod: socket_at(own)?,
                to_peer: socket_at(own)?,
                to_api: socket_at(own)?,
                to_dns,
            })
        })
    }
}

/// What a round tries besides the other probe. `None` leaves a part out.
pub struct RoundTargets<'a> {
    /// The node's own address among its pods.
    pub gateway: IpAddr,
    pub peer: Option<SocketAddr>,
    pub api: Option<SocketAddr>,
    pub dns: Option<SocketAddr>,
    pub domain: &'a str,
}

/// The first fault of each kind.
pub struct RoundOutcome {
    pub pods: Result<(), String>,
    pub services: Result<(), String>,
}

/// The sockets of a probe for one check of the way out.
pub struct WayOutSockets {
    pub to_nowhere: TcpSocket,
    pub to_machine: TcpSocket,
}

pub struct RoundSockets {
    pub way_out: Option<WayOutSockets>,
    server: SocketAddr,
    to_pod: TcpSocket,
    to_peer: TcpSocket,
    to_api: TcpSocket,
    to_dns: UdpSocket,
}

impl RoundSockets {
    pub async fn try_all(self, targets: RoundTargets<'_>) -> RoundOutcome {
        let Self { server, to_pod, to_peer, to_api, to_dns, .. } = self;
        let between_pods = attempt("connections between its pods fail".to_owned(), to_pod.connect(server));
        let from_node =
            attempt("its own connections to its pods fail".to_owned(), connect_from(targets.gateway, server));
        let peer = async {
            match targets.peer {
                Some(peer) if machine_alone_reaches(to_peer, targets.gateway, peer).await => {
                    Err("its pods do not reach the other nodes, although the machine does".to_owned())
                }
                _ => Ok(()),
            }
        };
        let api = async {
            let Some(api) = targets.api else { return Ok(()) };
            attempt(format!("its pods do not reach the API at {api}"), to_api.connect(api)).await
        };
        let dns = async {
            let Some(dns) = targets.dns else { return Ok(()) };
            attempt(format!("its pods do not reach DNS at {dns}"), resolve(to_dns, dns, targets.domain)).await
        };

        let (between_pods, from_node, peer, api, dns) = tokio::join!(between_pods, from_node, peer, api, dns);
        RoundOutcome { pods: between_pods.and(from_node).and(peer), services: api.and(dns) }
    }
}

/// Whether a connection from the probe's socket fails, and one from the machine's address `source` does not.
pub async fn machine_alone_reaches(of_probe: TcpSocket, source: IpAddr, target: SocketAddr) -> bool {
    attempt(format!("a pod does not reach {target}"), of_probe.connect(target)).await.is_err()
        && matches!(timeout(PATIENCE, connect_from(source, target)).await, Ok(Ok(())))
}

/// The error stays out of the message: it changes from round to round where the kernel limits its refusals.
async fn attempt<T>(fault: String, work: impl Future<Output = io::Result<T>>) -> Result<(), String> {
    let error = match timeout(PATIENCE, work).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error,
        Err(elapsed) => elapsed.into(),
    };
    tracing::debug!(%error, fault, "a check of the pod network has failed");
    Err(fault)
}

pub fn socket_at(address: IpAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(address, 0))?;
    Ok(socket)
}

async fn connect_from(source: IpAddr, target: SocketAddr) -> io::Result<()> {
    socket_at(source)?.connect(target).await.map(drop)
}

/// Any answer counts.
async fn resolve(socket: UdpSocket, server: SocketAddr, domain: &str) -> io::Result<()> {
    let socket = tokio::net::UdpSocket::from_std(socket)?;
    socket.connect(server).await?;
    socket.send(&query(&format!("kubernetes.default.svc.{domain}"))).await?;
    socket.recv(&mut [0; 512]).await.map(drop)
}

/// One question for the name's IPv4 address. See <https://www.rfc-editor.org/rfc/rfc1035#section-4.1>.
fn query(name: &str) -> Vec<u8> {
    let mut message = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split_terminator('.') {
        message.push(label.len() as u8);
        message.extend(label.as_bytes());
    }
    message.extend([0, 0, 1, 0, 1]);
    message
}

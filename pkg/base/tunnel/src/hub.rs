//! A server's end: the tunnels that it holds, and its questions to the other servers about theirs.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use admin_api::paths::{TUNNEL_MACHINES_PATH, TUNNEL_STREAM_PATH};
use component_base::Shutdown;
use component_base::http::{Body, BoxStream, ClientConnection};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all, select_ok};
use http::{Method, Request, StatusCode};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::machine::{ConnectedMachine, MachineClaim, MachineState};
use crate::server_port::{ServerConnector, connect};
use crate::stream::KubeletStream;
use crate::wire::{self, CONNECTION_WINDOW, Error, PING_TIMEOUT, STREAM_WINDOW};

const PING_INTERVAL: Duration = Duration::from_secs(30);
/// A node has several tunnels while the streams of a replaced one end, and if it has copies.
const TUNNELS_OF_NODE_MAX: usize = 32;
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// A machine that has rebooted with a new address waits this long for its own dead tunnel.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(2);
const CLAIM_BYTES_MAX: usize = 1 << 10;
const OTHER_SERVER_TIMEOUT: Duration = Duration::from_secs(4);
/// Machines that start together are compared again until one has yielded.
const COMPARISONS_MAX: usize = 10;
const COMPARISON_PAUSE: Duration = Duration::from_millis(200);
const OWN_STREAM_BUFFER: usize = 64 << 10;

type OtherServers = Box<dyn Fn() -> Vec<String> + Send + Sync>;
type KeyCheck = Box<dyn Fn(&TunnelOwner) -> bool + Send + Sync>;

/// What the server has verified about a tunnel.
pub struct TunnelOwner {
    pub node: String,
    pub source: IpAddr,
    /// The key of the client certificate, as SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
}

pub struct TunnelHub {
    /// The oldest comes first.
    tunnels: Mutex<Vec<Arc<HeldTunnel>>>,
    own_kubelet: OnceLock<(String, mpsc::Sender<BoxStream>)>,
    connector: ServerConnector,
    other_servers: OnceLock<OtherServers>,
    is_replaced: OnceLock<KeyCheck>,
}

struct HeldTunnel {
    owner: TunnelOwner,
    sender: http2::SendRequest<Body>,
    tasks: Shutdown,
}

/// Runs hyper's tasks so that they end with their tunnel. Otherwise an open stream would keep the connection.
#[derive(Clone)]
struct TunnelExecutor(Shutdown);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for TunnelExecutor {
    fn execute(&self, task: F) {
        self.0.spawn_until_triggered(task);
    }
}

/// Closes a tunnel and removes it from its hub when dropped.
struct TunnelRegistration<'a>(&'a TunnelHub, Shutdown);

impl Drop for TunnelRegistration<'_> {
    fn drop(&mut self) {
        self.1.trigger();
        self.0.tunnels.lock().retain(|tunnel| !tunnel.tasks.is_triggered());
    }
}

impl HeldTunnel {
    async fn open_stream(&self) -> Result<BoxStream, Error> {
        let request = Request::connect("kubelet:10250").body(Body::default())?;
        let response = self.sender.clone().send_request(request).await?;
        Ok(Box::new(KubeletStream(wire::upgraded(wire::require(StatusCode::OK, response)?).await?)))
    }

    /// Asks for the agent's claim. A POST shows it the other claims first.
    async fn ask(&self, method: Method, body: Body) -> Result<MachineClaim, Error> {
        let request = Request::builder().method(method).uri("http://agent/machine").body(body)?;
        let answer = async {
            let response = wire::require(StatusCode::OK, self.sender.clone().send_request(request).await?)?;
            wire::decode_within(response.into_body(), CLAIM_BYTES_MAX).await
        };

        timeout(CLAIM_TIMEOUT, answer).await?
    }
}

impl TunnelHub {
    /// `connector` has the certificate that servers show to kubelets.
    pub fn new(connector: ServerConnector) -> Self {
        Self {
            tunnels: Mutex::default(),
            own_kubelet: OnceLock::new(),
            connector,
            other_servers: OnceLock::new(),
            is_replaced: OnceLock::new(),
        }
    }

    /// Sets the source of the other servers' API addresses, as `host:port`. Only the first call has an effect.
    pub fn set_other_servers(&self, find: OtherServers) {
        let _ = self.other_servers.set(find);
    }

    /// Sets the check whether the cluster knows a node by another key. Only the first call has an effect.
    pub fn set_key_check(&self, is_replaced: KeyCheck) {
        let _ = self.is_replaced.set(is_replaced);
    }

    /// Offers the kubelet of this process like one with a tunnel. Only the first call has an effect.
    pub fn set_own_kubelet(&self, node: String, inlet: mpsc::Sender<BoxStream>) {
        let _ = self.own_kubelet.set((node, inlet));
    }

    /// Holds the tunnel of an authenticated node until it breaks. Dropping the future ends all its streams.
    pub fn hold(&self, owner: TunnelOwner, stream: BoxStream) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let node = &owner.node.clone();
            let tasks = Shutdown::new();
            let _registration = TunnelRegistration(self, tasks.clone());
            let (sender, requests) = handshake(stream, tasks.clone()).await?;

            // The older tunnels stay, because the original has one of them.
            for surplus in self.tunnels_of(Some(node)).iter().skip(TUNNELS_OF_NODE_MAX - 1) {
                surplus.tasks.trigger();
            }
            let tunnel = HeldTunnel { owner, sender, tasks: tasks.clone() };
            self.tunnels.lock().push(Arc::new(tunnel));
            tracing::debug!(node, "a node has opened a tunnel");

            let (ended, ()) = tokio::join!(requests, self.compare_here(node));
            // A replaced tunnel takes no requests, but its streams go on.
            tasks.drained(Duration::MAX).await;
            Ok(ended?)
        })
    }

    /// Opens a stream to a kubelet without another server.
    pub fn open_here<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<BoxStream, Error>> {
        Box::pin(async move {
            if let Some((own, inlet)) = self.own_kubelet.get()
                && own == node
            {
                let (near, far) = tokio::io::duplex(OWN_STREAM_BUFFER);
                inlet.try_send(Box::new(far)).map_err(|_| Error::Refused(StatusCode::SERVICE_UNAVAILABLE))?;
                return Ok(Box::new(near) as BoxStream);
            }

            let mut tunnels = self.tunnels_of(Some(node));
            tunnels.retain(|tunnel| !self.is_replaced(&tunnel.owner));
            first_stream(tunnels.iter().map(|tunnel| tunnel.open_stream().boxed()).collect()).await
        })
    }

    /// Opens a stream to a kubelet through the first other server that can.
    pub fn open_elsewhere<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<BoxStream, Error>> {
        Box::pin(async move {
            let path = &format!("{TUNNEL_STREAM_PATH}?node={node}");
            let open =
                |server: String| async move { self.connector.upgrade(connect(&server).await?, path).await }.boxed();
            first_stream(self.others().into_iter().map(open).collect()).await
        })
    }

    /// The machines that answer through this server's tunnels: those of one node, or all.
    pub fn machines_here<'a>(&'a self, node: Option<&'a str>) -> BoxFuture<'a, Vec<ConnectedMachine>> {
        Box::pin(async move {
            let tunnels = self.tunnels_of(node);
            let answers = join_all(tunnels.iter().map(|tunnel| tunnel.ask(Method::GET, Body::default()))).await;

            let mut machines = Vec::new();
            for (tunnel, answer) in tunnels.iter().zip(answers) {
                let Ok(claim) = answer else { continue };
                let owner = &tunnel.owner;
                machines.push(ConnectedMachine {
                    node: owner.node.clone(),
                    source: owner.source,
                    is_replaced: self.is_replaced(owner),
                    claim,
                });
            }
            machines
        })
    }

    /// The same for all servers that answer, with each machine once.
    pub fn machines<'a>(&'a self, node: Option<&'a str>) -> BoxFuture<'a, Vec<ConnectedMachine>> {
        Box::pin(async move {
            let (mut machines, elsewhere) = tokio::join!(self.machines_here(node), self.ask_others(&Method::GET, node));
            machines.extend(elsewhere);

            let mut seen = HashSet::new();
            machines.retain(|machine| seen.insert((machine.node.clone(), machine.claim.opening)));
            machines
        })
    }

    /// Shows all machines of a node to those at this server's tunnels, so that each can judge itself.
    pub fn compare_here<'a>(&'a self, node: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for _ in 0..COMPARISONS_MAX {
                // A tunnel must be older than the list that it gets, or its agent could meet its own earlier claim.
                let tunnels = self.tunnels_of(Some(node));
                let machines = &self.machines(Some(node)).await;

                let show =
                    |tunnel: Arc<HeldTunnel>| async move { tunnel.ask(Method::POST, wire::encode(machines)?).await };
                let answers = join_all(tunnels.into_iter().map(show)).await;
                if answers.iter().flatten().all(|claim| claim.state != MachineState::Starting) {
                    return;
                }
                tokio::time::sleep(COMPARISON_PAUSE).await;
            }
        })
    }

    /// The same on all servers, for machines that missed each other when they connected.
    pub async fn compare(&self, node: &str) {
        tokio::join!(self.compare_here(node), self.ask_others(&Method::POST, Some(node)));
    }

    async fn ask_others(&self, method: &Method, node: Option<&str>) -> Vec<ConnectedMachine> {
        let path = &format!("{TUNNEL_MACHINES_PATH}?node={}", node.unwrap_or_default());
        let ask = |server: String| {
            timeout(OTHER_SERVER_TIMEOUT, async move {
                let tcp = connect(&server).await?;
                let response = self.connector.send(tcp, Request::builder().method(method).uri(path)).await?;
                wire::decode::<Vec<ConnectedMachine>>(wire::require(StatusCode::OK, response)?.into_body()).await
            })
        };

        // A server that is down has no tunnels.
        let answers = join_all(self.others().into_iter().map(ask)).await;
        answers.into_iter().filter_map(|answer| answer.ok()?.ok()).flatten().collect()
    }

    fn is_replaced(&self, owner: &TunnelOwner) -> bool {
        self.is_replaced.get().is_some_and(|check| check(owner))
    }

    fn others(&self) -> Vec<String> {
        self.other_servers.get().map_or_else(Vec::new, |find| find())
    }

    fn tunnels_of(&self, node: Option<&str>) -> Vec<Arc<HeldTunnel>> {
        self.tunnels.lock().iter().filter(|tunnel| node.is_none_or(|node| tunnel.owner.node == node)).cloned().collect()
    }
}

fn handshake(
    stream: BoxStream,
    tasks: Shutdown,
) -> BoxFuture<'static, hyper::Result<(http2::SendRequest<Body>, ClientConnection)>> {
    Box::pin(async move {
        let mut settings = http2::Builder::new(TunnelExecutor(tasks));
        settings
            .timer(TokioTimer::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let (sender, requests) = settings.handshake(TokioIo::new(stream)).boxed().await?;
        Ok((sender, Box::pin(requests) as ClientConnection))
    })
}

/// The attempts run together, because a dead tunnel is only silent.
async fn first_stream(attempts: Vec<BoxFuture<'_, Result<BoxStream, Error>>>) -> Result<BoxStream, Error> {
    if attempts.is_empty() {
        return Err(Error::NoTunnel);
    }
    Ok(timeout(STREAM_TIMEOUT, select_ok(attempts)).await??.0)
}

//! The side of an agent with `ingress-on-agents`, and of a node that restarts: it passes the bytes of each connection to a server's gateway, and reads none.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use component_base::Shutdown;
use component_base::http::ConnectionActivity;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use reachability::{Peers, UnreachablePeers};
use rustix::net::sockopt;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::connection::watch_over;
use crate::from_agents::{FIRST_BYTE, Greeting, GreetingError, greet};
use crate::listener::{DRAIN_LIMIT, HEAD_LIMIT, Listener};

/// After this time without an answer, the next server is asked too. RFC 8305 has the same delay.
const NEXT_SERVER_AFTER: Duration = Duration::from_millis(250);
const GREETING_LIMIT: Duration = Duration::from_secs(10);
/// The time for servers to hear that the agent stops.
const FAREWELL_LIMIT: Duration = Duration::from_millis(500);
/// The kernel ends a connection whose client takes no data for this long. The server's own limits cannot free its place.
const UNREAD_MILLIS: u32 = 600_000;

/// An address of a server with a gateway.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct GatewayServer {
    pub node: String,
    pub address: IpAddr,
    pub is_ready: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    #[error("no server runs the Ingress controller")]
    NoServer,
    #[error("{address}: {cause}")]
    Server { address: SocketAddr, cause: GreetingError },
    #[error(transparent)]
    Unsigned(GreetingError),
}

pub struct Forwarder {
    identity: pki::TlsIdentity,
    peers: Peers,
    pub servers: ArcSwap<Vec<GatewayServer>>,
    /// Is told when a client finds no server.
    pub failures: Notify,
}

/// A server that has accepted a greeting.
struct OpenServer {
    server: GatewayServer,
    stream: TcpStream,
}

impl Forwarder {
    pub fn new(identity: pki::TlsIdentity, peers: Peers) -> Self {
        Self { identity, peers, servers: ArcSwap::default(), failures: Notify::new() }
    }

    /// Forwards the connections that `listener` gets for one of `ports`, until `stop`. Open requests go on for a while.
    pub async fn serve(self: Arc<Self>, listener: Listener, ports: Vec<u16>, stop: Shutdown) {
        let accepting = listener.accept(&stop, |stream, _, slot| {
            if !stream.local_addr().is_ok_and(|local| ports.contains(&local.port())) {
                return;
            }
            let (forwarder, end) = (self.clone(), stop.clone());
            stop.spawn(async move { slot.hold(forwarder.forward(stream, &slot.activity, &end)).await });
        });
        accepting.await;
    }

    /// Serves one client. After `stop`, its requests have the same time to finish as on a server.
    async fn forward(&self, mut stream: TcpStream, activity: &Arc<ConnectionActivity>, stop: &Shutdown) {
        watch_over(&stream);
        // Connections work without this setting, too.
        let _ = sockopt::set_tcp_user_timeout(&stream, UNREAD_MILLIS);
        // Health checks connect and leave, and idle connections give way to others.
        let mut first = [FIRST_BYTE];
        let Some(Ok(Ok(1..))) = stop.race(timeout(HEAD_LIMIT, stream.peek(&mut first))).await else { return };
        // Another node takes this one for a gateway, and must ask the next. Two would pass a client back and forth.
        if first == [FIRST_BYTE] {
            return;
        }
        let _running = activity.begin();
        let drained = async {
            stop.triggered().await;
            sleep(DRAIN_LIMIT).await;
        };
        let is_whole = tokio::select! {
            outcome = self.pass_on(&mut stream) => outcome.is_ok(),
            () = drained => false,
        };
        if !is_whole {
            // After a reset, the client cannot take half a response for the whole.
            let _ = sockopt::set_socket_linger(&stream, Some(Duration::ZERO));
        }
    }

    async fn pass_on(&self, stream: &mut TcpStream) -> io::Result<()> {
        let opened = self.open(stream.peer_addr()?.ip(), stream.local_addr()?.port()).await;
        let mut open = opened.map_err(io::Error::other).inspect_err(|_| self.failures.notify_one())?;

        let (mut from_client, mut to_client) = stream.split();
        let (mut from_server, mut to_server) = open.stream.split();
        // The server may still answer after the client has ended its side, or after it has stopped reading the request.
        let requests = async {
            let _ = tokio::io::copy(&mut from_client, &mut to_server).await;
            let _ = to_server.shutdown().await;
            std::future::pending().await
        };
        tokio::select! {
            copied = tokio::io::copy(&mut from_server, &mut to_client) => copied.map(drop),
            never = requests => never,
            () = self.until_lost(&open.server) => Err(io::ErrorKind::HostUnreachable.into()),
        }
    }

    /// Returns when the server stops answering this machine, so that its clients do not wait for TCP to give up.
    async fn until_lost(&self, server: &GatewayServer) {
        let mut peers = self.peers.subscribe();
        // It has just accepted the connection, whatever the last check said.
        let _ = peers.wait_for(|unreachable| !unreachable.has_node(&server.node)).await;
        let _ = peers.wait_for(|unreachable| unreachable.has_node(&server.node)).await;
    }

    /// Fails if a client of this port would find no server.
    pub async fn try_servers(&self, port: u16) -> Result<(), ForwardError> {
        self.open(std::net::Ipv4Addr::LOCALHOST.into(), port).await.map(drop)
    }

    /// Asks all servers to end this node's connections after their next response.
    pub async fn say_farewell(&self, port: u16) {
        let Ok(greeting) = Greeting::Leaving.sign(&self.identity) else { return };
        let servers = self.servers.load_full();
        let farewells = servers.iter().map(|server| timeout(FAREWELL_LIMIT, open_at(server, port, &greeting)));
        join_all(farewells).await;
    }

    /// The first server that accepts the client.
    async fn open(&self, client: IpAddr, port: u16) -> Result<OpenServer, ForwardError> {
        let greeting = Greeting::Client(client).sign(&self.identity).map_err(ForwardError::Unsigned)?;
        let servers = self.servers.load_full();
        let mut untried = in_order(&servers, client, &self.peers.unreachable()).into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut failure = ForwardError::NoServer;
        loop {
            attempts.extend(untried.next().map(|server| open_at(server, port, &greeting)));
            tokio::select! {
                outcome = attempts.next() => match outcome {
                    Some(Ok(open)) => return Ok(open),
                    Some(Err(error)) => failure = error,
                    None => return Err(failure),
                },
                () = sleep(NEXT_SERVER_AFTER), if untried.len() > 0 => {}
            }
        }
    }
}

async fn open_at(server: &GatewayServer, port: u16, greeting: &[u8]) -> Result<OpenServer, ForwardError> {
    let address = SocketAddr::new(server.address, port);
    let opening = async {
        let mut stream = TcpStream::connect(address).await?;
        watch_over(&stream);
        greet(&mut stream, greeting).await?;
        Ok(OpenServer { server: server.clone(), stream })
    };
    let outcome =
        timeout(GREETING_LIMIT, opening).await.unwrap_or(Err(io::Error::from(io::ErrorKind::TimedOut).into()));
    outcome.map_err(|cause| ForwardError::Server { address, cause })
}

/// The servers that answer best come first. Among equals, a client always gets the same one, because each server counts
/// its requests for rate limits alone.
fn in_order<'a>(
    servers: &'a [GatewayServer],
    client: IpAddr,
    unreachable: &UnreachablePeers,
) -> Vec<&'a GatewayServer> {
    let mut ordered: Vec<_> = servers.iter().collect();
    ordered.sort_by_key(|server| {
        let lot = BuildHasherDefault::<DefaultHasher>::default().hash_one((client.to_canonical(), &server.node));
        (unreachable.quality(&server.node, server.address), !server.is_ready, server.address.is_ipv6(), lot)
    });
    ordered
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn clients_are_spread_over_the_servers_that_answer() {
        let server = |(node, is_ready): (&str, bool)| GatewayServer {
            node: node.to_owned(),
            address: [192, 0, 2, 1].into(),
            is_ready,
        };
        let servers = [("lost", true), ("unready", false), ("a", true), ("b", true)].map(server);
        let unreachable = UnreachablePeers::new(["lost".to_owned()], []);
        let order = |last: u8| {
            let ordered = in_order(&servers, [198, 51, 100, last].into(), &unreachable);
            Vec::from_iter(ordered.iter().map(|server| &*server.node)).join(" ")
        };
        assert_eq!(Vec::from_iter(BTreeSet::from_iter((0..40).map(order))), ["a b unready lost", "b a unready lost"]);
    }
}

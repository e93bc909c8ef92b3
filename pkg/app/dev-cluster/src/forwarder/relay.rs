//! Carries TCP connections from localhost to a node that answers.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;

use component_base::task::spawn;
use futures::FutureExt as _;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

use super::redirects;
use crate::control::ACCEPT_PAUSE;

/// A node without power refuses nothing, so the next one is tried this much later.
const HEAD_START: Duration = Duration::from_millis(100);
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Connections to such a node end after a few of these, so that watches move on.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBES: u32 = 3;

pub(super) struct NodeDialer {
    pub nodes: Mutex<Vec<Ipv4Addr>>,
    pub port: u16,
    /// The host's port to which redirects to HTTPS must lead; 0 leaves them as they are.
    pub https_port: AtomicU16,
    /// The node that answered last is tried first.
    last: AtomicUsize,
}

impl NodeDialer {
    pub fn new(nodes: impl Iterator<Item = Ipv4Addr>, port: u16) -> Arc<Self> {
        Arc::new(Self {
            nodes: Mutex::new(nodes.collect()),
            https_port: AtomicU16::new(0),
            port,
            last: AtomicUsize::new(0),
        })
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let nodes = &self.nodes.lock().clone();
        let first = self.last.load(Ordering::Relaxed);
        let mut waiting = (0..nodes.len()).map(|step| (first + step) % nodes.len());
        let mut attempts = FuturesUnordered::new();
        loop {
            let attempt = |at: usize| async move { (at, TcpStream::connect((nodes[at], self.port)).await) };
            attempts.extend(waiting.next().map(attempt));
            match tokio::time::timeout(HEAD_START, attempts.next()).await {
                Ok(Some((at, Ok(stream)))) => {
                    self.last.store(at, Ordering::Relaxed);
                    return Ok(stream);
                }
                Ok(None) => return Err(io::ErrorKind::ConnectionRefused.into()),
                Ok(Some((_, Err(_)))) | Err(_) => {}
            }
        }
    }
}

/// Never returns. Connections outlive it.
pub(super) async fn serve(listener: TcpListener, nodes: Arc<NodeDialer>) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(spawn(carry(client, nodes.clone()).map(drop))),
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// The client sees every failure as a closed connection.
async fn carry(mut client: TcpStream, nodes: Arc<NodeDialer>) -> io::Result<()> {
    let mut node = tokio::time::timeout(CONNECT_LIMIT, nodes.connect()).await??;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL).with_retries(PROBES);
    SockRef::from(&node).set_tcp_keepalive(&probes)?;
    match nodes.https_port.load(Ordering::Relaxed) {
        0 | 443 => tokio::io::copy_bidirectional(&mut client, &mut node).await.map(drop),
        https_port => redirects::carry(client, node, https_port).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_that_refuses_is_passed_over() {
        let listener = TcpListener::bind("127.0.0.3:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let nodes = NodeDialer::new([2, 3].map(|last| Ipv4Addr::new(127, 0, 0, last)).into_iter(), address.port());
        assert_eq!(nodes.connect().await.unwrap().peer_addr().unwrap(), address);
        drop(listener);
        assert!(nodes.connect().await.is_err());
    }
}

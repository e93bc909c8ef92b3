//! Carries UDP from the host to a node. Each client gets a socket of its own, so that the answers find their way back.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::task::spawn;
use futures::FutureExt as _;
use tokio::net::UdpSocket;
use tokio_util::task::AbortOnDropHandle;

use super::relay::NodeDialer;
use crate::record::DevCluster;

const DATAGRAM_BYTES_MAX: usize = 1 << 16;
const SESSIONS_MAX: usize = 256;
/// After this time without an answer, the client's next datagram chooses a node anew.
const SILENCE_LIMIT: Duration = Duration::from_secs(60);

struct UdpSession {
    node: Arc<UdpSocket>,
    used: Instant,
    answers: AbortOnDropHandle<()>,
}

/// Never returns. Every failure looks like a lost datagram.
pub(super) async fn serve(socket: UdpSocket, dialer: Arc<NodeDialer>, directory: PathBuf) {
    let socket = Arc::new(socket);
    let mut sessions = HashMap::<SocketAddr, UdpSession>::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let Ok((size, client)) = socket.recv_from(&mut buffer).await else { continue };
        if sessions.get(&client).is_none_or(|session| session.answers.is_finished()) {
            let Some(node) = connect(&dialer, &directory).await.map(Arc::new) else { continue };
            let oldest = sessions.values().map(|session| session.used).min();
            let is_full = sessions.len() >= SESSIONS_MAX;
            sessions.retain(|_, session| !(session.answers.is_finished() || is_full && Some(session.used) == oldest));

            let answers =
                AbortOnDropHandle::new(spawn(carry_answers(node.clone(), Arc::downgrade(&socket), client).map(drop)));
            sessions.insert(client, UdpSession { node, used: Instant::now(), answers });
        }

        if let Some(session) = sessions.get_mut(&client) {
            session.used = Instant::now();
            if session.node.send(&buffer[..size]).await.is_err() {
                sessions.remove(&client);
            }
        }
    }
}

/// UDP has no handshake that would show a node without power, so this asks the nodes.
async fn connect(dialer: &NodeDialer, directory: &Path) -> Option<UdpSocket> {
    let cluster = DevCluster::read(directory.to_owned()).ok()?;
    let targets = dialer.nodes.lock().clone();
    for node in cluster.nodes() {
        if targets.contains(&node.address) && cluster.is_on(&node).await {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.ok()?;
            socket.connect((node.address, dialer.port)).await.ok()?;
            return Some(socket);
        }
    }
    None
}

/// It does not keep the host's port open.
async fn carry_answers(node: Arc<UdpSocket>, host: std::sync::Weak<UdpSocket>, client: SocketAddr) -> Option<()> {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let size = tokio::time::timeout(SILENCE_LIMIT, node.recv(&mut buffer)).await.ok()?.ok()?;
        host.upgrade()?.send_to(&buffer[..size], client).await.ok()?;
    }
}

//! `coracle ingress-relay`: outlives a Coracle that stops, and forwards its clients to the servers as an agent does, with
//! their addresses. It ends by itself.
//!
//! It reads a [`RelayOrder`] from its standard input, and prints the addresses to which the [detour](crate::detour) leads.

use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::json;
use component_base::Shutdown;
use futures::future::BoxFuture;
use gateway_proxy::listener::{DRAIN_LIMIT, LAST_REQUESTS, Listener};
use gateway_proxy::to_servers::{ForwardError, Forwarder, GatewayServer};
use reachability::Peers;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

/// How long the kernel leads connections to the relay.
pub const DETOUR_TIME: Duration = Duration::from_secs(60);
pub const RELAY_COMMAND: &str = "ingress-relay";
/// The time for the process to start, and for a server to accept its greeting.
const START_LIMIT: Duration = Duration::from_secs(3);

/// The files of a node's client certificate, which vouches for the addresses of clients.
#[derive(Clone, Deserialize, Serialize)]
pub struct NodeCertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl NodeCertificateFiles {
    fn read(&self) -> Result<pki::TlsIdentity, RelayError> {
        let chain = pki::tls::certs_from_pem(&std::fs::read(&self.certificate)?)?;
        let cert = chain.into_iter().next().ok_or_else(|| io::Error::other("the node has no certificate"))?;
        let key = pki::KeyPair::from_pem(&std::fs::read(&self.key)?)?;
        Ok(pki::TlsIdentity::new(&pki::Leaf { cert, key })?)
    }
}

#[derive(Deserialize, Serialize)]
pub struct RelayOrder {
    pub files: NodeCertificateFiles,
    pub servers: Vec<GatewayServer>,
    pub ports: Vec<u16>,
}

#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Certificate(#[from] pki::Error),
    #[error(transparent)]
    Forward(#[from] ForwardError),
    #[error("{0}")]
    Reported(String),
    #[error("no server has answered within {} s", START_LIMIT.as_secs())]
    Slow,
}

/// Where the process listens, or why it does not.
type Report = Result<Vec<SocketAddr>, String>;

/// Starts the process, and returns where it listens once a server has accepted it.
pub async fn start(order: &RelayOrder) -> Result<Vec<SocketAddr>, RelayError> {
    // The file of this program may have been replaced by another version.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("coracle").arg(RELAY_COMMAND).env_clear().process_group(0);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or_else(|| io::Error::other("no pipe"))?;

    let asking = async move {
        input.write_all(&serde_json::to_vec(order)?).await?;
        drop(input);
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).await?;
        json::from_str::<Report>(&line)?.map_err(RelayError::Reported)
    };
    let outcome = timeout(START_LIMIT, asking).await.unwrap_or(Err(RelayError::Slow));
    if outcome.is_err() {
        child.kill().await?;
    }
    outcome
}

/// Whether this process was started as the relay. It is no command for users.
pub fn is_relay() -> bool {
    std::env::args_os().skip(1).eq([RELAY_COMMAND])
}

/// The process itself.
pub fn run_relay() -> BoxFuture<'static, Result<(), RelayError>> {
    Box::pin(async {
        let order: RelayOrder = json::from_str(&io::read_to_string(io::stdin())?)?;
        let port = order.ports.first().copied().unwrap_or_default();
        let stop = Shutdown::new();
        let opened = open(order, port, &stop).await;
        let report: Report = opened.as_ref().map(|(_, addresses)| addresses.clone()).map_err(ToString::to_string);
        writeln!(io::stdout(), "{}", serde_json::to_string(&report)?)?;
        let (forwarder, _) = opened?;

        sleep(DETOUR_TIME + START_LIMIT).await;
        forwarder.say_farewell(port).await;
        sleep(LAST_REQUESTS).await;
        stop.trigger();
        stop.drained(DRAIN_LIMIT).await;
        Ok(())
    })
}

async fn open(order: RelayOrder, port: u16, stop: &Shutdown) -> Result<(Arc<Forwarder>, Vec<SocketAddr>), RelayError> {
    let forwarder = Arc::new(Forwarder::new(order.files.read()?, Peers::default()));
    forwarder.servers.store(Arc::new(order.servers));
    forwarder.try_servers(port).await?;

    let listen = |address: IpAddr| Listener::bind_transparent(address);
    let (v4, v6) = (listen(Ipv4Addr::LOCALHOST.into())?, listen(Ipv6Addr::LOCALHOST.into()));
    let mut addresses = Vec::new();
    // The machine may have no IPv6.
    for listener in std::iter::once(v4).chain(v6) {
        addresses.push(listener.0.local_addr()?);
        stop.spawn(forwarder.clone().serve(listener, order.ports.clone(), stop.clone()));
    }
    Ok((forwarder, addresses))
}

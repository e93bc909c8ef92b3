//! Single requests of an application's clients, from the network of a pod or a host. Nothing is tried twice.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Shorter than TCP's first retransmission, so that a lost SYN counts as a failure.
pub const LIMIT: Duration = Duration::from_millis(900);
const CLUSTER_DNS: &str = "10.43.0.10:53";

/// Runs `work` in the network of the process with this directory in `/proc`.
pub fn from<T: Send>(process: &Path, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    let network = File::open(process.join("ns/net")).context("the client's process has ended")?;
    let inside = || {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
        work()
    };
    std::thread::scope(|scope| scope.spawn(inside).join()).map_err(|_| anyhow!("the client panicked"))?
}

/// Asks `web.example` at this address on a new connection, and returns the name of the pod that answered.
pub fn ask(ip: &str, port: u16) -> anyhow::Result<String> {
    let address = SocketAddr::new(ip.parse()?, port);
    let mut response = String::new();
    let mut stream = TcpStream::connect_timeout(&address, LIMIT).with_context(|| format!("connecting to {address}"))?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(b"GET /hostname HTTP/1.1\r\nHost: web.example\r\nConnection: close\r\n\r\n")?;
    stream.read_to_string(&mut response).with_context(|| format!("reading from {address}"))?;
    ensure!(response.starts_with("HTTP/1.1 200"), "{address} answers {:?}", response.lines().next().unwrap_or(""));
    Ok(response.lines().last().unwrap_or_default().to_owned())
}

/// Checks that the cluster's DNS has exactly this address for a name in the namespace `default`.
pub fn resolves(name: &str, ip: &str) -> anyhow::Result<()> {
    resolves_within(&format!("{name}.default.svc.cluster.local."), ip, LIMIT)
}

/// The same for a full name.
pub fn resolves_within(name: &str, ip: &str, limit: Duration) -> anyhow::Result<()> {
    let found = look_up(name, limit)?;
    ensure!(found == [ip], "DNS has {found:?} for {name} instead of {ip}");
    Ok(())
}

/// Returns the IPv4 addresses of a full name. Fails only without an answer.
pub fn look_up(name: &str, limit: Duration) -> anyhow::Result<Vec<String>> {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(name)?, RecordType::A));
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    let mut buffer = [0; 1500];
    socket.set_read_timeout(Some(limit))?;
    socket.connect(CLUSTER_DNS)?;
    socket.send(&query.to_vec()?)?;
    let length = socket.recv(&mut buffer).context("DNS does not answer")?;
    let response = Message::from_vec(&buffer[..length])?;
    Ok(response.answers.iter().map(|record| record.data.to_string()).collect())
}

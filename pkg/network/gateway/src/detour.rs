//! Where new connections go while this machine's Coracle restarts.
//!
//! The kernel passes them to another server's gateway. Where that is not possible it drops their first packet, which
//! clients repeat, instead of refusing them. The rules expire by themselves if no next process removes them.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use component_helpers::nodes::Node;
use families::{Family, HasFamily as _};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use gateway_proxy::site::ListenerAddress;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::{Config, own_service};

const TABLE: &str = "inet coracle_gateway";
const SECONDS: u32 = 60;
/// The time for another gateway to accept a connection.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);

/// The addresses of the other servers with a gateway.
pub fn other_servers(config: &Config) -> Vec<IpAddr> {
    let nodes = config.informers.get::<Node>(own_service::gateway_nodes()).store().list();
    nodes.iter().filter(|node| node.metadata.name != config.node).flat_map(|node| node.internal_addresses()).collect()
}

/// `bound` is the address that this machine listens on. One of `servers` would see this machine's address instead of the
/// client's. So give none if the gateway needs that to decide whom it admits or trusts; connections then wait.
pub async fn begin(bound: IpAddr, sites: &[ListenerAddress], servers: &[IpAddr]) {
    let (v4, v6) = tokio::join!(find_other(servers, sites, Family::V4), find_other(servers, sites, Family::V6));
    let others = Vec::from_iter(v4.into_iter().chain(v6));
    match nft::apply(&script(bound, sites, &others)).await {
        Ok(()) if others.is_empty() => {
            tracing::info!("new connections to the Ingress controller wait for its next start")
        }
        Ok(()) => tracing::info!(to = ?others, "new connections to the Ingress controller go to another server"),
        Err(error) => {
            tracing::warn!(%error, "new connections to the Ingress controller are refused until its next start")
        }
    }
}

/// Lets connections reach the gateway's ports on this machine again. Those that went elsewhere stay there.
pub async fn end() {
    nft::remove(TABLE).await;
}

/// The other server whose gateway answers first.
async fn find_other(servers: &[IpAddr], sites: &[ListenerAddress], family: Family) -> Option<IpAddr> {
    let port = sites.iter().find(|site| site.own.is_none())?.port;
    let mut attempts = FuturesUnordered::new();
    for &address in servers.iter().filter(|address| address.family() == family) {
        let connecting = timeout(ANSWER_LIMIT, TcpStream::connect(SocketAddr::new(address, port)));
        attempts.push(async move { matches!(connecting.await, Ok(Ok(_))).then_some(address) });
    }
    loop {
        if let Some(address) = attempts.next().await? {
            return Some(address);
        }
    }
}

/// `bound` is the address that the gateway listens on.
fn script(bound: IpAddr, sites: &[ListenerAddress], others: &[IpAddr]) -> String {
    let ports: BTreeSet<_> = sites.iter().map(|site| site.port.to_string()).collect();
    let ports = Vec::from_iter(ports).join(", ");
    let to = |address: IpAddr| format!("{} daddr {address}", nft::prefix(address.family()));
    let here = if bound.is_unspecified() { "fib daddr type local".to_owned() } else { to(bound) };
    let new = "tcp dport @ports tcp flags & (syn | ack) == syn";
    let mut rules = vec![format!("hold {new} {here} drop")];
    // Another gateway could not tell which Gateway such a connection is for.
    for own in sites.iter().filter_map(|site| site.own).collect::<BTreeSet<_>>() {
        rules.extend([format!("pass-on {} return", to(own)), format!("hold {new} {} drop", to(own))]);
    }
    for other in others.iter().filter(|other| bound.is_unspecified() || bound.family() == other.family()) {
        let ip = nft::prefix(other.family());
        // The other server's own connections wait, so it never chooses this one in turn.
        rules.push(format!("pass-on {new} {here} {ip} saddr != {other} dnat {ip} to {other}"));
        rules.push(format!("way-back {new} {} ct status dnat masquerade fully-random", to(*other)));
    }
    let rules: Vec<_> = rules.iter().map(|rule| format!("add rule {TABLE} {rule}\n")).collect();
    // Services and host ports are translated first.
    format!(
        "add table {TABLE}
delete table {TABLE}
table {TABLE} {{
    set ports {{ type inet_service; timeout {SECONDS}s; elements = {{ {ports} }}; }}
    chain pass-on {{ type nat hook prerouting priority dstnat + 10; }}
    chain way-back {{ type nat hook postrouting priority srcnat + 10; }}
    chain hold {{ type filter hook input priority filter; }}
}}
{}",
        rules.concat()
    )
}

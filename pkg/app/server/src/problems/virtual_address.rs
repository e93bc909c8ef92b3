//! Whether the virtual IP leads to this cluster. Each server connects to it as a client does, and the majority decides
//! who is at fault.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use futures::future::join_all;
use netlink::Netlink;
use rustls::{CertificateError, Error as TlsError};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::TlsConnector;
use virtual_ip::ADDRESS_TAKEN;

use super::CONNECT_LIMIT;
use super::findings::AskedServer;
use crate::context::ServerContext;

/// Only a wrong answer counts, so a busy server may take longer.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(1);

/// What a client meets at one port of the address.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum PortFailure {
    NoConnection,
    /// A program without a certificate of this cluster.
    Stranger,
}

pub type FailedPorts = Vec<(u16, PortFailure)>;

pub async fn is_here(context: &ServerContext) -> bool {
    let Some(address) = context.current_options().virtual_addresses.vip else { return false };
    let Ok(netlink) = Netlink::open() else { return false };
    netlink.all_addresses().await.is_ok_and(|all| all.iter().any(|own| own.net.addr() == address))
}

/// The ports that clients use: that of the API, and those of the active server's gateway.
pub fn ports(servers: &[AskedServer], api_port: u16) -> Vec<u16> {
    let own = holder(servers).and_then(|holder| holder.findings.as_ref().ok());
    let of_gateway = own.iter().flat_map(|own| &own.gateway).map(SocketAddr::port);
    [api_port].into_iter().chain(of_gateway).collect()
}

/// The first port is that of the API. `None` from a server that may be on another network, or has no virtual IP.
pub async fn try_ports(context: Arc<ServerContext>, ports: Vec<u16>) -> Option<FailedPorts> {
    let options = context.current_options();
    let address = options.virtual_addresses.vip.filter(|_| !options.disable_apiserver)?;
    let tls = pki::tls::client_config(context.pki.roots(pki::CaRole::Server), None).ok()?;
    let connector = TlsConnector::from(Arc::new(tls));

    let trials = ports
        .iter()
        .enumerate()
        .map(|(position, port)| try_port(SocketAddr::new(address, *port), (position == 0).then(|| connector.clone())));
    let outcomes = join_all(trials).await;
    Some(ports.into_iter().zip(outcomes).filter_map(|(port, outcome)| Some((port, outcome.err()?))).collect())
}

async fn try_port(address: SocketAddr, tls: Option<TlsConnector>) -> Result<(), PortFailure> {
    let stream = connect(address).await.ok_or(PortFailure::NoConnection)?;
    let Some(tls) = tls else { return Ok(()) };
    match timeout(HANDSHAKE_LIMIT, tls.connect(address.ip().into(), stream)).await {
        Ok(Err(error)) if is_stranger(&error) => Err(PortFailure::Stranger),
        _ => Ok(()),
    }
}

/// Tries twice, with enough time between for the address to move to another server.
async fn connect(address: SocketAddr) -> Option<TcpStream> {
    let second_try = Instant::now() + CONNECT_LIMIT;
    if let Ok(Ok(stream)) = timeout(CONNECT_LIMIT, TcpStream::connect(address)).await {
        return Some(stream);
    }
    sleep_until(second_try).await;
    timeout(CONNECT_LIMIT, TcpStream::connect(address)).await.ok()?.ok()
}

/// A wrong clock or a closed connection says nothing about who answers.
fn is_stranger(error: &std::io::Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(TlsError::InvalidCertificate(why)) => {
            !matches!(why, Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
        }
        Some(TlsError::InvalidMessage(_)) => true,
        _ => false,
    }
}

fn holder(servers: &[AskedServer]) -> Option<&AskedServer> {
    servers.iter().find(|server| server.findings.as_ref().is_ok_and(|own| own.has_virtual_ip))
}

/// `known` are the other problems. Some of them explain any failure here.
pub fn judge(address: IpAddr, api_port: u16, servers: &[AskedServer], known: &[Problem]) -> Vec<Problem> {
    if known.iter().any(|it| {
        it.reason == "OtherCluster"
            || (it.reason == ADDRESS_TAKEN.reason && it.message.starts_with(&format!("{address}:")))
    }) {
        return Vec::new();
    }

    let holder = holder(servers);
    let mut problems: Vec<Problem> = Vec::new();
    for port in ports(servers, api_port) {
        let found = judge_port(SocketAddr::new(address, port), port == api_port, holder, servers);
        // The first port speaks for the others.
        let is_new = |problem: &Problem| problems.iter().all(|other| other.subject != problem.subject);
        problems.extend(found.into_iter().filter(is_new).collect::<Vec<_>>());
    }
    problems
}

fn judge_port(target: SocketAddr, is_api: bool, holder: Option<&AskedServer>, servers: &[AskedServer]) -> Vec<Problem> {
    let is_holder = |server: &AskedServer| holder.is_some_and(|holder| holder.name == server.name);
    // A server that misses this port at the holder's own address too has another fault, which is named already.
    let own_address = holder.and_then(|it| it.ports().into_iter().find(|(own, _)| own.port() == target.port()));
    let is_blind = |server: &AskedServer| own_address.is_some_and(|(own, _)| server.cannot_reach.contains(&own));
    let failure_of = |server: &AskedServer| {
        server.at_virtual_ip.iter().flatten().find(|(port, _)| *port == target.port()).map(|(_, failure)| *failure)
    };

    let witnesses = Vec::from_iter(servers.iter().filter(|it| it.at_virtual_ip.is_some() && !is_blind(it)));
    let (failing, passing): (Vec<&AskedServer>, Vec<_>) = witnesses.iter().partition(|it| failure_of(it).is_some());
    let Some(failure) = failing.first().and_then(|first| failure_of(first)) else { return Vec::new() };
    let what = match failure {
        PortFailure::NoConnection => format!("cannot connect to the virtual IP at {target}"),
        PortFailure::Stranger => format!("cannot verify the program that answers at the virtual IP, {target}"),
    };
    let problem = |subject: &str, message, remedy: &str| {
        Problem::new(area::NETWORK, "VirtualIPUnreachable", subject, message, remedy)
    };

    // The holder's own connections do not leave its machine, so they cannot clear it.
    let is_reached = passing.iter().any(|server| !is_holder(server));
    if is_reached && !is_api {
        // A firewall may admit only some clients of Ingresses.
        return Vec::new();
    }
    if is_reached && failing.len() <= passing.len() {
        let alone = |server: &&AskedServer| {
            let name = &server.name;
            let remedy = format!(
                "Look for a wrong route, ARP entry or rule on {name}: `ip route get {0} && ip neigh show {0} && nft list ruleset` there.",
                target.ip()
            );
            problem(name, format!("server {name}: it {what}, although most servers can"), &remedy)
        };
        return failing.iter().map(alone).collect();
    }

    let callers = Vec::from_iter(failing.iter().map(|server| &*server.name)).join(" and ");
    vec![match holder {
        Some(AskedServer { name, .. }) => {
            let message = format!("server {name}: it has the virtual IP, but {callers} {what}");
            problem(name, message, &holder_remedy(name, target, witnesses.len() > 1))
        }
        None => {
            let remedy = "Repair the servers that this status names. If there is none, look for `virtual IP` in the servers' logs.";
            problem("", format!("{callers} {what}, and no server that answers has it"), remedy)
        }
    }]
}

fn holder_remedy(name: &str, target: SocketAddr, has_successor: bool) -> String {
    let mut remedy = format!(
        "Allow {}, with TCP {}, in the firewall of {name}, and in the IP filter of its hypervisor or switch port.",
        target.ip(),
        target.port()
    );
    if has_successor {
        remedy.push_str(&format!(
            " Meanwhile, run `systemctl restart coracle` on {name}: the address moves to another server, and pods keep running."
        ));
    }
    remedy
}

#[cfg(test)]
mod tests {
    use super::super::findings::ServerFindings;
    use super::super::findings::tests::servers;
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 10));

    /// The server a has the address, and those in `failing` cannot connect to `ports`.
    fn cluster(failing: &str, ports: &[u16]) -> [AskedServer; 3] {
        let mut servers = servers();
        let [api, gateway] = [6443, 80].map(|port| SocketAddr::from(([192, 0, 2, 1], port)));
        servers[0].findings =
            Ok(ServerFindings { has_virtual_ip: true, api: Some(api), gateway: vec![gateway], ..Default::default() });
        for server in &mut servers {
            let own = ports.iter().filter(|_| failing.contains(&server.name));
            server.at_virtual_ip = Some(own.map(|port| (*port, PortFailure::NoConnection)).collect());
        }
        servers
    }

    fn named(servers: &[AskedServer]) -> Vec<String> {
        judge(ADDRESS, 6443, servers, &[]).into_iter().map(|problem| problem.subject).collect()
    }

    #[test]
    fn the_majority_decides_who_is_named_once() {
        for (failing, ports, expected) in [
            ("", &[6443, 80][..], &[][..]),
            ("bc", &[6443, 80], &["a"]),
            ("abc", &[6443, 80], &["a"]),
            ("bc", &[80], &["a"]),
            ("c", &[6443, 80], &["c"]),
            ("c", &[80], &[]),
        ] {
            assert_eq!(named(&cluster(failing, ports)), expected, "{failing} at {ports:?}");
        }
        assert_eq!(named(&cluster("b", &[6443])[..2]), ["a"]);
    }

    #[test]
    fn an_address_without_a_server_is_the_problem_of_the_cluster() {
        let mut servers = cluster("abc", &[6443]);
        servers[0].findings = Ok(ServerFindings::default());
        assert_eq!(named(&servers), [""]);
    }

    #[test]
    fn a_known_cause_is_not_named_again() {
        let mut servers = cluster("c", &[6443]);
        let rival = Problem::new(area::NETWORK, ADDRESS_TAKEN.reason, "", format!("{ADDRESS}: taken"), "");
        assert!(judge(ADDRESS, 6443, &servers, &[rival]).is_empty());

        servers[2].cannot_reach.push(([192, 0, 2, 1], 6443).into());
        assert!(named(&servers).is_empty());
    }
}

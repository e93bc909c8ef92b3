//! Compares the answers of all servers, without I/O.

use std::net::SocketAddr;

use admin_api::problem::{Problem, area};
use rotation::{ServerReport, certificate_problems};
use serde::{Deserialize, Serialize};

use super::virtual_address::FailedPorts;
use crate::peer_topic::NoAnswer;

const STORE: &str = "store";
const API: &str = "API";
const GATEWAY: &str = "gateway";

/// One server's answer about itself.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerFindings {
    /// In Unix seconds.
    pub time: i64,
    /// The address that agents and pods get. A store-only server has none.
    pub api: Option<SocketAddr>,
    /// The addresses at which its gateway should accept anybody.
    pub gateway: Vec<SocketAddr>,
    pub lacks_gateway: bool,
    pub has_virtual_ip: bool,
    pub certificate_requests: acme::CertificateRequests,
    pub certificate_faults: Vec<gateway::CertificateFault>,
    pub closed_routes: Vec<gateway::ClosedRoute>,
    pub keys: ServerReport,
    pub problems: Vec<Problem>,
}

pub struct AskedServer {
    pub name: String,
    pub peer_address: Option<SocketAddr>,
    /// For a server that does not tell its own. A connection there shows that it runs.
    pub usual_api_port: u16,
    /// The store reports that as a problem already.
    pub is_known_absent: bool,
    pub findings: Result<ServerFindings, NoAnswer>,
    /// The ports of other servers to which this one cannot connect.
    pub cannot_reach: Vec<SocketAddr>,
    /// `None` if it has not tried the virtual IP.
    pub at_virtual_ip: Option<FailedPorts>,
}

impl AskedServer {
    /// Its addresses, with their purposes.
    pub fn ports(&self) -> Vec<(SocketAddr, &'static str)> {
        let mut ports = Vec::from_iter(self.peer_address.zip(Some(STORE)));
        ports.extend(self.api().zip(Some(API)));
        ports.extend(self.findings.iter().flat_map(|own| &own.gateway).map(|address| (*address, GATEWAY)));
        ports
    }

    fn api(&self) -> Option<SocketAddr> {
        match &self.findings {
            Ok(findings) => findings.api,
            Err(_) => Some(SocketAddr::new(self.peer_address?.ip(), self.usual_api_port)),
        }
    }
}

pub fn judge(servers: &[AskedServer], own_name: &str) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut answers = Vec::new();
    for server in servers {
        problems.extend(closed_ports(server, servers));
        match &server.findings {
            Ok(findings) => answers.push((&*server.name, findings)),
            Err(_) if server.is_known_absent => {}
            Err(why) => {
                let unchecked = Problem::unchecked(area::SERVERS, &format!("server {}", server.name), &why.to_string());
                problems.push(Problem { subject: server.name.clone(), ..unchecked });
            }
        }
    }

    // The clock that is nearest to all others counts as the right one.
    let distance = |time: i64| answers.iter().map(|(_, other)| other.time.abs_diff(time)).sum::<u64>();
    let Some((keeper, usual)) = answers.iter().min_by_key(|(name, it)| (distance(it.time), *name != own_name)) else {
        return problems;
    };
    for (name, findings) in &answers {
        problems.extend_from_slice(&findings.problems);
        problems.extend(Problem::of_clock(
            area::SERVERS,
            name,
            findings.time - usual.time,
            &format!("that of {keeper}"),
        ));
    }

    let keys: Vec<_> = answers.iter().map(|(name, findings)| (*name, &findings.keys)).collect();
    problems.extend(certificate_problems::of(&keys, usual.time));
    problems
}

fn closed_ports(target: &AskedServer, servers: &[AskedServer]) -> Vec<Problem> {
    let name = &target.name;
    let witnesses: Vec<_> = servers.iter().filter(|it| it.name != *name && it.findings.is_ok()).collect();
    let is_reached = |address: SocketAddr| witnesses.iter().any(|it| !it.cannot_reach.contains(&address));
    let runs = target.findings.is_ok() || target.api().is_some_and(is_reached);

    let mut problems = Vec::new();
    for (address, purpose) in target.ports() {
        let port = address.port();
        let callers: Vec<_> = witnesses.iter().filter(|it| it.cannot_reach.contains(&address)).collect();
        let reason = match purpose {
            _ if callers.is_empty() => continue,
            API if target.findings.is_err() => continue,
            GATEWAY if is_reached(address) => continue,
            GATEWAY => "IngressUnreachable",
            _ if runs => "ServerPortClosed",
            _ => "ServerUnreachable",
        };
        // A caller that alone misses this port on several servers has the fault itself.
        let misses_several = |it: &AskedServer| it.cannot_reach.iter().filter(|other| other.port() == port).count() > 1;
        let subject = match callers[..] {
            [caller] if (is_reached(address) || runs && witnesses.len() == 1) && misses_several(caller) => &caller.name,
            _ => name,
        };

        let callers = Vec::from_iter(callers.iter().map(|it| &*it.name)).join(" and ");
        let message = match subject == name {
            true => format!("server {name}: {callers} cannot connect to its {purpose} at {address}"),
            false => format!("server {subject}: it cannot connect to the {purpose} of {name} at {address}"),
        };
        let remedy = health::open_port_remedy(&format!("TCP {port}"), subject);
        problems.push(Problem::new(area::NETWORK, reason, subject, message, &remedy));
    }
    problems
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn servers() -> [AskedServer; 3] {
        [("a", 1), ("b", 2), ("c", 3)].map(|(name, host)| AskedServer {
            name: name.to_owned(),
            peer_address: Some(([192, 0, 2, host], 2380).into()),
            usual_api_port: 6443,
            is_known_absent: false,
            findings: Ok(ServerFindings::default()),
            cannot_reach: Vec::new(),
            at_virtual_ip: None,
        })
    }

    fn messages(servers: &[AskedServer]) -> Vec<String> {
        judge(servers, "a").into_iter().map(|problem| problem.message).collect()
    }

    #[test]
    fn the_asking_server_may_have_the_wrong_clock() {
        let mut servers = servers();
        assert!(messages(&servers).is_empty());
        servers[0].findings = Ok(ServerFindings { time: 600, ..ServerFindings::default() });
        assert_eq!(messages(&servers), ["the clock of a is 600 s ahead of that of b"]);
    }

    fn reasons(servers: &[AskedServer]) -> Vec<String> {
        judge(servers, "a").into_iter().map(|problem| format!("{} {}", problem.subject, problem.reason)).collect()
    }

    #[test]
    fn only_a_server_that_runs_has_a_closed_port() {
        let mut servers = servers();
        servers[1].findings = Err(NoAnswer::Silent);
        servers[1].is_known_absent = true;
        for (port, expected) in [(2380, "b ServerPortClosed"), (6443, "b ServerUnreachable")] {
            for caller in [0, 2] {
                servers[caller].cannot_reach.push(([192, 0, 2, 2], port).into());
            }
            assert_eq!(reasons(&servers), [expected]);
        }
    }

    #[test]
    fn a_closed_way_out_is_the_fault_of_the_caller() {
        let mut servers = servers();
        servers[2].cannot_reach = servers[..2].iter().filter_map(|it| it.peer_address).collect();
        assert_eq!(reasons(&servers), ["c ServerPortClosed"; 2]);

        // The caller itself gets no answer from the others, but connects to their API.
        for other in &mut servers[..2] {
            (other.findings, other.is_known_absent) = (Err(NoAnswer::Silent), true);
        }
        assert_eq!(reasons(&servers), ["c ServerPortClosed"; 2]);
    }

    #[test]
    fn one_client_proves_that_a_gateway_is_reachable() {
        let mut servers = servers();
        let gateway = vec![SocketAddr::from(([192, 0, 2, 2], 80))];
        servers[1].findings = Ok(ServerFindings { gateway: gateway.clone(), ..ServerFindings::default() });
        servers[0].cannot_reach = gateway.clone();
        assert!(reasons(&servers).is_empty());
        servers[2].cannot_reach = gateway;
        assert_eq!(reasons(&servers), ["b IngressUnreachable"]);
    }

    #[test]
    fn a_closed_port_names_both_ends_and_an_old_server_is_not_green() {
        let mut servers = servers();
        servers[0].cannot_reach = vec![servers[1].peer_address.unwrap()];
        servers[2].findings = Err(NoAnswer::Earlier);
        let expected = [
            "server b: a cannot connect to its store at 192.0.2.2:2380",
            "server c cannot be checked: it runs an earlier version of Coracle",
        ];
        assert_eq!(messages(&servers), expected);
    }
}

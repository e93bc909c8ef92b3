//! Whether each Ingress has a server that listens, and that clients can reach.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use client::{Client, ObjectKey};
use cni::firewall::{PortAccess, port_access};
use component_base::task::spawn_blocking;
use families::HasFamily as _;
use tokio::time::timeout;

use super::findings::ServerFindings;
use crate::context::ServerContext;
use crate::elected_loops::is_disabled;

/// Less than another server waits for the answer.
const LIMIT: Duration = Duration::from_secs(4);
const NAMED_MAX: usize = 5;
const CLOSED_ROUTES_MAX: usize = 200;

/// Adds what this server can see of its own gateway.
pub async fn add_own(context: &ServerContext, is_alone: bool, findings: &mut ServerFindings) {
    let options = context.current_options();
    let name = &context.node_name;
    findings.lacks_gateway = options.disable_agent || is_disabled(&options, "ingress");
    findings.closed_routes = context.closed_routes.borrow().iter().take(CLOSED_ROUTES_MAX).cloned().collect();

    let mut ports = Vec::new();
    let file = options.common.config.as_deref().unwrap_or(Path::new("/etc/coracle/config.yaml"));
    for state in context.gateway_ports.borrow().iter() {
        match state.failure {
            Some(failure) => {
                findings.problems.push(not_listening(name, state.port, failure, (!is_alone).then_some(file)))
            }
            None => ports.push(state.port),
        }
    }
    let bound = options.api.bind_address;
    if ports.is_empty() || bound.is_loopback() {
        return;
    }

    let address = if bound.is_unspecified() { *context.node_ips.borrow().primary() } else { bound };
    let inner: Vec<_> =
        options.network.cluster_cidr.iter().chain(options.network.service_cidr.iter()).copied().collect();
    let asked = ports.clone();
    let Ok(Ok(Ok(access))) =
        timeout(LIMIT, spawn_blocking(move || port_access(&asked, address.family(), &inner))).await
    else {
        let unchecked =
            Problem::unchecked(area::NETWORK, &format!("the firewall of {name}"), "its programs do not answer");
        findings.problems.push(Problem { subject: name.clone(), ..unchecked });
        return;
    };

    // A network may admit only the proxies, so the other servers would prove nothing.
    let has_proxies = !crate::ingress::trusted_proxies(&options).is_empty();
    let mut closed = Vec::new();
    for (port, access) in ports.into_iter().zip(access) {
        match access {
            PortAccess::Closed(command) => closed.push((port.to_string(), command)),
            PortAccess::Open if !has_proxies => findings.gateway.push(SocketAddr::new(address, port)),
            PortAccess::Open | PortAccess::Restricted => {}
        }
    }
    if !closed.is_empty() {
        findings.problems.push(behind_firewall(name, closed));
    }
}

/// `file` is the server's configuration file, if other servers can take its part.
fn not_listening(name: &str, port: u16, failure: ErrorKind, file: Option<&Path>) -> Problem {
    let (cause, cure) = gateway::explain_closed_port(port, failure);
    let mut remedy = format!("On {name}, {cure}.");
    if let Some(file) = file {
        let directory = format!("{}.d", file.display());
        remedy.push_str(&format!(
            " Or leave all Ingresses to the other servers: \
             `mkdir -p {directory} && echo 'disable+: [ingress]' >{directory}/no-ingress.yaml`. \
             Then run `systemctl restart coracle`."
        ));
    }

    let message = format!("server {name}: it cannot serve Ingresses and Gateways on port {port}: {cause}");
    Problem::new(area::NETWORK, "IngressNotListening", name, message, &remedy)
}

/// `closed` has each port with the command that opens it.
fn behind_firewall(name: &str, closed: Vec<(String, String)>) -> Problem {
    let (ports, commands): (Vec<_>, Vec<_>) = closed.into_iter().unzip();
    let message =
        format!("server {name}: its firewall closes TCP {} for the clients of Ingresses", ports.join(" and "));
    let remedy = format!("On {name}, run `{}`, and keep that in the firewall's configuration.", commands.join(" && "));
    Problem::new(area::NETWORK, "IngressPortClosed", name, message, &remedy)
}

/// `has_gateway`: some server may run one.
pub async fn unserved(admin: &Client, has_gateway: bool) -> Vec<Problem> {
    let Ok(Ok(ingresses)) = timeout(LIMIT, gateway::unserved_ingresses(admin, has_gateway)).await else {
        return vec![Problem::unchecked(area::NETWORK, "the Ingresses", "the server does not list them")];
    };
    if has_gateway || ingresses.is_empty() {
        return ingresses.iter().map(without_class).collect();
    }

    let names: Vec<_> = ingresses.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    let more = if ingresses.len() > NAMED_MAX { " and more" } else { "" };
    let message =
        format!("no server runs the Ingress controller, so none serves the Ingress {}{more}", names.join(", "));
    let remedy = "If a command has disabled it, `coracle settings unset disable` takes that command back. \
        Otherwise take ingress out of disable in the file of a server that has a node, and restart it.";
    vec![Problem::new(area::NETWORK, "IngressNotServed", "", message, remedy)]
}

pub fn closed_route(route: &gateway::ClosedRoute) -> Problem {
    Problem::new(area::NETWORK, "RouteClosed", &route.subject, route.to_string(), &route.remedy)
}

fn without_class(ingress: &ObjectKey) -> Problem {
    let message = format!("Ingress {ingress}: no server serves it, because its IngressClass does not exist");
    let patch =
        r#"{"metadata":{"annotations":{"kubernetes.io/ingress.class":null}},"spec":{"ingressClassName":"coracle"}}"#;
    let remedy = format!(
        "Install its controller, or run `coracle kubectl patch ingress -n {} {} -p '{patch}'`.",
        ingress.namespace, ingress.name
    );
    Problem::new(area::NETWORK, "IngressNotServed", &ingress.to_string(), message, &remedy)
}

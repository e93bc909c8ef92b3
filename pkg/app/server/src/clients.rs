//! Clients that call the API server in this process. Each component has its own identity and passes authorization and
//! admission like any other client.

use std::sync::Arc;

use agent::components::NodeClients;
use apimachinery::UserInfo;
use auth::bootstrap::joining::{ACME_USER, GATEWAY_USER, NETWORK_POLICY_USER};
use client::Client;
use http::{HeaderValue, Request, header};
use tower::ServiceExt as _;

/// The user agent of all controllers.
pub const CONTROLLER_MANAGER: &str = "kube-controller-manager";

/// A client that acts as `user`. The API server records `agent` as the manager of the fields that it sets.
pub fn in_process(server: &apiserver::Server, agent: &'static str, user: UserInfo) -> Client {
    let user = Arc::new(user);
    let service = server.service().map_request(move |mut request: Request<kube::client::Body>| {
        request.extensions_mut().insert(user.clone());
        request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static(agent));
        request
    });
    client::in_process(service, "default")
}

/// The server's own client, which may do everything.
pub fn admin(server: &apiserver::Server) -> Client {
    in_process(server, "coracle", UserInfo::new("system:coracle-server", ["system:masters"]))
}

/// The client of the gateway for Ingresses.
pub fn gateway(server: &apiserver::Server) -> Client {
    in_process(server, "coracle-gateway", UserInfo::new(GATEWAY_USER, []))
}

/// The client that fetches the certificates of Ingresses.
pub fn acme(server: &apiserver::Server) -> Client {
    in_process(server, "coracle-acme", UserInfo::new(ACME_USER, []))
}

/// The clients of the node beside this server.
pub fn of_node(server: &apiserver::Server, node_name: &str) -> NodeClients {
    let kubelet = UserInfo::new(format!("system:node:{node_name}"), ["system:nodes"]);
    NodeClients {
        kubelet: in_process(server, "kubelet", kubelet),
        proxy: in_process(server, "kube-proxy", UserInfo::new("system:kube-proxy", [])),
        dns: in_process(server, "coredns", service_account("coredns")),
        policies: in_process(server, "network-policy", UserInfo::new(NETWORK_POLICY_USER, [])),
        to_gateways: None,
    }
}

/// Creates a client for each controller, with a ServiceAccount of `kube-system`, as upstream's
/// `--use-service-account-credentials` does.
pub fn for_controllers(server: &apiserver::Server) -> controller::ClientFor {
    let server = server.clone();
    Arc::new(move |name: &str| in_process(&server, CONTROLLER_MANAGER, service_account(name)))
}

fn service_account(name: &str) -> UserInfo {
    UserInfo::new(
        format!("system:serviceaccount:kube-system:{name}"),
        ["system:serviceaccounts", "system:serviceaccounts:kube-system"],
    )
}

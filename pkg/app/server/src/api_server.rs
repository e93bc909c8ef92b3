//! The API server and everything that it is built from.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use component_base::Shutdown;
use config::ServerOptions;
use registry::{Registry, ServiceOptions};
use storage::Storage;
use tokio::net::TcpListener;

use crate::admit_servers::{JoinApi, KeysApi};
use crate::context::ServerContext;
use crate::security::SecuritySetup;
use crate::snapshots::SnapshotApi;

pub async fn listen(options: &ServerOptions) -> anyhow::Result<TcpListener> {
    let address = SocketAddr::new(options.api_address(), options.api.https_listen_port);
    match component_base::listen(address).await {
        Ok(listener) => Ok(listener),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            bail!("port {} is in use by another process; stop it or give another --https-listen-port", address.port())
        }
        Err(error) => {
            Err(error).with_context(|| format!("listening on {address} (--bind-address, --https-listen-port)"))
        }
    }
}

/// `accepts_servers`: this server listens on its peer port. `has_others`: the cluster has other servers.
pub fn build(
    context: &ServerContext,
    security: &SecuritySetup,
    storage: Storage,
    snapshots: SnapshotApi,
    keys: KeysApi,
    accepts_servers: bool,
    has_others: bool,
    shutdown: &Shutdown,
) -> anyhow::Result<apiserver::Server> {
    let registry = build_registry(&context.options, storage.clone())?;
    let joining = JoinApi::new(context, storage, registry.clone(), keys, accepts_servers);
    let policy = Arc::new(auth::rbac::RbacAuthorizer::default());
    let node_graph = Arc::new(auth::node::NodeGraph::default());
    let authorizer = security.authorizer(Arc::new(auth::node::NodeAuthorizer::new(node_graph.clone())), policy.clone());

    let pki = &context.pki;
    let server_ca = pki.roots(pki::CaRole::Server);
    let kubelet_tls = Arc::new(pki::tls::client_config(server_ca, Some(context.certificates.kubelet_client()))?);
    let on_pod_network = !context.options.disable_agent;
    let outbound = apiserver::OutboundClient::new(registry.clone(), kubelet_tls.clone(), on_pod_network);
    let issuer = Arc::new(context.token_issuer());
    let lister = Arc::new(apiserver::reader::TokenLister(registry.clone()));
    let tokens = context.authentication.tokens(&issuer, lister, outbound.clone(), shutdown);
    let authenticator = context.authentication.authenticator(pki.client_verifier(), tokens.clone());
    let admission =
        Arc::new(apiserver::ChainHook::whole(&registry, authorizer.clone(), outbound, security.admission.clone())?);

    let config = apiserver::Config {
        registry,
        authenticator,
        authorizer,
        policy,
        node_graph,
        tokens,
        issuer,
        jwks_uri: context.options.authentication.service_account_jwks_uri.clone(),
        admission,
        auditor: security.auditor.clone(),
        tls: Arc::new(pki.server_config()?),
        kubelet_tls,
        on_pod_network,
        client_authorities: apiserver::ClientAuthorities::of(pki),
        advertise_address: if context.options.disable_apiserver {
            context.options.api_address()
        } else {
            context.advertised()
        },
        name: context.node_name.clone(),
        one_of_several: has_others,
        secure_port: context.options.api.https_listen_port,
        service_address: *context.options.network.service_addresses().primary(),
        joining: Some(Arc::new(joining)),
        snapshots: Some(Arc::new(snapshots)),
    };
    let server = apiserver::Server::new(config, shutdown.clone());
    Ok(server.fronting(context.certificates.request_header_client().clone()))
}

fn build_registry(server: &ServerOptions, storage: Storage) -> anyhow::Result<Arc<Registry>> {
    let ServerOptions { network, api, .. } = server;
    let (node_port_first, node_port_last) = network.service_node_port_range;
    let wanted = api.runtime_config.iter().filter(|(_, wanted)| *wanted).map(|(version, _)| version.clone());
    let options = registry::Options {
        storage,
        resources: apis::resources_with(&wanted.collect::<Vec<_>>()),
        services: ServiceOptions {
            ranges: network.service_cidr,
            reserved: network.dns_addresses().iter().copied().collect(),
            node_port_first,
            node_port_last,
            cluster_ports: server.tcp_ports().chain([overlay::PORT]).collect(),
        },
    };
    Registry::new(options).map_err(|error| anyhow!("{error}"))
}

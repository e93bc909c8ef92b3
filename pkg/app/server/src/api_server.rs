//! The API server and everything that it is built from.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail};
use component_base::Shutdown;
use config::ServerOptions;
use registry::{Registry, ServiceOptions};
use storage::Storage;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::admit_servers::{JoinApi, KeysApi};
use crate::authentication::AuthenticationSetup;
use crate::context::{ServerContext, token_issuer};
use crate::security::SecuritySetup;
use crate::snapshots::SnapshotApi;

pub async fn listen(options: &ServerOptions) -> anyhow::Result<TcpListener> {
    let address = SocketAddr::new(options.api_address(), options.api.https_listen_port);
    match component_base::listen(address).await {
        Ok(listener) => Ok(listener),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            bail!(agent::start_check::port_in_use("https-listen-port", address.port()))
        }
        Err(error) => {
            Err(error).with_context(|| format!("listening on {address} (--bind-address, --https-listen-port)"))
        }
    }
}

/// `accepts_servers`: this server listens on its peer port. `has_others`: the cluster has other servers.
pub fn build(
    context: &Arc<ServerContext>,
    security: &SecuritySetup,
    storage: Storage,
    snapshots: SnapshotApi,
    keys: KeysApi,
    accepts_servers: bool,
    has_others: bool,
    shutdown: &Shutdown,
) -> anyhow::Result<apiserver::Server> {
    let pki = &context.pki;
    let kubelet_tls =
        pki::tls::client_config(pki.roots(pki::CaRole::Server), Some(context.certificates.kubelet_client()));
    let credentials = ApiCredentials {
        serving: pki.serving().clone(),
        kubelet_tls: kubelet_tls?,
        clients: apiserver::ClientAuthorities::of(pki),
        service_keys: pki.service_keys(),
    };
    let options = &context.options;
    let mut config = single_server(options, &context.authentication, security, storage.clone(), credentials, shutdown)?;
    if !options.disable_apiserver {
        config.advertise_address = context.advertised.subscribe();
    }
    config.name.clone_from(&context.node_name);
    crate::expired_nodes::allow_renewals(&mut config);
    crate::kubelet_routes::connect_cluster(&config);
    config.one_of_several = has_others;
    config.joining = Some(Arc::new(JoinApi::new(context, storage, config.registry.clone(), keys, accepts_servers)));
    config.snapshots = Some(Arc::new(snapshots));
    let server = apiserver::Server::new(config, shutdown.clone());
    Ok(server.fronting(context.certificates.request_header_client().clone()))
}

/// The keys and certificates of an API server.
pub struct ApiCredentials {
    pub serving: pki::TlsIdentity,
    pub kubelet_tls: rustls::ClientConfig,
    pub clients: apiserver::ClientAuthorities,
    pub service_keys: pki::ServiceKeys,
}

/// An API server that advertises the address on which it listens, and that no machine can join.
pub fn single_server(
    options: &ServerOptions,
    authentication: &AuthenticationSetup,
    security: &SecuritySetup,
    storage: Storage,
    ApiCredentials { serving, kubelet_tls, clients, service_keys }: ApiCredentials,
    shutdown: &Shutdown,
) -> anyhow::Result<apiserver::Config> {
    let registry = build_registry(options, storage)?;
    let policy = Arc::new(auth::rbac::RbacAuthorizer::default());
    let node_graph = Arc::new(auth::node::NodeGraph::default());
    let authorizer = security.authorizer(Arc::new(auth::node::NodeAuthorizer::new(node_graph.clone())), policy.clone());
    let on_pod_network = !options.disable_agent;
    let kubelets = apiserver::KubeletDialer::new(kubelet_tls);
    let outbound = apiserver::OutboundClient::new(registry.clone(), kubelets.clone(), on_pod_network);
    let issuer = Arc::new(token_issuer(options, service_keys));
    let lister = Arc::new(apiserver::reader::TokenLister(registry.clone()));
    let tokens = authentication.tokens(&issuer, lister, outbound.clone(), shutdown);
    let authenticator = authentication.authenticator(clients.clients.clone(), tokens.clone());
    let admission =
        Arc::new(apiserver::ChainHook::whole(&registry, authorizer.clone(), outbound, security.admission.clone())?);
    Ok(apiserver::Config {
        registry,
        authenticator,
        authorizer,
        policy,
        node_graph,
        tokens,
        issuer,
        jwks_uri: options.authentication.service_account_jwks_uri.clone(),
        admission,
        auditor: security.auditor.clone(),
        tls: Arc::new(pki::tls::api_server_config(&serving)?),
        kubelets,
        on_pod_network,
        client_authorities: clients,
        advertise_address: watch::channel(options.api_address()).1,
        name: "server".to_owned(),
        one_of_several: false,
        secure_port: options.api.https_listen_port,
        service_address: *options.network.service_addresses().primary(),
        joining: None,
        snapshots: None,
        memory: Arc::new(ServerMemory),
    })
}

struct ServerMemory;

impl apiserver::ProcessMemory for ServerMemory {
    fn room(&self) -> usize {
        host::memory::room()
    }

    fn give_back(&self) {
        storage::drop_cached_forms();
        host::memory::purge();
    }
}

fn build_registry(server: &ServerOptions, storage: Storage) -> anyhow::Result<Arc<Registry>> {
    let ServerOptions { network, api, .. } = server;
    let (node_port_first, node_port_last) = network.service_node_port_range;
    let options = registry::Options {
        storage,
        resources: apis::resources_with(&config::runtime_config::served(&api.runtime_config)),
        services: ServiceOptions {
            ranges: network.service_cidr,
            reserved: network.dns_addresses().iter().copied().collect(),
            node_port_first,
            node_port_last,
            cluster_ports: server.tcp_ports().chain(agent::node::udp_ports(&server.node)).collect(),
        },
    };
    Registry::new(options).map_err(|error| anyhow!("{error}"))
}

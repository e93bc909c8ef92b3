//! Runs the API server alone, for kubectl and load tests: `cargo run -p apiserver --example standalone -- DIR PORT`.
//! Writes an administrator's kubeconfig to DIR/kubeconfig.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use apiserver::reader::TokenLister;
use apiserver::{ChainHook, Config, OutboundClient, Server};
use auth::authn::{AnonymousAuthenticator, Authenticator, BearerToken, UnionAuthenticator, X509Authenticator};
use auth::authz::{Authorizer, PrivilegedGroups};
use auth::node::{NodeAuthorizer, NodeGraph};
use auth::rbac::RbacAuthorizer;
use auth::token::{DEFAULT_ISSUER, TokenIssuer, TokenVerifier};
use component_base::Shutdown;
use component_base::clock::SystemClock;
use pki::{Kubeconfig, Pki, PkiOptions, UserAuth};
use registry::{Registry, ServiceOptions};
use tokio::net::TcpListener;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Outcome<()> {
    component_base::logging::init("info")?;
    let mut arguments = std::env::args().skip(1);
    let dir = PathBuf::from(arguments.next().ok_or("usage: standalone DIR PORT")?);
    let port: u16 = arguments.next().ok_or("usage: standalone DIR PORT")?.parse()?;
    let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let pki = Pki::load_or_create(
        &dir.join("tls"),
        &PkiOptions { hostnames: vec!["localhost".to_owned()], ips: vec![here] },
    )?;
    let storage = storage::Storage::open(storage::Config::new(dir.join("db"))).await?;
    let shutdown = Shutdown::new();
    let server = Server::new(config(&pki, storage.clone(), port)?, shutdown.clone());
    server.start().await?;
    let leaf = pki.client_leaf("admin", "admin", &["system:masters"])?;
    let kubeconfig = Kubeconfig {
        server: &format!("https://127.0.0.1:{port}"),
        ca_pem: &pki.server_ca().cert_pem(),
        cluster: "standalone",
        user: "admin",
        auth: UserAuth::Certificate(&leaf),
    };
    component_base::durable::write_private(&dir.join("kubeconfig"), kubeconfig.to_string().as_bytes())?;
    let listener = TcpListener::bind((here, port)).await?;
    tracing::info!(port, "serving");
    tokio::select! {
        served = server.serve(listener) => served?,
        _ = tokio::signal::ctrl_c() => {}
    }
    shutdown.trigger();
    storage.shutdown().await;
    Ok(())
}

fn config(pki: &Pki, storage: storage::Storage, secure_port: u16) -> Outcome<Config> {
    let services = ServiceOptions::default();
    let service_address = services.first_address();
    let registry = Registry::new(registry::Options { storage, resources: apis::resources(), services })?;
    let clock = Arc::new(SystemClock);
    let issuer = Arc::new(TokenIssuer::new(pki.service_keys(), DEFAULT_ISSUER, &[], clock.clone()));
    let verifier = TokenVerifier::new(&issuer, Arc::new(TokenLister(registry.clone())), clock);
    let tokens = Arc::new(BearerToken(vec![Arc::new(verifier)]));
    let certificates = X509Authenticator::new(pki::ClientVerifier::new(pki::tls::roots([pki.client_ca().cert()])?));
    let known = UnionAuthenticator(vec![Arc::new(certificates) as Arc<dyn Authenticator>, tokens.clone()]);
    let policy = Arc::new(RbacAuthorizer::default());
    let node_graph = Arc::new(NodeGraph::default());
    let authorizer: Arc<dyn Authorizer> = Arc::new(auth::authz::UnionAuthorizer(vec![
        Arc::new(PrivilegedGroups::default()),
        Arc::new(NodeAuthorizer::new(node_graph.clone())),
        policy.clone(),
    ]));
    let kubelet_leaf = pki.client_leaf("kubelet-client", "system:kube-apiserver", &["system:masters"])?;
    let kubelets = apiserver::KubeletDialer::new(pki.client_config(&kubelet_leaf)?);
    let outbound = OutboundClient::new(registry.clone(), kubelets.clone(), true);
    let admission = Arc::new(ChainHook::whole(&registry, authorizer.clone(), outbound, Default::default())?);
    Ok(Config {
        registry,
        authenticator: Arc::new(AnonymousAuthenticator::only_on(known, &["/livez", "/readyz", "/healthz", "/version"])),
        authorizer,
        policy,
        node_graph,
        tokens,
        issuer,
        admission,
        tls: Arc::new(pki.server_config()?),
        kubelets,
        on_pod_network: true,
        client_authorities: apiserver::ClientAuthorities::of(pki),
        auditor: None,
        jwks_uri: None,
        advertise_address: tokio::sync::watch::channel(Ipv4Addr::LOCALHOST.into()).1,
        secure_port,
        service_address,
        name: "server".to_owned(),
        one_of_several: false,
        joining: None,
        snapshots: None,
        memory: Arc::new(api_fixture::FakeMemory::default()),
    })
}

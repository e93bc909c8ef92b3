//! What the components of one server share: its options, keys and certificates.

use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use agent::node::LocalNode;
use anyhow::Context as _;
use client::{Client, Informers};
use component_base::Shutdown;
use component_base::clock::SystemClock;
use config::ServerOptions;
use families::PerFamily;
use migrations::InertAddressFlags;
use pki::renewal::{ServerCertificates, ServerNames};
use pki::{Pki, Sans};
use storage::PEER_SERVER_NAME;
use tokio::sync::watch;

use crate::addresses;
use crate::authentication::AuthenticationSetup;

pub const TOKEN_FILE: &str = "server/token";

pub struct ServerContext {
    /// Those of the start. Parts that follow the cluster's settings use [`Self::current_options`].
    pub options: Arc<ServerOptions>,
    current_options: parking_lot::Mutex<Arc<ServerOptions>>,
    /// Makes the controllers leave their Lease to another server.
    pub controllers_pause: Arc<tokio::sync::Notify>,
    /// The files in the manifests directory whose last attempt failed.
    pub failed_manifests: watch::Sender<Vec<String>>,
    pub gateway_ports: watch::Sender<Vec<gateway::PortState>>,
    /// The certificates that the Ingresses want, as this server's gateway sees them.
    pub certificate_requests: watch::Sender<Arc<acme::CertificateRequests>>,
    /// What is wrong with the certificates that this server's gateway serves.
    pub certificate_faults: watch::Sender<Vec<gateway::CertificateFault>>,
    /// The routes that this server's gateway closes so that a protection holds.
    pub closed_routes: watch::Sender<Vec<gateway::ClosedRoute>>,
    pub copies: Arc<membership::copied_server::CopyFindings>,
    /// Another cluster that wants this one's virtual addresses.
    pub conflicting_cluster: watch::Sender<Option<virtual_ip::ConflictingCluster>>,
    pub node_name: String,
    /// The addresses of the node at the start.
    pub first_ips: PerFamily<IpAddr>,
    /// The addresses of the node, and the one at which other machines reach its API. They follow the machine.
    pub node_ips: watch::Sender<PerFamily<IpAddr>>,
    pub advertised: watch::Sender<IpAddr>,
    pub inert_flags: InertAddressFlags,
    pub pki: Pki,
    pub certificates: ServerCertificates,
    pub authentication: AuthenticationSetup,
    /// The token with which other servers join.
    pub token: pki::JoinToken,
    /// Whether the token was given on the command line.
    pub explicit_token: bool,
}

impl ServerContext {
    /// Creates the server's directory with its keys and certificates. Call this when all flags are checked.
    pub fn prepare(
        options: ServerOptions,
        authentication: AuthenticationSetup,
        node: &LocalNode,
    ) -> anyhow::Result<Self> {
        let data_dir = &options.common.data_dir;
        std::fs::create_dir_all(data_dir.join("server"))
            .with_context(|| format!("cannot create --data-dir {}", data_dir.display()))?;
        std::fs::set_permissions(data_dir, std::fs::Permissions::from_mode(0o700))
            .with_context(|| format!("--data-dir {}", data_dir.display()))?;
        let inert_flags = InertAddressFlags::read(data_dir)?;
        let names = server_names(&options, node);
        let api_server = names.api_server.clone();
        let key_file = options.encryption.secrets_encryption_key_file.as_deref();
        let pki = Pki::load_with_key_file(&data_dir.join("server/tls"), &api_server, key_file)?;
        if options.member.server.is_none() && !data_dir.join("server/db/FORMAT").exists() {
            encrypt_new_cluster(&pki)?;
        }
        let certificates = ServerCertificates::load_or_issue(&pki, names)?;
        let given = options.member.token.read()?.filter(|_| options.member.server.is_none());
        // A given token replaces an existing file only after the cluster has confirmed it.
        let file = data_dir.join(TOKEN_FILE);
        let first = given.as_deref().filter(|_| !file.exists());
        let mut token = pki::join_token(&file, "server", &pki.server_ca().cert_pem(), first)?;
        if let Some(given) = &given {
            token.secret = pki::JoinToken::parse(given)?.secret;
        }
        Ok(Self {
            node_name: node.name.clone(),
            first_ips: node.ips,
            node_ips: watch::Sender::new(node.ips),
            advertised: watch::Sender::new(addresses::of_api(&options, &inert_flags, *node.ips.primary())),
            inert_flags,
            pki,
            certificates,
            authentication,
            token,
            explicit_token: given.is_some(),
            current_options: Arc::new(options.clone()).into(),
            controllers_pause: Arc::default(),
            copies: Arc::default(),
            conflicting_cluster: watch::Sender::default(),
            failed_manifests: watch::Sender::default(),
            gateway_ports: watch::Sender::default(),
            certificate_requests: watch::Sender::default(),
            certificate_faults: watch::Sender::default(),
            closed_routes: watch::Sender::default(),
            options: Arc::new(options),
        })
    }

    pub fn current_options(&self) -> Arc<ServerOptions> {
        self.current_options.lock().clone()
    }

    pub fn set_current_options(&self, options: ServerOptions) {
        *self.current_options.lock() = Arc::new(options);
    }

    /// Issues certificates for the current options and the addresses of `node`.
    pub fn rename_certificates(&self, node: &LocalNode) -> Result<(), pki::Error> {
        let mut names = server_names(&self.current_options(), node);
        // Clients that know the first address find it at once when it returns.
        names.api_server.ips.extend(self.first_ips.iter().filter(|first| !node.ips.iter().any(|own| own == *first)));
        self.certificates.rename(names)
    }

    /// Writes the token to its file if that has another one.
    pub fn save_token(&self) -> anyhow::Result<()> {
        let file = self.options.common.data_dir.join(TOKEN_FILE);
        pki::join_token(&file, "server", &self.pki.server_ca().cert_pem(), Some(&self.token.secret))?;
        Ok(())
    }

    /// Informers for a component that has to work after a start without a quorum. The store cannot help then: it does
    /// not know which entries after its last checkpoint are committed.
    pub fn saved_informers(&self, component: &str, client: Client, shutdown: &Shutdown) -> Informers {
        Informers::new(client, shutdown.clone())
            .saved_in(self.last_known(component))
            .encrypted_with(self.pki.secret_keys())
    }

    /// The directory of those objects.
    pub fn last_known(&self, component: &str) -> std::path::PathBuf {
        self.options.common.data_dir.join("server/last-known").join(component)
    }
}

/// Signs tokens of ServiceAccounts.
pub fn token_issuer(options: &ServerOptions, keys: pki::ServiceKeys) -> auth::token::TokenIssuer {
    let issuers = account_issuers(options);
    let given = &options.authentication.api_audiences;
    let audiences: Vec<&str> = if given.is_empty() { &issuers } else { given }.iter().map(String::as_str).collect();
    auth::token::TokenIssuer::new(keys, &issuers[0], &audiences, Arc::new(SystemClock)).also_known_as(&issuers[1..])
}

pub fn server_names(options: &ServerOptions, node: &LocalNode) -> ServerNames {
    let kubelet = Sans {
        hostnames: vec![node.name.clone(), "localhost".into()],
        ips: node.ips.iter().copied().chain([IpAddr::from([127, 0, 0, 1])]).collect(),
    };
    let api_server = api_server_names(options, node);
    ServerNames { api_server, peer: PEER_SERVER_NAME, node: node.name.clone(), kubelet }
}

/// The issuers, and default audiences, of ServiceAccount tokens. The first one signs. The default is always among them,
/// so that running pods keep their access when another is set.
pub fn account_issuers(options: &ServerOptions) -> Vec<String> {
    let default = format!("https://kubernetes.default.svc.{}", options.network.cluster_domain);
    let mut issuers = options.authentication.service_account_issuer.clone();
    if !issuers.contains(&default) {
        issuers.push(default);
    }
    issuers
}

/// Gives a new cluster its key for Secrets, before the store has any.
fn encrypt_new_cluster(pki: &Pki) -> Result<(), pki::Error> {
    if pki.keys().secrets_key().is_some() {
        return Ok(());
    }
    let own = pki.newest_own_key()?;
    pki.install(
        &pki.keys().after(|keys| keys.prepare_secrets_key(own.as_ref()).and_then(|()| keys.switch_secrets_key()))?,
    )
}

/// The names and addresses at which clients may reach the API server.
pub fn api_server_names(options: &ServerOptions, node: &LocalNode) -> pki::PkiOptions {
    let domain = &options.network.cluster_domain;
    let mut hostnames: Vec<String> =
        ["localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc"].map(str::to_owned).to_vec();
    hostnames.push(format!("kubernetes.default.svc.{domain}"));
    hostnames.push(node.name.clone());
    let mut ips = vec![IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(std::net::Ipv6Addr::LOCALHOST)];
    ips.extend(node.ips.iter().copied());
    ips.extend(options.network.service_addresses().iter());
    ips.extend(options.api.advertise_address);
    ips.extend(options.virtual_addresses.vip);
    ips.extend(&options.node.node_external_ip);
    for name in options.api.tls_san.iter().chain(&options.node.node_external_dns) {
        match name.parse() {
            Ok(ip) => ips.push(ip),
            Err(_) => hostnames.push(name.clone()),
        }
    }
    pki::PkiOptions { hostnames, ips }
}

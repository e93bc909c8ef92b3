//! The components and settings that a server is built from.

use std::net::IpAddr;
use std::sync::Arc;

use auth::authn::Authenticator;
use auth::authz::Authorizer;
use registry::{AdmissionHook, Registry};
use tokio::sync::watch;

use super::joining::ClusterAdminApi;
use super::snapshots::SnapshotService;
use crate::memory::ProcessMemory;
use crate::outbound::KubeletDialer;

pub struct Config {
    pub registry: Arc<Registry>,
    pub authenticator: Arc<dyn Authenticator>,
    pub authorizer: Arc<dyn Authorizer>,
    /// RBAC rules, for reviews and the escalation check. `state::feeds` keeps them up to date.
    pub policy: Arc<auth::rbac::RbacAuthorizer>,
    /// The objects that each node may read. `state::feeds` keeps them up to date.
    pub node_graph: Arc<auth::node::NodeGraph>,
    /// Authenticates bearer tokens, also for TokenReview.
    pub tokens: Arc<auth::authn::BearerToken>,
    /// Signs ServiceAccount tokens.
    pub issuer: Arc<auth::token::TokenIssuer>,
    /// The address of its public keys in the discovery document; by default that of this server.
    pub jwks_uri: Option<String>,
    /// See [`crate::ChainHook`].
    pub admission: Arc<dyn AdmissionHook>,
    /// `None` without an audit log.
    pub auditor: Option<Arc<audit::Auditor>>,
    pub tls: Arc<rustls::ServerConfig>,
    pub kubelets: Arc<KubeletDialer>,
    /// Whether this machine can reach pod addresses. A server without a node cannot, and connects through the pods'
    /// nodes.
    pub on_pod_network: bool,
    /// The CAs for client certificates, published for servers that must trust the same ones.
    pub client_authorities: ClientAuthorities,
    /// The address where other machines reach this server: an endpoint of the `kubernetes` Service. It can
    /// change, but not to or from loopback.
    pub advertise_address: watch::Receiver<IpAddr>,
    /// Unique among the servers of the cluster.
    pub name: String,
    /// The store has other members.
    pub one_of_several: bool,
    pub secure_port: u16,
    /// The address of the `kubernetes` Service.
    pub service_address: IpAddr,
    /// Handles requests of joining machines; `None` if none can join.
    pub joining: Option<Arc<dyn ClusterAdminApi>>,
    /// Manages snapshots; `None` if there are none.
    pub snapshots: Option<Arc<dyn SnapshotService>>,
    pub memory: Arc<dyn ProcessMemory>,
}

impl Config {
    pub(crate) fn advertised(&self) -> IpAddr {
        *self.advertise_address.borrow()
    }
}

/// The CAs that sign client certificates. Extension API servers read them from the ConfigMap
/// `kube-system/extension-apiserver-authentication`.
#[derive(Clone, Debug)]
pub struct ClientAuthorities {
    pub clients: pki::ClientVerifier,
    /// They sign the certificates of proxies that pass on users in headers.
    pub request_header: pki::Roots,
}

impl ClientAuthorities {
    pub fn of(pki: &pki::Pki) -> Self {
        Self { clients: pki.client_verifier(), request_header: pki.roots(pki::CaRole::RequestHeader) }
    }
}

/// A part of the server that has a port of its own for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsComponent {
    Scheduler,
    ControllerManager,
}

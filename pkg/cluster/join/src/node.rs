//! An agent joins a cluster as a node.
//!
//! An agent that has joined starts without a server, too. It does not start if the servers answer and have locked it out,
//! or if their release is too old.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use client::{Informers, ServerBalancer};
use component_base::Shutdown;
use component_base::task::supervise;
use futures::future::BoxFuture;
use ipnet::IpNet;
use pki::{ClientVerifier, JoinToken, Leaf, TlsIdentity};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

pub use crate::admission::ReadToken;
use crate::admission::{CredentialVerdict, NodeAdmission, checked};
use crate::cluster_client::ClusterClient;
use crate::cluster_client::parse;
use crate::cluster_directory::ClusterDirectory;
use crate::credentials::{NodeCredentials, ServerTime};
use crate::error::{Error, LockoutReason, TokenProblem};
use crate::new_keys::NewKeys;
use crate::node_certificate::NodeCertificate;
use crate::protocol::{ClusterInfo, ClusterInfoResponse};
use crate::serving_certificate;

/// How long a start waits for servers if it can do without them.
const SERVERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether an agent with this data directory has joined a cluster.
pub fn has_joined(data_dir: &Path) -> bool {
    ClusterDirectory::of(data_dir).has_joined()
}

/// The settings of the cluster that the agent has joined.
pub fn saved_info(data_dir: &Path) -> Result<Option<ClusterInfo>, Error> {
    Ok(ClusterDirectory::of(data_dir).load()?.map(|(_, info)| info))
}

/// A client with the node's saved certificate, for another process than the agent's. `server` is a URL.
pub fn saved_client(data_dir: &Path, server: &str, node_name: &str) -> Result<client::Client, Error> {
    let directory = ClusterDirectory::of(data_dir);
    let (ca_pem, info) = directory.load()?.ok_or(Error::TokenNeeded)?;
    let leaf = directory.client_certificate(node_name).load()?.ok_or(Error::TokenNeeded)?;

    let cluster = ClusterClient::known(server, Some(directory.servers()), ca_pem)?;
    cluster.follow(&info)?;
    Ok(cluster.connect(Some(&TlsIdentity::new(&leaf)?))?.client("coracle"))
}

/// What an agent was started with.
pub struct AgentConfig<'a> {
    pub data_dir: &'a Path,
    /// URL of a server.
    pub server: &'a str,
    /// Only needed while the node has no valid certificate.
    pub read_token: ReadToken,
    pub node_name: &'a str,
    /// Its own `--flannel-backend`, if it has one.
    pub flannel_backend: Option<&'a str>,
}

impl AgentConfig<'_> {
    fn admission(&self, cluster: ClusterClient, directory: &ClusterDirectory) -> NodeAdmission {
        let certificate = directory.client_certificate(self.node_name);
        NodeAdmission { cluster, directory: directory.clone(), certificate, read_token: self.read_token.clone() }
    }
}

/// A node that has joined a cluster, now or earlier.
pub struct JoinedNode {
    pub info: ClusterInfo,
    credentials: Arc<NodeCredentials>,
}

impl JoinedNode {
    /// Joins the cluster, or resumes with what an earlier start saved. A failed join leaves nothing behind.
    pub fn join<'a>(agent: &'a AgentConfig<'a>) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let directory = ClusterDirectory::create(agent.data_dir)?;
            let Some((ca_pem, saved)) = directory.load()? else {
                return Self::join_first(agent, &directory).await.inspect_err(|_| directory.remove());
            };
            let cluster = ClusterClient::known(agent.server, Some(directory.servers()), ca_pem)?;
            cluster.follow(&saved)?;
            let joined = Self::resume(agent, agent.admission(cluster, &directory), saved).await?;
            joined.info.check_backend(agent.flannel_backend)?;
            Ok(joined)
        })
    }

    async fn join_first(agent: &AgentConfig<'_>, directory: &ClusterDirectory) -> Result<Self, Error> {
        let token = (agent.read_token)().ok_or(Error::TokenNeeded)?;
        let cluster = ClusterClient::find(agent.server, &token, Some(directory.servers())).await?;
        let response = checked(cluster.cluster_info().await?)?;
        response.cluster.check_backend(agent.flannel_backend)?;
        // Before the request: the key of an interrupted join must stay, because the cluster may know it already.
        directory.save_authority(cluster.ca_pem())?;
        directory.save(&response)?;
        cluster.follow(&response.cluster)?;
        let admission = agent.admission(cluster, directory);
        let leaf = admission.request_certificate(&admission.cluster).await?;
        Self::new(admission, response.cluster, &leaf, true)
    }

    async fn resume(agent: &AgentConfig<'_>, admission: NodeAdmission, saved: ClusterInfo) -> Result<Self, Error> {
        let token = (agent.read_token)().as_deref().map(parse).transpose()?;
        let Some(leaf) = admission.certificate.load()? else {
            // The first join was interrupted, or the node has another name now.
            let token = token.ok_or(Error::TokenNeeded)?;
            let fits = admission.directory.history()?.fits(&token);
            if !fits && !admission.cluster.current_authority().await.is_ok_and(|pem| token.trusts(&pem)) {
                return Err(Error::Token(TokenProblem::NotThisMachine));
            }
            let (info, leaf) = admission.join(&admission.cluster.using(token)).await?;
            return Self::new(admission, info, &leaf, true);
        };
        let problem = match timeout(SERVERS_TIMEOUT, admission.ask(&TlsIdentity::new(&leaf)?)).await {
            Ok(Ok(CredentialVerdict::Accepted(response))) => match checked(*response) {
                Ok(response) => return Self::accepted(agent, admission, response, token, &leaf).await,
                Err(error) => error.to_string(),
            },
            Ok(Ok(CredentialVerdict::Refused(cause))) => match admission.rejoin(cause).await {
                Ok((info, leaf)) => {
                    tracing::info!(%cause, "joined again with the token");
                    return Self::new(admission, info, &leaf, true);
                }
                // It ends by itself when the servers' clock is corrected.
                Err(error) if cause == LockoutReason::Refused => error.to_string(),
                Err(error) => return Err(error),
            },
            Ok(Err(error)) if error.is_too_old() => return Err(error),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no server answers".to_owned(),
        };
        tracing::warn!(error = problem, "starting with the saved cluster info");
        Self::new(admission, saved, &leaf, false)
    }

    async fn accepted(
        agent: &AgentConfig<'_>,
        admission: NodeAdmission,
        response: ClusterInfoResponse,
        token: Option<JoinToken>,
        leaf: &Leaf,
    ) -> Result<Self, Error> {
        admission.cluster.follow(&response.cluster)?;
        // A full disk must not keep the node from starting.
        match (admission.directory.save(&response), token) {
            (Err(error), _) => tracing::warn!(error = error.to_string(), "cannot save the cluster info"),
            (Ok(()), Some(token)) => check_token(agent.server, &admission, &token).await?,
            (Ok(()), None) => {}
        }
        Self::new(admission, response.cluster, leaf, true)
    }

    fn new(admission: NodeAdmission, info: ClusterInfo, leaf: &Leaf, is_accepted: bool) -> Result<Self, Error> {
        if is_accepted {
            admission.note_held_token();
        }

        let credentials = NodeCredentials {
            admission,
            own: TlsIdentity::new(leaf)?,
            clients: pki::Roots::new(pki::tls::certs_from_pem(info.client_ca.as_bytes())?)?,
            accepted: watch::Sender::new(is_accepted.then(|| ServerTime::of(&info))),
            routed_networks: watch::Sender::default(),
            refresh: Arc::default(),
            updating: tokio::sync::Mutex::default(),
        };
        credentials.trust(&info)?;
        Ok(Self { info, credentials: Arc::new(credentials) })
    }

    /// Whether a server has accepted the node's certificate since the start.
    pub fn is_accepted(&self) -> bool {
        self.credentials.accepted.borrow().is_some()
    }

    /// Connects to the servers as this node. All of its components share these connections. Until shutdown, its
    /// certificate is renewed and the list of servers updated.
    pub fn connect(&self, shutdown: &Shutdown) -> Result<ServerBalancer, Error> {
        let cluster = &self.credentials.admission.cluster;
        let servers = cluster.connect(Some(&self.credentials.own))?;
        if self.is_accepted() {
            self.credentials.log_joined();
        }
        NodeCertificate::register_metrics();
        let credentials = self.credentials.clone();
        let client = servers.client("kubelet");
        supervise("client certificate", shutdown, move || credentials.clone().keep_valid(client.clone()));
        let list = cluster.servers().clone();
        let informers = Informers::new(servers.client("coracle"), shutdown.clone());
        supervise("servers", shutdown, move || client::balanced::follow(list.clone(), informers.clone()));
        Ok(servers)
    }

    /// The servers that this node tries.
    pub fn servers(&self) -> client::ServerList {
        self.credentials.admission.cluster.servers().clone()
    }

    /// The cluster's setting `routed-networks`. It is marked as changed whenever the node has read the cluster info.
    pub fn routed_networks(&self) -> watch::Receiver<Vec<IpNet>> {
        self.credentials.routed_networks.subscribe()
    }

    /// A notification makes the connected node read and save the cluster info again. It retries until a server answers.
    pub fn refresh(&self) -> Arc<Notify> {
        self.credentials.refresh.clone()
    }

    /// The CAs of other kubelets, and the identity that this node shows them. Both stay up to date.
    pub fn peer_tls(&self) -> (pki::Roots, TlsIdentity) {
        (self.credentials.admission.cluster.roots(), self.credentials.own.clone())
    }

    /// The files of the node's client certificate and of its key.
    pub fn certificate_files(&self) -> (PathBuf, PathBuf) {
        self.credentials.admission.certificate.files()
    }

    /// The identity that the kubelet presents at `ips`, and the verifier of its clients. Both are kept up to date until
    /// shutdown, with requests through `servers`.
    pub fn kubelet_tls(
        &self,
        ips: Vec<IpAddr>,
        servers: &ServerBalancer,
        shutdown: &Shutdown,
    ) -> Result<(TlsIdentity, ClientVerifier), Error> {
        let credentials = self.credentials.clone();
        let client = servers.client("kubelet");
        let certificate =
            credentials.admission.directory.serving_certificate(&credentials.admission.certificate.node, ips);
        let serving = serving_certificate::keep(certificate.clone(), &credentials, client.clone(), shutdown)?;
        let new_keys = NewKeys { client, credentials, serving: (certificate, serving.clone()) };
        let stop = shutdown.clone();
        supervise("keys of the cluster", shutdown, move || new_keys.clone().follow(stop.clone()));
        Ok((serving, ClientVerifier::new(self.credentials.clients.clone())))
    }
}

/// Fails if `--server` and the token are for another cluster than the one that has accepted this node.
async fn check_token(server: &str, admission: &NodeAdmission, token: &JoinToken) -> Result<(), Error> {
    if admission.directory.history()?.fits(token) {
        return Ok(());
    }
    if let Ok(Ok(_)) = timeout(SERVERS_TIMEOUT, ClusterClient::find(server, &token.to_string(), None)).await {
        return Err(Error::Token(TokenProblem::NotThisMachine));
    }
    tracing::warn!(
        "--token is for another cluster, or for CAs that were replaced; this node could not join again with it"
    );
    Ok(())
}

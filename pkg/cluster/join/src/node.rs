//! An agent joins a cluster as a node.
//!
//! What the servers say about the cluster is kept on disk, so that the node and its pods can start without a server.

use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{Balanced, Informers};
use component_base::Shutdown;
use component_base::clock::{Clock as _, SystemClock};
use component_base::task::supervise;
use pki::{ClientVerifier, Identity, Leaf, Sans, SignerName};

use crate::cluster_client::ClusterClient;
use crate::error::{Error, TokenProblem};
use crate::new_keys::NewKeys;
use crate::node_certificate::NodeCertificate;
use crate::protocol::ClusterInfo;
use crate::serving_certificate;

/// How long a start waits for servers if it can do without them.
const SERVERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Where an agent keeps what it knows about its cluster.
struct ClusterFolder(PathBuf);

impl ClusterFolder {
    fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("agent/cluster"))
    }

    fn create(data_dir: &Path) -> Result<Self, Error> {
        let folder = Self::of(data_dir);
        std::fs::create_dir_all(&folder.0).map_err(|cause| Error::DataDir { path: data_dir.to_owned(), cause })?;
        for dir in [data_dir, folder.0.as_path()] {
            std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))
                .map_err(|cause| Error::file(dir, cause))?;
        }
        Ok(folder)
    }

    fn authority(&self) -> PathBuf {
        self.0.join("server-ca.crt")
    }

    fn info(&self) -> PathBuf {
        self.0.join("cluster.json")
    }

    fn servers(&self) -> PathBuf {
        self.0.join("servers.json")
    }

    /// The certificate by which the servers know this node.
    fn client_certificate(&self, node: &str) -> NodeCertificate {
        NodeCertificate {
            dir: self.0.clone(),
            file: "client-kubelet",
            signer: SignerName::KubeApiserverClientKubelet,
            node: node.to_owned(),
            sans: Sans::default(),
        }
    }

    /// The authority's certificate and the cluster info of the last start; both or nothing.
    fn load(&self) -> Option<(String, ClusterInfo)> {
        let ca_pem = std::fs::read_to_string(self.authority()).ok()?;
        let info = serde_json::from_slice(&std::fs::read(self.info()).ok()?).ok()?;
        Some((ca_pem, info))
    }

    fn save(&self, info: &ClusterInfo) -> Result<(), Error> {
        pki::write_private(&self.info(), &serde_json::to_vec(info)?)?;
        Ok(())
    }
}

/// Whether an agent with this data folder has joined a cluster.
pub fn has_joined(data_dir: &Path) -> bool {
    ClusterFolder::of(data_dir).load().is_some()
}

/// What an agent was started with.
pub struct Agent<'a> {
    pub data_dir: &'a Path,
    /// URL of a server.
    pub server: &'a str,
    /// Only needed while the node has no valid certificate.
    pub token: Option<&'a str>,
    pub node_name: &'a str,
    /// Its own `--flannel-backend`, if it has one.
    pub flannel_backend: Option<&'a str>,
}

/// A node that its cluster knows.
pub struct JoinedNode {
    pub info: ClusterInfo,
    cluster: ClusterClient,
    folder: ClusterFolder,
    node_name: String,
    certificate: NodeCertificate,
    leaf: Leaf,
    /// Presents that certificate, and later ones.
    own: Identity,
}

impl JoinedNode {
    /// Joins the cluster, or resumes with what an earlier start saved. A failed join leaves nothing behind.
    pub async fn join(agent: &Agent<'_>) -> Result<Self, Error> {
        let folder = ClusterFolder::create(agent.data_dir)?;
        let is_new = folder.load().is_none();
        let joined = async {
            let certificate = folder.client_certificate(agent.node_name);
            let mut leaf = certificate.load()?;
            let (cluster, info) = find_cluster(agent, &folder, &mut leaf).await?;
            info.check_backend(agent.flannel_backend)?;
            let leaf = match leaf {
                Some(leaf) => leaf,
                None => request_with_token(&cluster, &certificate).await?,
            };
            Ok((cluster, info, certificate, leaf))
        };
        let joined = joined.await.inspect_err(|_: &Error| {
            if is_new && let Err(error) = std::fs::remove_dir_all(&folder.0) {
                tracing::warn!(%error, folder = %folder.0.display(), "cannot remove the files of the failed join");
            }
        });
        let (cluster, info, certificate, leaf) = joined?;
        Ok(Self {
            own: Identity::new(&leaf)?,
            info,
            cluster,
            folder,
            node_name: agent.node_name.to_owned(),
            certificate,
            leaf,
        })
    }

    /// Connects to the servers as this node. All of its components share these connections. Until shutdown, its
    /// certificate is renewed and the list of servers updated.
    pub fn connect(&self, shutdown: &Shutdown) -> Result<Balanced, Error> {
        let own = self.own.clone();
        let servers = self.cluster.connect(Some(&own))?;
        self.keep_client_certificate(own, &servers, shutdown);
        let (list, informers) =
            (self.cluster.servers().clone(), Informers::new(servers.client("coracle"), shutdown.clone()));
        supervise("servers", shutdown, move || client::balanced::follow(list.clone(), informers.clone()));
        tracing::info!(node = self.node_name, servers = ?self.cluster.servers().all(), "joined the cluster");
        Ok(servers)
    }

    /// The authorities of other kubelets, and the identity that this node shows them. Both stay up to date.
    pub fn peer_tls(&self) -> (pki::Roots, Identity) {
        (self.cluster.roots(), self.own.clone())
    }

    fn keep_client_certificate(&self, own: Identity, servers: &Balanced, shutdown: &Shutdown) {
        let (certificate, leaf, client) = (self.certificate.clone(), self.leaf.clone(), servers.client("kubelet"));
        let (servers, stop) = (self.cluster.servers().clone(), shutdown.clone());
        supervise("client certificate", shutdown, move || {
            let (own, servers) = (own.clone(), servers.clone());
            let renewed = move |leaf: &Leaf| {
                own.replace(leaf)?;
                // Open connections keep the old certificate until they close.
                servers.reconnect();
                Ok(())
            };
            certificate.clone().renew(client.clone(), leaf.clone(), renewed, stop.clone())
        });
    }

    /// The identity that the kubelet presents at `ips`, and the verifier of its clients. Both are kept up to date until
    /// shutdown, with requests through `servers`.
    pub fn kubelet_tls(
        &self,
        ips: Vec<IpAddr>,
        servers: &Balanced,
        shutdown: &Shutdown,
    ) -> Result<(Identity, ClientVerifier), Error> {
        let certificate = NodeCertificate {
            dir: self.folder.0.clone(),
            file: "serving-kubelet",
            signer: SignerName::KubeletServing,
            node: self.node_name.clone(),
            sans: Sans { hostnames: vec![self.node_name.clone()], ips },
        };
        let serving = serving_certificate::keep(certificate.clone(), servers.client("kubelet"), shutdown)?;
        let clients = pki::Roots::new(pki::tls::certs_from_pem(self.info.client_ca.as_bytes())?)?;
        let new_keys = NewKeys {
            client: servers.client("kubelet"),
            cluster: self.cluster.clone(),
            info_file: self.folder.info(),
            clients: clients.clone(),
            own: (self.certificate.clone(), self.own.clone()),
            serving: (certificate, serving.clone()),
        };
        new_keys.trust(&self.info)?;
        let stop = shutdown.clone();
        supervise("keys of the cluster", shutdown, move || new_keys.clone().follow(stop.clone()));
        Ok((serving, ClientVerifier::new(clients)))
    }
}

/// Finds the cluster and reads its info. If no server answers, the info of an earlier start is used. A `leaf`
/// that the cluster refuses is dropped, if a token can get another.
async fn find_cluster(
    agent: &Agent<'_>,
    folder: &ClusterFolder,
    leaf: &mut Option<Leaf>,
) -> Result<(ClusterClient, ClusterInfo), Error> {
    let Some((ca_pem, saved)) = folder.load() else {
        let cluster =
            ClusterClient::find(agent.server, agent.token.ok_or(Error::TokenNeeded)?, Some(folder.servers())).await?;
        let info = cluster_info(&cluster, None).await?;
        pki::write_private(&folder.authority(), cluster.ca_pem().as_bytes())?;
        folder.save(&info)?;
        cluster.follow(&info)?;
        return Ok((cluster, info));
    };
    let cluster = ClusterClient::known(agent.server, agent.token, folder.servers(), ca_pem)?;
    cluster.follow(&saved)?;
    cluster.check_token().await?;
    let asking = async {
        match cluster_info(&cluster, leaf.as_ref()).await {
            // The authorities were replaced while this node was away.
            Err(Error::Token(TokenProblem::Unknown(_))) if leaf.is_some() && agent.token.is_some() => {
                cluster_info(&cluster, None).await.inspect(|_| *leaf = None)
            }
            answer => answer,
        }
    };
    match tokio::time::timeout(SERVERS_TIMEOUT, asking).await {
        Ok(Ok(info)) => {
            cluster.follow(&info)?;
            // A full disk must not keep the node from starting.
            if let Err(error) = folder.save(&info) {
                tracing::warn!(error = error.to_string(), "cannot save the cluster info");
            }
            return Ok((cluster, info));
        }
        Ok(Err(error)) => tracing::warn!(error = error.to_string(), "starting with the saved cluster info"),
        Err(_) => tracing::warn!("no server answers; starting with the saved cluster info"),
    }
    Ok((cluster, saved))
}

async fn cluster_info(cluster: &ClusterClient, leaf: Option<&Leaf>) -> Result<ClusterInfo, Error> {
    let info: ClusterInfo = cluster.cluster_info_as(leaf).await?;
    let now = SystemClock.wall().as_secs();
    info.check_agent(component_base::version::KUBERNETES, now)?;
    Ok(info)
}

async fn request_with_token(cluster: &ClusterClient, certificate: &NodeCertificate) -> Result<Leaf, Error> {
    let requested = certificate.request(&cluster.with_token()?).await;
    requested.map_err(|error| match error {
        Error::Api(cause) => cluster.explain(&cause),
        other => Error::Node { node: certificate.node.clone(), cause: Box::new(other) },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_cluster_info_is_loaded_with_its_authority() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let data_dir = dir.path().join("data");
        let folder = ClusterFolder::create(&data_dir).expect("created");
        let info = ClusterInfo {
            server_ca: String::new(),
            admin_epoch: String::new(),
            ranges: crate::protocol::ClusterRanges {
                cluster_cidr: "10.42.0.0/16".parse().expect("a range"),
                service_cidr: "10.43.0.0/16".parse().expect("a range"),
                cluster_dns: "10.43.0.10".parse().expect("an address"),
            },
            secondary: None,
            cluster_domain: "cluster.local".to_owned(),
            flannel_backend: "vxlan".to_owned(),
            disabled: Vec::new(),
            embedded_registry: false,
            client_ca: "pem".to_owned(),
            version: component_base::version::KUBERNETES.to_owned(),
            time: 0,
        };
        folder.save(&info).expect("saved");
        assert!(!has_joined(&data_dir), "both or nothing");
        pki::write_private(&folder.authority(), b"ca").expect("written");
        assert_eq!(folder.load().expect("both").1.cluster_domain, "cluster.local");
    }
}

//! What an agent keeps on disk about its cluster, so that the node and its pods can start without a server.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use component_base::durable;
use pki::{JoinToken, Sans, SignerName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::node_certificate::{NodeCertificate, read};
use crate::protocol::{ClusterInfo, ClusterInfoResponse, ClusterTimeline};

const HISTORY: &str = "history.json";
const HELD_TOKENS_MAX: usize = 32;

#[derive(Clone)]
pub(crate) struct ClusterDirectory(PathBuf);

impl ClusterDirectory {
    pub fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("agent/cluster"))
    }

    pub fn create(data_dir: &Path) -> Result<Self, Error> {
        let directory = Self::of(data_dir);
        std::fs::create_dir_all(&directory.0).map_err(|cause| Error::DataDir { path: data_dir.to_owned(), cause })?;
        for dir in [data_dir, directory.0.as_path()] {
            std::fs::set_permissions(dir, std::fs::Permissions::from_mode(0o700))
                .map_err(|cause| Error::file(dir, cause))?;
        }
        Ok(directory)
    }

    fn authority(&self) -> PathBuf {
        self.0.join("server-ca.crt")
    }

    fn info(&self) -> PathBuf {
        self.0.join("cluster.json")
    }

    pub fn servers(&self) -> PathBuf {
        self.0.join("servers.json")
    }

    /// The certificate by which the servers know this node.
    pub fn client_certificate(&self, node: &str) -> NodeCertificate {
        NodeCertificate {
            dir: self.0.clone(),
            file: "client-kubelet",
            signer: SignerName::KubeApiserverClientKubelet,
            node: node.to_owned(),
            sans: Sans::default(),
        }
    }

    /// Whether [`Self::load`] has its files, whatever is in them.
    pub fn has_joined(&self) -> bool {
        self.authority().exists() && self.info().exists()
    }

    /// The CA's certificate and the cluster info of the last start; both or nothing. A file that cannot be read is an
    /// error, because a first join that fails would remove the node's keys.
    pub fn load(&self) -> Result<Option<(String, ClusterInfo)>, Error> {
        let ca_pem = read(&self.authority())?.map(String::from_utf8_lossy_owned);
        Ok(ca_pem.zip(read_json(&self.info())?))
    }

    pub fn save_authority(&self, ca_pem: &str) -> Result<(), Error> {
        Ok(durable::write_private(&self.authority(), ca_pem.as_bytes())?)
    }

    /// Saves what a trusted server has said. Writes only what has changed.
    pub fn save(&self, response: &ClusterInfoResponse) -> Result<(), Error> {
        let mut history = self.history()?;
        history.add(response);
        for (path, bytes) in [
            (self.0.join(HISTORY), serde_json::to_vec(&history)?),
            (self.info(), serde_json::to_vec(&ClusterInfo { time: 0, ..response.cluster.clone() })?),
        ] {
            if std::fs::read(&path).ok().as_ref() != Some(&bytes) {
                durable::write_private(&path, &bytes)?;
            }
        }
        Ok(())
    }

    /// Notes a token that the agent has while the servers accept it.
    pub fn note_held(&self, token: &JoinToken) -> Result<(), Error> {
        let mut history = self.history()?;
        if token.ca_hash.is_none() || !history.fits(token) || history.has_held(token) {
            return Ok(());
        }

        history.held_tokens.insert(0, hash_of(token));
        history.held_tokens.truncate(HELD_TOKENS_MAX);
        Ok(durable::write_private(&self.0.join(HISTORY), &serde_json::to_vec(&history)?)?)
    }

    /// The file may be missing, so the saved CAs count too. One that cannot be read must not make a held token look new.
    pub fn history(&self) -> Result<ClusterHistory, Error> {
        let mut history: ClusterHistory = read_json(&self.0.join(HISTORY))?.unwrap_or_default();
        if let Some((ca_pem, info)) = self.load()? {
            history.authorities.insert(pki::fingerprint(ca_pem.as_bytes()));
            history.add_authorities(&info.server_ca);
        }
        Ok(history)
    }

    /// The certificate that the kubelet presents at `ips`.
    pub fn serving_certificate(&self, node: &str, ips: Vec<IpAddr>) -> NodeCertificate {
        NodeCertificate {
            file: "serving-kubelet",
            signer: SignerName::KubeletServing,
            sans: Sans { hostnames: vec![node.to_owned()], ips },
            ..self.client_certificate(node)
        }
    }

    /// Makes the next start a first join, and returns the new place of the old keys.
    pub fn set_aside(&self, now: u64) -> Result<PathBuf, Error> {
        let aside = self.0.with_file_name(format!("cluster-old-{now}"));
        durable::rename(&self.0, &aside).map_err(|cause| Error::file(&self.0, cause))?;
        Ok(aside)
    }

    pub fn remove(&self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            tracing::warn!(%error, directory = %self.0.display(), "cannot remove the files of the failed join");
        }
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    let parsed = read(path)?.map(|bytes| apimachinery::json::from_slice(&bytes)).transpose();
    parsed.map_err(|cause| Error::Damaged { path: path.to_owned(), cause })
}

/// Tells this node's cluster from others, also after its CAs were replaced or it was restored.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterHistory {
    /// The hashes of all CAs that the servers have had, as in tokens. They are not trusted for that.
    authorities: BTreeSet<String>,
    /// All ids that the cluster has had.
    clusters: BTreeSet<u64>,
    /// The hashes of the tokens that the agent had while the servers accepted it, the newest first.
    held_tokens: Vec<String>,
}

fn hash_of(token: &JoinToken) -> String {
    pki::fingerprint(token.to_string().as_bytes())
}

impl ClusterHistory {
    fn add(&mut self, response: &ClusterInfoResponse) {
        self.add_authorities(&response.cluster.server_ca);
        self.clusters.extend(response.timeline.cluster.iter().chain(&response.timeline.earlier));
    }

    fn add_authorities(&mut self, pem: &str) {
        let certs = pki::tls::certs_from_pem(pem.as_bytes()).unwrap_or_default();
        self.authorities.extend(certs.iter().map(|cert| pki::fingerprint(pki::to_pem("CERTIFICATE", cert).as_bytes())));
    }

    /// Whether the token can be for this cluster, as far as its hash tells.
    pub fn fits(&self, token: &JoinToken) -> bool {
        token.ca_hash.as_ref().is_none_or(|hash| self.authorities.contains(hash))
    }

    pub fn has_held(&self, token: &JoinToken) -> bool {
        self.held_tokens.contains(&hash_of(token))
    }

    pub fn is_related_to(&self, timeline: &ClusterTimeline) -> bool {
        timeline.cluster.iter().chain(&timeline.earlier).any(|id| self.clusters.contains(id))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn response(server_ca: &str, cluster: u64) -> ClusterInfoResponse {
        let response = json!({
            "clusterCidr": "10.42.0.0/16", "serviceCidr": "10.43.0.0/16", "clusterDns": "10.43.0.10",
            "clusterDomain": "cluster.local", "flannelBackend": "vxlan", "clientCa": "pem", "serverCa": server_ca,
            "version": "v1.37.0", "time": 1, "voters": 1,
            "lineage": { "cluster": cluster, "earlier": [], "members": [] },
        });
        serde_json::from_value(response).expect("a response")
    }

    #[test]
    fn saved_cluster_info_is_loaded_with_its_authority() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let directory = ClusterDirectory::create(&dir.path().join("data")).expect("created");
        directory.save(&response("", 1)).expect("saved");
        assert!(directory.load().expect("read").is_none(), "both or nothing");
        directory.save_authority("ca").expect("written");
        assert_eq!(directory.load().expect("read").expect("both").1.cluster_domain, "cluster.local");
    }

    #[test]
    fn a_file_that_cannot_be_read_is_not_a_missing_one() {
        for name in ["cluster.json", HISTORY] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let directory = ClusterDirectory::create(dir.path()).expect("created");
            directory.save_authority("ca").expect("written");
            directory.save(&response("", 1)).expect("saved");
            let file = directory.0.join(name);

            std::fs::write(&file, "{").expect("damaged");
            assert!(matches!(directory.history(), Err(Error::Damaged { .. })) && directory.has_joined(), "{name}");
            std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).expect("replaced");
            assert!(matches!(directory.history(), Err(Error::File { .. })), "{name}");
        }
    }

    #[test]
    fn a_held_token_is_remembered_after_its_authority_is_replaced() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let directory = ClusterDirectory::create(dir.path()).expect("created");
        let [old, new] = ["old", "new"].map(|name| pki::CertificateAuthority::generate(name).expect("made").cert_pem());
        let tokens = [(&old, "held"), (&new, "ahead-of-its-ca"), (&old, "fresh")].map(|(pem, secret)| {
            JoinToken::parse(&format!("K10{}::node:{secret}", pki::fingerprint(pem.as_bytes()))).expect("a token")
        });

        directory.save(&response(&old, 7)).expect("saved");
        for token in &tokens[..2] {
            directory.note_held(token).expect("noted");
        }
        directory.save(&response(&new, 7)).expect("saved");

        assert_eq!(tokens.map(|token| directory.history().expect("read").has_held(&token)), [true, false, false]);
    }

    #[test]
    fn the_cluster_is_recognized_after_rotations_and_restores() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let directory = ClusterDirectory::create(dir.path()).expect("created");
        let pems = ["first", "second", "third", "foreign"]
            .map(|name| pki::CertificateAuthority::generate(name).expect("made").cert_pem());
        directory.save_authority(&pems[0]).expect("written");
        pems[..3].iter().for_each(|pem| directory.save(&response(pem, 7)).expect("saved"));
        let history = directory.history().expect("read");
        let token = |pem: &String| JoinToken::parse(&format!("K10{}::server:x", pki::fingerprint(pem.as_bytes())));
        assert_eq!(pems.each_ref().map(|pem| history.fits(&token(pem).expect("a token"))), [true, true, true, false]);
        let timeline =
            |earlier: &[u64]| ClusterTimeline { cluster: Some(8), earlier: earlier.to_vec(), members: Vec::new() };
        assert!(history.is_related_to(&timeline(&[7])) && !history.is_related_to(&timeline(&[6])));
    }
}

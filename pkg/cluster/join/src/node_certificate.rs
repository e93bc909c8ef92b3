//! Certificates of a node without a server beside it: requested over the API, kept on disk, renewed before they expire.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use client::{Client, Informers, Scope};
use component_base::Shutdown;
use component_base::clock::{Clock as _, SystemClock};
use component_base::metrics::register;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use kube::api::{Api, ObjectMeta, PostParams};
use pki::{KeyPair, Leaf, Sans, SignerName};
use prometheus_client::metrics::gauge::Gauge;

use crate::error::Error;

// Gauges, because the encoder would append `_total` to counters.
static CLIENT_FAILURES: LazyLock<Gauge> = LazyLock::new(|| {
    register("kubelet_certificate_manager_client_expiration_renew_errors", "Failed renewals", Gauge::default())
});
static SERVING_FAILURES: LazyLock<Gauge> =
    LazyLock::new(|| register("kubelet_server_expiration_renew_errors", "Failed renewals", Gauge::default()));

/// How long to wait until a request is approved or denied.
const DECISION_LIMIT: Duration = Duration::from_secs(60);
/// The pause between attempts to renew.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
const NODES: &[&str] = &["system:nodes"];

/// A certificate of the node `node`, kept in `<file>.crt` and `<file>.key` in the folder `dir`.
///
/// The key never changes: the cluster knows the node by the key of its first certificate, whose hash is in the Secret
/// `<node>.node-identity.coracle`. A token admits no other machine under that name. A separate password for each node
/// would be one more secret to keep.
#[derive(Clone, Debug)]
pub struct NodeCertificate {
    pub dir: PathBuf,
    pub file: &'static str,
    pub signer: SignerName,
    pub node: String,
    pub sans: Sans,
}

impl NodeCertificate {
    fn path(&self, end: &str) -> PathBuf {
        self.dir.join(format!("{}.{end}", self.file))
    }

    fn subject(&self) -> String {
        format!("system:node:{}", self.node)
    }

    /// Loads the key, or creates it.
    fn key(&self) -> Result<KeyPair, Error> {
        let path = self.path("key");
        if let Some(pem) = read(&path)? {
            return KeyPair::from_pem(&pem).map_err(|cause| Error::NodeKey { path, cause });
        }
        let key = KeyPair::generate()?;
        pki::write_private(&path, key.to_pem().as_bytes())?;
        Ok(key)
    }

    /// Loads the certificate if it is for this node and these names and has not expired.
    pub fn load(&self) -> Result<Option<Leaf>, Error> {
        let (Some(pem), key) = (read(&self.path("crt"))?, self.key()?) else { return Ok(None) };
        let Some(cert) = pki::tls::certs_from_pem(&pem).ok().and_then(|certs| certs.into_iter().next()) else {
            return Ok(None);
        };
        let Some(facts) = pki::inspect::certificate_facts(&cert) else { return Ok(None) };
        let usable = facts.public_key == key.spki()
            && facts.common_name == self.subject()
            && facts.not_after > unix_now()
            && pki::sans_of(&cert).is_ok_and(|sans| sans.normalized() == self.sans.clone().normalized());
        Ok(usable.then_some(Leaf { cert, key }))
    }

    /// Requests a certificate as `client` and saves it.
    pub async fn request(&self, client: &Client) -> Result<Leaf, Error> {
        let key = self.key()?;
        let pem = key.request(&self.subject(), NODES, &self.sans)?;
        let pem = issue(client, self.signer, &pem).await?;
        let certs = pki::tls::certs_from_pem(&pem).unwrap_or_default();
        let cert = certs.into_iter().next().ok_or(Error::IssuedCertificate)?;
        pki::write_private(&self.path("crt"), &pem)?;
        Ok(Leaf { cert, key })
    }

    /// Replaces `current` before it expires, until shutdown. Requests are made as `client`; `renewed` gets each new
    /// certificate.
    pub async fn renew(
        self,
        client: Client,
        mut current: Leaf,
        renewed: impl Fn(&Leaf) -> Result<(), Error>,
        shutdown: Shutdown,
    ) -> Result<(), Error> {
        let failures = match self.signer {
            SignerName::KubeletServing => &*SERVING_FAILURES,
            _ => &*CLIENT_FAILURES,
        };
        loop {
            if shutdown.race(tokio::time::sleep(until_renewal(&current.cert))).await.is_none() {
                return Ok(());
            }
            match self.request(&client).await {
                Ok(leaf) => {
                    renewed(&leaf)?;
                    tracing::info!(certificate = self.file, "renewed a certificate");
                    current = leaf;
                }
                Err(error) => {
                    failures.inc();
                    tracing::warn!(
                        certificate = self.file,
                        error = error.to_string(),
                        "cannot renew a certificate, retrying"
                    );
                    if shutdown.race(tokio::time::sleep(RETRY_PAUSE)).await.is_none() {
                        return Ok(());
                    }
                }
            }
        }
    }
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(Error::file(path, cause)),
    }
}

fn unix_now() -> i64 {
    i64::try_from(SystemClock.wall().as_secs()).unwrap_or(i64::MAX)
}

/// The time until four fifths of a certificate's life have passed.
fn until_renewal(cert: &[u8]) -> Duration {
    let Some(facts) = pki::inspect::certificate_facts(cert) else { return Duration::ZERO };
    let at = facts.not_before + (facts.not_after - facts.not_before) / 5 * 4;
    Duration::from_secs(u64::try_from(at - unix_now()).unwrap_or(0))
}

/// Creates a CertificateSigningRequest and waits for its certificate. Returns it as PEM.
async fn issue(client: &Client, signer: SignerName, request: &str) -> Result<Vec<u8>, Error> {
    let purpose = if signer == SignerName::KubeletServing { "server auth" } else { "client auth" };
    let wanted = CertificateSigningRequest {
        metadata: ObjectMeta { generate_name: Some("csr-".to_owned()), ..ObjectMeta::default() },
        spec: CertificateSigningRequestSpec {
            request: ByteString(request.as_bytes().to_vec()),
            signer_name: signer.as_str().to_owned(),
            usages: Some(vec!["digital signature".to_owned(), purpose.to_owned()]),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    };
    let api: Api<CertificateSigningRequest> = Api::all(client.clone());
    let made = api.create(&PostParams::default(), &wanted).await?;
    let name = made.metadata.name.unwrap_or_default();
    let stop = Shutdown::new();
    let informers = Informers::new(client.clone(), stop.clone());
    let mut changes = informers.get::<CertificateSigningRequest>(Scope::object("", &name)).subscribe();
    let decided = async {
        while let Some(change) = changes.next().await {
            if let Some(outcome) = change.new.and_then(|request| outcome(&request)) {
                return outcome.map_err(Error::Denied);
            }
        }
        Err(Error::RequestDeleted(name.clone()))
    };
    let outcome = tokio::time::timeout(DECISION_LIMIT, decided).await;
    stop.trigger();
    outcome.unwrap_or(Err(Error::RequestPending(name)))
}

/// The certificate, or why it was refused; `None` while the request is pending.
fn outcome(request: &CertificateSigningRequest) -> Option<Result<Vec<u8>, String>> {
    let status = request.status.as_ref()?;
    if let Some(ByteString(pem)) = status.certificate.as_ref().filter(|pem| !pem.0.is_empty()) {
        return Some(Ok(pem.clone()));
    }
    let refused = status.conditions.iter().flatten().find(|c| c.type_ == "Denied" || c.type_ == "Failed")?;
    let why = refused.message.as_deref().or(refused.reason.as_deref()).unwrap_or("no reason given");
    Some(Err(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use pki::Authority;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_matching_certificate_is_loaded() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let kept = |node: &str, host: &str| NodeCertificate {
            dir: dir.path().to_owned(),
            file: "serving",
            signer: SignerName::KubeletServing,
            node: node.to_owned(),
            sans: Sans { hostnames: vec![host.to_owned()], ips: Vec::new() },
        };
        let one = kept("n1", "n1");
        assert!(one.load().expect("nothing is no error").is_none());
        let key = one.key().expect("a key");
        let ca = Authority::generate("ca").expect("an authority");
        let subject = pki::parse_csr(key.request("system:node:n1", NODES, &one.sans).expect("made").as_bytes());
        let pem = ca.sign_csr(one.signer, &subject.expect("read"), &["digital signature", "server auth"], None);
        pki::write_private(&one.path("crt"), pem.expect("signed").as_bytes()).expect("written");
        let leaf = one.load().expect("good").expect("there");
        assert_eq!(leaf.key.spki(), key.spki());
        assert!(until_renewal(&leaf.cert) > Duration::from_secs(280 * 24 * 3600));
        assert!(kept("n2", "n1").load().expect("no error").is_none(), "another node");
        assert!(kept("n1", "other").load().expect("no error").is_none(), "other names");
        assert_eq!(until_renewal(b"nothing"), Duration::ZERO);
    }

    #[test]
    fn a_refusal_says_why() {
        let request = |status: serde_json::Value| -> CertificateSigningRequest {
            serde_json::from_value(json!({
                "metadata": {}, "spec": { "request": "", "signerName": "x" }, "status": status,
            }))
            .expect("a request")
        };
        let condition = |kind: &str| json!({ "conditions": [{ "type": kind, "status": "True", "message": "why" }] });
        assert_eq!(outcome(&request(condition("Approved"))), None);
        assert_eq!(outcome(&request(condition("Denied"))), Some(Err("why".to_owned())));
        assert_eq!(outcome(&request(condition("Failed"))), Some(Err("why".to_owned())));
        assert_eq!(outcome(&request(json!({ "certificate": "YQ==" }))), Some(Ok(b"a".to_vec())));
    }
}

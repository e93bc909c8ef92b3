//! Certificates of a node without a server beside it: requested over the API, kept on disk, renewed before they expire.
//!
//! See <https://kubernetes.io/docs/reference/access-authn-authz/kubelet-tls-bootstrapping/>.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use client::{Api, Client, Informers, WatchScope};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::clock::{Clock as _, SystemClock};
use component_base::durable;
use component_base::metrics::register;
use futures::future::BoxFuture;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ListParams, ObjectMeta, PostParams};
use pki::{KeyPair, Leaf, Roots, Sans, SignerName, TlsIdentity};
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
const DECISION_USUAL: Duration = Duration::from_secs(3);
const NODES: &[&str] = &["system:nodes"];

/// A certificate of the node `node`, kept in `<file>.crt` and `<file>.key` in the directory `dir`.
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

    /// The files of the certificate and of its key.
    pub fn files(&self) -> (PathBuf, PathBuf) {
        (self.path("crt"), self.path("key"))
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
        durable::write_private(&path, key.to_pem().as_bytes())?;
        Ok(key)
    }

    /// Loads the certificate if it is for this node and these names. The servers judge its times: this
    /// machine's clock may be wrong.
    pub fn load(&self) -> Result<Option<Leaf>, Error> {
        let (Some(pem), key) = (read(&self.path("crt"))?, self.key()?) else { return Ok(None) };
        let Some(cert) = pki::tls::certs_from_pem(&pem).ok().and_then(|certs| certs.into_iter().next()) else {
            return Ok(None);
        };
        let Some(facts) = pki::inspect::certificate_facts(&cert) else { return Ok(None) };
        let usable = facts.public_key == key.spki()
            && facts.common_name == self.subject()
            && pki::sans_of(&cert).is_ok_and(|sans| self.fits(sans));
        Ok(usable.then_some(Leaf { cert, key }))
    }

    /// A certificate may lack addresses: see [`Self::grantable_sans`].
    fn fits(&self, present: Sans) -> bool {
        let mut wanted = self.sans.clone();
        wanted.ips.retain(|address| present.ips.contains(address));
        present.normalized() == wanted.normalized()
    }

    /// The names without the addresses that another node or a server has too, as machines at two sites may. The cluster
    /// would not sign those, and servers also accept the node's name.
    pub async fn grantable_sans(&self, client: &Client) -> Result<Sans, Error> {
        let mut sans = self.sans.clone();
        if sans.ips.is_empty() {
            return Ok(sans);
        }

        let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await?.items;
        let others = nodes.into_iter().filter(|node| node.metadata.name.as_ref() != Some(&self.node));
        let mut taken: Vec<String> =
            others.filter_map(|node| node.status?.addresses).flatten().map(|it| it.address).collect();

        let of_servers = ListParams::default().fields("metadata.name=kubernetes");
        for slice in Api::<EndpointSlice>::namespaced(client.clone(), "default").list(&of_servers).await?.items {
            taken.extend(slice.endpoints.into_iter().flatten().flat_map(|endpoint| endpoint.addresses));
        }

        sans.ips.retain(|address| !taken.contains(&address.to_string()));
        Ok(sans)
    }

    /// Returns the remaining names when one of the addresses is shared: two machines with one address may join together.
    async fn until_shared(&self, client: &Client, asked: &Sans) -> Sans {
        let mut pauses = Backoff::new(DECISION_USUAL, DECISION_LIMIT);
        loop {
            pauses.wait().await;
            if let Ok(sans) = self.grantable_sans(client).await
                && sans.ips.len() < asked.ips.len()
            {
                return sans;
            }
        }
    }

    /// Requests a certificate as `client` and saves it.
    pub fn request<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<Leaf, Error>> {
        Box::pin(async move {
            let key = self.key()?;
            let mut sans = self.grantable_sans(client).await?;
            let pem = loop {
                let request = key.request(&self.subject(), NODES, &sans)?;
                sans = tokio::select! {
                    issued = issue(client, self.signer, &request) => break issued?,
                    fewer = self.until_shared(client, &sans) => fewer,
                };
            };

            let certs = pki::tls::certs_from_pem(&pem).unwrap_or_default();
            let cert = certs.into_iter().next().ok_or(Error::IssuedCertificate)?;
            durable::write_private(&self.path("crt"), &pem)?;
            Ok(Leaf { cert, key })
        })
    }

    /// Requests a certificate as `client`, and has `identity` present it.
    pub async fn renew(&self, client: &Client, identity: &TlsIdentity) -> Result<(), Error> {
        identity.replace(&self.request(client).await.inspect_err(|_| self.count_failure())?)?;
        tracing::info!(certificate = self.file, "renewed a certificate");
        Ok(())
    }

    pub fn count_failure(&self) {
        match self.signer {
            SignerName::KubeletServing => SERVING_FAILURES.inc(),
            _ => CLIENT_FAILURES.inc(),
        };
    }

    /// Makes the metrics appear before the first failure.
    pub fn register_metrics() {
        [&CLIENT_FAILURES, &SERVING_FAILURES].into_iter().for_each(|gauge| _ = LazyLock::force(gauge));
    }
}

/// `None` if the file is missing.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(Error::file(path, cause)),
    }
}

pub(crate) fn unix_now() -> i64 {
    i64::try_from(SystemClock.wall().as_secs()).unwrap_or(i64::MAX)
}

/// The time from `now` until four fifths of the certificate's life have passed. Zero if it is not valid yet, because the
/// clock was set back, or if none of the `authorities` has signed it.
pub(crate) fn until_renewal(identity: &TlsIdentity, authorities: &Roots, now: i64) -> Duration {
    let trusted = pki::tls::certs_from_pem(authorities.to_pem().as_bytes()).unwrap_or_default();
    let cert = identity.certificate().filter(|cert| trusted.iter().any(|ca| pki::inspect::is_signed_by(cert, ca)));
    let facts = cert.and_then(|cert| pki::inspect::certificate_facts(&cert)).filter(|facts| facts.not_before <= now);
    let at = facts.map_or(now, |facts| facts.not_before + (facts.not_after - facts.not_before) / 5 * 4);
    Duration::from_secs(u64::try_from(at - now).unwrap_or(0))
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
    let _stop = stop.token().drop_guard();
    let informers = Informers::new(client.clone(), stop);
    let mut changes = informers.get::<CertificateSigningRequest>(WatchScope::object("", &name)).subscribe();
    let decided = async {
        while let Some(change) = changes.next().await {
            if let Some(outcome) = change.new.and_then(|request| outcome(&request)) {
                return outcome.map_err(Error::Denied);
            }
        }
        Err(Error::RequestDeleted(name.clone()))
    };
    let outcome = tokio::time::timeout(DECISION_LIMIT, decided).await;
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
    use pki::CertificateAuthority;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_matching_certificate_is_loaded() {
        let dir = tempfile::tempdir().expect("a temporary directory");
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
        let ca = CertificateAuthority::generate("ca").expect("a CA");
        let subject = pki::parse_csr(key.request("system:node:n1", NODES, &one.sans).expect("made").as_bytes());
        let pem = ca.sign_csr(one.signer, &subject.expect("read"), &["digital signature", "server auth"], None);
        durable::write_private(&one.path("crt"), pem.expect("signed").as_bytes()).expect("written");
        let leaf = one.load().expect("good").expect("there");
        assert_eq!(leaf.key.spki(), key.spki());
        let identity = TlsIdentity::new(&leaf).expect("usable");
        let days_left = |authority: &CertificateAuthority, days: i64| {
            let roots = pki::tls::roots([authority.cert()]).expect("usable");
            until_renewal(&identity, &roots, unix_now() + days * 86400).as_secs() / 86400
        };
        assert_eq!([0, 200, 300, 400, -1].map(|days| days_left(&ca, days)), [291, 91, 0, 0, 0]);
        assert_eq!(days_left(&CertificateAuthority::generate("ca").expect("another"), 0), 0);
        assert!(kept("n2", "n1").load().expect("no error").is_none(), "another node");
        assert!(kept("n1", "other").load().expect("no error").is_none(), "other names");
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

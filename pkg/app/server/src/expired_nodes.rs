//! Lets an agent renew a certificate that expired while its machine was off, without a token.
//!
//! TLS has proved that the agent has the key by which the cluster knows its node. Deleting the Node ends that, and so does
//! replacing the CAs. The expired certificate is good for no other request.

use std::sync::Arc;
use std::time::SystemTime;

use admin_api::paths::CONFIG_PATH;
use apimachinery::{ApiError, UserInfo};
use auth::authn::{Authenticator, UnionAuthenticator};
use http::request::Parts;
use pki::{CertificateDer, ClientVerifier};
use serde_json::Value;

const RENEWAL_PATHS: [&str; 2] = [CONFIG_PATH, "/apis/certificates.k8s.io/v1/certificatesigningrequests"];
const NODES: &str = "system:nodes";

pub fn allow_renewals(config: &mut apiserver::Config) {
    let registry = config.registry.clone();
    let expired = ExpiredNodes {
        verifier: config.client_authorities.clients.clone(),
        read_secret: move |name: &str| registry.read("", "secrets", "kube-system", name),
    };
    config.authenticator = Arc::new(UnionAuthenticator(vec![config.authenticator.clone(), Arc::new(expired)]));
}

struct ExpiredNodes<Read> {
    verifier: ClientVerifier,
    read_secret: Read,
}

impl<Read: Fn(&str) -> Option<Value>> ExpiredNodes<Read> {
    fn user(&self, path: &str, chain: &[CertificateDer<'_>], now: SystemTime) -> Option<UserInfo> {
        if !RENEWAL_PATHS.contains(&path) {
            return None;
        }

        let subject = self.verifier.expired_subject(chain, now).filter(|subject| subject.organizations == [NODES])?;
        let node = subject.common_name.strip_prefix("system:node:")?;
        let identity = (self.read_secret)(&controller::node_identity_secret(node))?;
        let key = pki::inspect::certificate_facts(chain.first()?)?.public_key;
        controller::has_node_key(&identity, &key).then(|| UserInfo::new(&subject.common_name, [NODES]))
    }
}

impl<Read: Fn(&str) -> Option<Value> + Send + Sync> Authenticator for ExpiredNodes<Read> {
    fn authenticate(&self, request: &Parts, chain: &[CertificateDer<'_>]) -> Result<Option<Arc<UserInfo>>, ApiError> {
        Ok(self.user(request.uri.path(), chain, SystemTime::now()).map(Arc::new))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use k8s_openapi::ByteString;
    use pki::{CertificateAuthority, Leaf};

    use super::*;

    #[test]
    fn only_the_known_key_of_a_node_may_renew() {
        let [ca, retired] = ["ca", "retired"].map(|name| CertificateAuthority::generate(name).unwrap());
        let issue = |ca: &CertificateAuthority, name, group| ca.issue_client(name, &[group]).unwrap();
        let is_admitted = |path, presented: &Leaf, known: &Leaf| {
            let hash = ByteString(pki::fingerprint(known.key.spki()).into_bytes());
            let secret = serde_json::json!({"data": {"public-key-sha256": hash}});
            let nodes = ExpiredNodes {
                verifier: ClientVerifier::new(pki::tls::roots([ca.cert()]).unwrap()),
                read_secret: |name: &str| name.starts_with("a.").then(|| secret.clone()),
            };
            let later = SystemTime::now() + Duration::from_secs(800 * 86400);
            nodes.user(path, std::slice::from_ref(&presented.cert), later).is_some()
        };

        let own = issue(&ca, "system:node:a", NODES);
        assert!(RENEWAL_PATHS.iter().all(|path| is_admitted(*path, &own, &own)));
        assert!(!is_admitted("/api/v1/pods", &own, &own));
        assert!(!is_admitted(CONFIG_PATH, &issue(&ca, "system:node:a", NODES), &own));
        for other in [
            issue(&retired, "system:node:a", NODES),
            issue(&ca, "system:node:deleted", NODES),
            issue(&ca, "system:node:a", "system:masters"),
        ] {
            assert!(!is_admitted(CONFIG_PATH, &other, &other));
        }
    }
}

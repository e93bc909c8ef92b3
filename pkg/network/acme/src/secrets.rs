//! The Secrets with fetched certificates, and how Coracle tells its own from others.

use client::raw::root_cause;
use client::{Api, Client};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use pki::inspect::certificate_facts;

use crate::requests::StoredCertificate;

/// It has the CA's directory and a hash of what Coracle wrote. So a Secret whose certificate somebody has replaced is theirs.
const MARK: &str = "coracle.io/acme";

/// What a Secret has.
#[derive(Clone, Copy)]
pub struct TlsContents<'a> {
    /// The value of the annotation `coracle.io/acme`.
    pub mark: Option<&'a str>,
    pub chain: &'a [u8],
    pub key: &'a [u8],
}

impl<'a> TlsContents<'a> {
    fn of(secret: &'a Secret) -> Self {
        let value = |key| secret.data.as_ref().and_then(|data| data.get(key)).map_or(&[][..], |value| &value.0);
        let mark = secret.metadata.annotations.as_ref().and_then(|all| all.get(MARK));
        Self { mark: mark.map(String::as_str), chain: value("tls.crt"), key: value("tls.key") }
    }

    /// The mark that Coracle gives these contents.
    pub fn mark_for(&self, directory: &str) -> String {
        format!("{directory} {}", pki::fingerprint(&[self.chain, self.key].concat()))
    }

    pub fn is_own(&self) -> bool {
        self.mark.is_some_and(|mark| mark == self.mark_for(mark.split(' ').next().unwrap_or_default()))
    }

    /// The certificate, if Coracle has fetched it from this CA.
    pub fn certificate_from(&self, directory: &str) -> Option<StoredCertificate> {
        self.mark.filter(|mark| *mark == self.mark_for(directory))?;
        let facts = certificate_facts(pki::tls::certs_from_pem(self.chain).ok()?.first()?)?;
        Some(StoredCertificate { hosts: facts.dns_names, not_before: facts.not_before, not_after: facts.not_after })
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("somebody else has written its Secret meanwhile")]
    Foreign,
    #[error("its Secret cannot be written: {}", match .0 { kube::Error::Api(status) => status.message.clone(), other => root_cause(other) })]
    Api(#[from] kube::Error),
}

impl SecretError {
    pub fn may_pass(&self) -> bool {
        match self {
            Self::Foreign => false,
            Self::Api(kube::Error::Api(status)) => matches!(status.code, 409 | 429 | 500..),
            Self::Api(_) => true,
        }
    }
}

/// Creates the Secret, or replaces Coracle's own. The write names the version that was read, so it loses every race.
pub(crate) async fn write(
    client: &Client,
    namespace: &str,
    name: &str,
    contents: TlsContents<'_>,
) -> Result<(), SecretError> {
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let secret = filled(secrets.get_opt(name).await?, name, contents).ok_or(SecretError::Foreign)?;
    let written = match secret.metadata.resource_version {
        Some(_) => secrets.replace(name, &PostParams::default(), &secret),
        None => secrets.create(&PostParams::default(), &secret),
    };
    Ok(written.unread().await?)
}

/// `None` if the Secret is somebody else's. It has no owner, so a new Ingress finds the certificate of a deleted one.
fn filled(old: Option<Secret>, name: &str, contents: TlsContents<'_>) -> Option<Secret> {
    if old.as_ref().is_some_and(|old| !TlsContents::of(old).is_own()) {
        return None;
    }

    let mut secret = old.unwrap_or_default();
    secret.metadata.name = Some(name.to_owned());
    secret.type_.get_or_insert_with(|| "kubernetes.io/tls".to_owned());
    secret.metadata.annotations.get_or_insert_default().insert(MARK.to_owned(), contents.mark?.to_owned());
    for (key, value) in [("tls.crt", contents.chain), ("tls.key", contents.key)] {
        secret.data.get_or_insert_default().insert(key.to_owned(), ByteString(value.to_vec()));
    }
    Some(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_coracle_wrote_is_replaced() {
        let contents = TlsContents { mark: None, chain: b"chain", key: b"key" };
        let mark = contents.mark_for("https://ca.example/directory");
        let fill = |old| filled(old, "tls", TlsContents { mark: Some(&mark), ..contents });

        let mut own = fill(None).unwrap();
        own.metadata.resource_version = Some("7".to_owned());
        assert_eq!(fill(Some(own.clone())), Some(own.clone()));

        let mut unmarked = own.clone();
        unmarked.metadata.annotations = None;
        let mut overwritten = own;
        overwritten.data.as_mut().unwrap().insert("tls.crt".to_owned(), ByteString(b"bought".to_vec()));
        for foreign in [Secret::default(), unmarked, overwritten] {
            assert_eq!(fill(Some(foreign)), None);
        }
    }
}

//! The Secrets with fetched certificates, and how Coracle tells its own from others.

use std::time::Duration;

use client::raw::root_cause;
use client::{Api, Client};
use component_base::backoff::Backoff;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use pki::inspect::certificate_facts;

use crate::requests::StoredCertificate;

/// It has the CA's directory and a hash of what Coracle wrote. So a Secret whose certificate somebody has replaced is theirs.
const MARK: &str = "coracle.io/acme";
const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// They outlast an election of the store.
const RETRIES_MAX: u32 = 5;

/// What a Secret has.
#[derive(Clone, Copy)]
pub struct TlsContents<'a> {
    /// The value of the annotation `coracle.io/acme`.
    pub mark: Option<&'a str>,
    pub chain: &'a [u8],
    pub key: &'a [u8],
}

impl<'a> TlsContents<'a> {
    pub(crate) fn of(secret: &'a Secret) -> Self {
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
        read_chain(self.chain)
    }
}

/// The first certificate of a chain in PEM.
pub(crate) fn read_chain(chain: &[u8]) -> Option<StoredCertificate> {
    let facts = certificate_facts(pki::tls::certs_from_pem(chain).ok()?.first()?)?;
    Some(StoredCertificate { hosts: facts.dns_names, not_before: facts.not_before, not_after: facts.not_after })
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("somebody else has written it meanwhile")]
    Foreign,
    #[error("it or its Ingress has changed meanwhile")]
    Outdated,
    #[error("{}", refusal_text(.0))]
    Api(#[from] kube::Error),
}

pub(crate) fn refusal_text(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => root_cause(other),
    }
}

/// Repeats a request after a conflict, or while the API server cannot answer.
pub(crate) async fn with_retries<T, F: Future<Output = Result<T, kube::Error>>>(
    attempt: impl Fn() -> F,
) -> Result<T, kube::Error> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    loop {
        match attempt().await {
            Err(error) if may_pass(&error) && backoff.failures() < RETRIES_MAX => {}
            result => return result,
        }
        backoff.wait().await;
    }
}

fn may_pass(error: &kube::Error) -> bool {
    !matches!(error, kube::Error::Api(status) if !matches!(status.code, 409 | 429 | 500..))
}

/// Creates or replaces a Secret. The write names the version that was read, so it loses every race.
pub(crate) async fn put(secrets: &Api<Secret>, secret: &Secret) -> Result<(), kube::Error> {
    let name = secret.metadata.name.as_deref().unwrap_or_default();
    let written = match secret.metadata.resource_version {
        Some(_) => secrets.replace(name, &PostParams::default(), secret),
        None => secrets.create(&PostParams::default(), secret),
    };
    written.unread().await
}

/// Creates the Secret, or replaces Coracle's own.
pub(crate) async fn write(
    client: &Client,
    namespace: &str,
    name: &str,
    contents: TlsContents<'_>,
) -> Result<(), SecretError> {
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    with_retries(|| write_once(&secrets, name, contents)).await?.ok_or(SecretError::Foreign)
}

async fn write_once(secrets: &Api<Secret>, name: &str, contents: TlsContents<'_>) -> Result<Option<()>, kube::Error> {
    let Some(secret) = filled(secrets.get_opt(name).await?, name, contents) else { return Ok(None) };
    put(secrets, &secret).await.map(Some)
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

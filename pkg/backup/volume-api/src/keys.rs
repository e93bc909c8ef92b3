//! The passwords of repositories.
//!
//! One Secret has a random key, from which each repository's password follows. So a snapshot of the cluster also opens
//! the backups of later volumes, and a node that learns one password learns no other.

use client::Api;
use futures::future::BoxFuture;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, PostParams};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::files::RepositoryName;

pub const NAMESPACE: &str = "kube-system";
pub const SECRET: &str = "coracle-volume-key";
/// On the Secret: the server whose directory has the backups, if there is no bucket.
pub const HOME: &str = "coracle.io/backups-on";
/// No volume can have this name. All other entries are passwords by volume, from another cluster's key.
const KEY: &str = "_key";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password(pub String);

impl Password {
    /// For the repositories on nodes. Each stands beside its unpacked copy, so a secret would protect nothing.
    pub fn of_nodes() -> Self {
        Self("coracle".to_owned())
    }
}

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password")
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the Secret {NAMESPACE}/{SECRET} has no key; restore it, or delete it and run `coracle volume unlock --recovery-key recovery.key`"
)]
pub struct MissingKey;

pub fn password(secret: &Secret, repository: &RepositoryName) -> Result<Password, MissingKey> {
    if let Some(imported) = entry(secret, &repository.volume) {
        return Ok(Password(String::from_utf8_lossy(imported).into_owned()));
    }
    Ok(Password(hex::encode(derive(secret, &repository.to_string())?)))
}

/// The key of a repository's [`crate::backup_objects`]. No repository has a slash in its name, so it is no node's password.
pub(crate) fn objects_key(secret: &Secret, repository: &RepositoryName) -> Result<hmac::Tag, MissingKey> {
    derive(secret, &format!("objects/{repository}"))
}

fn entry<'a>(secret: &'a Secret, name: &str) -> Option<&'a [u8]> {
    secret.data.as_ref()?.get(name).map(|value| &value.0[..]).filter(|value| !value.is_empty())
}

fn derive(secret: &Secret, purpose: &str) -> Result<hmac::Tag, MissingKey> {
    Ok(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, entry(secret, KEY).ok_or(MissingKey)?), purpose.as_bytes()))
}

pub fn home(secret: &Secret) -> Option<&str> {
    secret.metadata.annotations.as_ref()?.get(HOME).map(String::as_str)
}

/// Adds a password that does not follow from the key.
pub fn import(secret: &mut Secret, repository: &RepositoryName, password: &Password) {
    secret.data.get_or_insert_default().insert(repository.volume.clone(), ByteString(password.0.clone().into()));
}

pub fn get_or_create(client: &kube::Client) -> BoxFuture<'_, kube::Result<Secret>> {
    Box::pin(async move {
        let secrets: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
        if let Some(secret) = secrets.get_opt(SECRET).await? {
            return Ok(secret);
        }
        match secrets.create(&PostParams::default(), &new_secret()).await {
            Err(kube::Error::Api(status)) if status.code == 409 => secrets.get(SECRET).await,
            created => created,
        }
    })
}

pub(crate) fn new_secret() -> Secret {
    Secret {
        metadata: ObjectMeta { name: Some(SECRET.to_owned()), ..ObjectMeta::default() },
        data: Some([(KEY.to_owned(), ByteString(rand::random::<[u8; 32]>().to_vec()))].into()),
        ..Secret::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_repository_has_its_own_password() {
        let [first, second] = ["a_b_c", "a_b_d"].map(|name| RepositoryName::parse(name).unwrap());
        let mut secret = new_secret();
        let of = |secret: &Secret, name| password(secret, name).unwrap().0;
        assert_ne!(of(&secret, &first), of(&secret, &second));
        assert_ne!(of(&secret, &first), of(&new_secret(), &first));
        import(&mut secret, &first, &Password("old".into()));
        assert_eq!(of(&secret, &first), "old");
        assert!(password(&Secret::default(), &first).is_err());
    }

    /// Existing backups depend on it. The value is from `openssl dgst -sha256 -hmac key`.
    #[test]
    fn the_derivation_never_changes() {
        let secret = Secret { data: Some([(KEY.to_owned(), ByteString(b"key".to_vec()))].into()), ..Secret::default() };
        assert_eq!(
            password(&secret, &RepositoryName::parse("a_b_c").unwrap()).unwrap().0,
            "73f64cc25173226e6bbf8a66b027f3382b99f028f67c8976f58db14f637aec28"
        );
        assert_eq!(
            hex::encode(objects_key(&secret, &RepositoryName::parse("a_b_c").unwrap()).unwrap()),
            "220c278e7045dbf90b4b9799d5618ed35aff3d414177be545c1765dc02ddfd49"
        );
    }
}

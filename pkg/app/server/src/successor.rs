//! Follows `coracle recover --to` on another server: this one restarts, and then waits to join the restored cluster.
//!
//! The notice comes through the cluster's own store. A copy of the cluster on a spare machine has another store, so it
//! cannot stop the original. The notice is sealed with a key that only servers have, so access to Secrets is not enough to
//! forge or read it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_base::backoff::Backoff;
use component_base::durable;
use config::ServerOptions;
use futures::StreamExt as _;
use join::ClusterClient;
use join::protocol::ClusterInfoResponse;
use join::redirection::JoinRedirection;
use k8s_openapi::api::core::v1::Secret;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};
use storage::Storage;

/// The Secret in `kube-system` with the notice, and its only key.
pub const SECRET: &str = "coracle-successor";
const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
pub struct SuccessorNotice {
    /// The ID of the cluster that ends.
    pub replaces: u64,
    /// The member whose machine is restored.
    pub member: u64,
    /// The revision of the store before the notice. A server that has started since then ignores it, also if it is written again.
    pub revision: u64,
    pub url: String,
    /// The server token of the restored cluster.
    pub token: String,
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("successor.json")
}

/// Returns when the server has to restart. A notice from before the call does not count: its recovery may have been given up.
pub(crate) async fn watch(storage: &Storage, data_dir: &Path) -> anyhow::Result<()> {
    let key = format!("{}kube-system/{SECRET}", registry::SECRET_KEYS);
    let start = storage.revision().get();
    let read = || {
        let stored = storage.get(&key)?;
        let text = apimachinery::json::from_value::<Secret>(&stored.decode()).ok()?.data?.remove(SECRET)?;
        let notice = SuccessorNotice::unseal(&text.0, data_dir).filter(|notice| notice.revision >= start)?;
        (Some(notice.replaces) == storage.cluster_id() && notice.member != storage.node_id()).then_some(notice)
    };

    loop {
        let changes = storage.watch(&key, storage.revision().get());
        if let Some(notice) = read() {
            durable::write_private(&path(data_dir), &serde_json::to_vec(&notice)?)?;
            tracing::warn!(url = notice.url, "`coracle recover` restores the cluster; restarting to join it");
            return Ok(());
        }
        if !matches!(async { changes.ok()?.next().await }.await, Some(Ok(_))) {
            tokio::time::sleep(RETRY_FIRST).await;
        }
    }
}

/// If this server has stopped for a successor, waits until that answers. Like a wait for a quorum, it has no limit.
pub(crate) async fn awaited(data_dir: &Path) -> anyhow::Result<Option<SuccessorNotice>> {
    let file = path(data_dir);
    if !file.exists() {
        return Ok(None);
    }
    let read = || anyhow::Ok(apimachinery::json::from_slice::<SuccessorNotice>(&std::fs::read(&file)?)?);
    let notice = read().with_context(|| file.display().to_string())?;
    tracing::warn!(
        url = notice.url,
        "waiting for the restored cluster; to go on with the old data instead, remove {} and restart",
        file.display()
    );

    let mut retry = Backoff::new(RETRY_FIRST, RETRY_MAX);
    while !matches!(notice.cluster().await, Ok(Some(cluster)) if cluster != notice.replaces) {
        tokio::time::sleep(retry.next_delay()).await;
    }
    Ok(Some(notice))
}

/// Gives this start the URL and the token of `coracle machine rejoin`.
pub(crate) fn follow_rejoin(options: &mut ServerOptions) -> Result<Option<JoinRedirection>, join::Error> {
    let found = JoinRedirection::find(&options.common.data_dir, options.member.server.as_deref())?;
    let Some(redirection) = found else { return Ok(None) };

    options.member.server = Some(redirection.server.clone());
    options.member.token.prefer(redirection.token.as_deref());
    Ok(Some(redirection))
}

/// Call it when this server has joined the successor, or has been restored itself.
pub fn forget(data_dir: &Path) -> std::io::Result<()> {
    JoinRedirection::cancel(data_dir).map_err(std::io::Error::other)?;
    match std::fs::remove_file(path(data_dir)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| durable::sync(data_dir)),
    }
}

/// Derives a key from that of the CA for the servers' peer connections.
fn sealing_key(data_dir: &Path) -> anyhow::Result<LessSafeKey> {
    let file = data_dir.join("server/tls/peer-ca.key");
    let secret = std::fs::read(&file).with_context(|| file.display().to_string())?;

    let extracted = Salt::new(HKDF_SHA256, SECRET.as_bytes()).extract(&secret);
    let key = extracted.expand(&[], &AES_256_GCM).map_err(|_| anyhow!("cannot derive a key"))?;
    Ok(LessSafeKey::new(key.into()))
}

impl SuccessorNotice {
    /// The text for the Secret. `data_dir` still has the cluster that ends.
    pub fn seal(&self, data_dir: &Path) -> anyhow::Result<String> {
        let failed = |_| anyhow!("cannot seal the notice for the other servers");
        let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new()).map_err(failed)?.expose();
        let mut text = serde_json::to_vec(self)?;

        let key = sealing_key(data_dir)?;
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).map_err(failed)?;
        Ok(STANDARD.encode([&nonce[..], &text].concat()))
    }

    fn unseal(sealed: &[u8], data_dir: &Path) -> Option<Self> {
        let mut sealed = STANDARD.decode(sealed).ok()?;
        let (nonce, text) = sealed.split_first_chunk_mut()?;
        let text = sealing_key(data_dir).ok()?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), text);
        apimachinery::json::from_slice(text.ok()?).ok()
    }

    async fn cluster(&self) -> Result<Option<u64>, join::Error> {
        let info: ClusterInfoResponse = ClusterClient::find(&self.url, &self.token, None).await?.cluster_info().await?;
        Ok(info.lineage.cluster)
    }

    /// Makes this start one with `--server`, `--token` and `--resync`. An interrupted join goes on with its data.
    pub(crate) fn direct(self, options: &mut ServerOptions) {
        options.member.server = Some(self.url);
        options.member.token.prefer(Some(&self.token));
        options.reset.resync = membership::ServerDirectory::of(&options.common.data_dir).has_joined();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_of_the_cluster_can_write_or_read_a_notice() {
        let [own, foreign] = ["own", "foreign"].map(|key| {
            let data_dir = tempfile::tempdir().unwrap();
            std::fs::create_dir_all(data_dir.path().join("server/tls")).unwrap();
            std::fs::write(data_dir.path().join("server/tls/peer-ca.key"), key).unwrap();
            data_dir
        });
        let notice =
            SuccessorNotice { replaces: 1, member: 2, revision: 3, url: String::new(), token: "the token".into() };
        let read = |text: &str| SuccessorNotice::unseal(text.as_bytes(), own.path()).map(|notice| notice.token);

        let sealed = notice.seal(own.path()).unwrap();
        assert_eq!(read(&sealed).as_deref(), Some("the token"));
        assert!(!String::from_utf8_lossy(&STANDARD.decode(sealed).unwrap()).contains("the token"));

        let plain = serde_json::to_string(&notice).unwrap();
        for forged in [notice.seal(foreign.path()).unwrap(), STANDARD.encode(&plain), plain, String::new()] {
            assert_eq!(read(&forged), None);
        }
    }
}

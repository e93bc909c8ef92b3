//! The notice with which `coracle recover --to` tells the other servers to stop, and the rules for it.
//!
//! The notice comes through the cluster's own store. A copy of the cluster on a spare machine has another store, so it
//! cannot stop the original. The notice is sealed with a key that only servers have, so access to Secrets is not enough to
//! forge or read it.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The Secret in `kube-system` with the notice, and its only key.
pub const SECRET: &str = "coracle-successor";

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

/// The server that reads a notice.
#[derive(Clone, Copy)]
pub(crate) struct ReaderFacts {
    pub cluster: Option<u64>,
    pub member: u64,
    /// The revision of the store at its start.
    pub started_at: u64,
}

/// Derives a key from that of the CA for the servers' peer connections.
fn sealing_key(data_dir: &Path) -> Result<LessSafeKey, Error> {
    let file = data_dir.join("server/tls/peer-ca.key");
    let secret = std::fs::read(&file).map_err(|cause| Error::file(&file, cause))?;

    let extracted = Salt::new(HKDF_SHA256, SECRET.as_bytes()).extract(&secret);
    let key = extracted.expand(&[], &AES_256_GCM).map_err(|_| Error::Seal)?;
    Ok(LessSafeKey::new(key.into()))
}

impl SuccessorNotice {
    /// The text for the Secret. `data_dir` still has the cluster that ends.
    pub fn seal(&self, data_dir: &Path) -> Result<String, Error> {
        let failed = |_| Error::Seal;
        let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new()).map_err(failed)?.expose();
        let mut text = serde_json::to_vec(self)?;

        let key = sealing_key(data_dir)?;
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).map_err(failed)?;
        Ok(STANDARD.encode([&nonce[..], &text].concat()))
    }

    pub(crate) fn unseal(sealed: &[u8], data_dir: &Path) -> Option<Self> {
        let mut sealed = STANDARD.decode(sealed).ok()?;
        let (nonce, text) = sealed.split_first_chunk_mut()?;
        let text = sealing_key(data_dir).ok()?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), text);
        apimachinery::json::from_slice(text.ok()?).ok()
    }

    /// A notice from before the reader's start does not count: its recovery may have been given up.
    pub(crate) fn stops(&self, reader: ReaderFacts) -> bool {
        Some(self.replaces) == reader.cluster && self.member != reader.member && self.revision >= reader.started_at
    }

    /// Whether the cluster that answers at the URL is the restored one.
    pub(crate) fn is_fulfilled_by(&self, cluster: Option<u64>) -> bool {
        cluster.is_some_and(|id| id != self.replaces)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_stops_only_the_other_running_servers_of_its_cluster() {
        let notice = SuccessorNotice { replaces: 1, member: 2, revision: 30, url: String::new(), token: String::new() };
        let reader = ReaderFacts { cluster: Some(1), member: 3, started_at: 30 };
        assert!(notice.stops(reader));
        assert!(!notice.stops(ReaderFacts { member: 2, ..reader }), "it is restored itself");
        assert!(!notice.stops(ReaderFacts { cluster: Some(9), ..reader }), "a snapshot has brought the notice");
        assert!(!notice.stops(ReaderFacts { started_at: 31, ..reader }), "the recovery was given up");
        assert_eq!([None, Some(1), Some(9)].map(|cluster| notice.is_fulfilled_by(cluster)), [false, false, true]);
    }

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

//! Remembers the credentials that pulled each image, so that a pod cannot use a private image only because another pod
//! has brought it to the node. Images that the kubelet did not pull are open to all, as with upstream's default policy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use apimachinery::image::stored_name;
use apimachinery::json;
use component_base::durable;
use cri::v1;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The number of proofs that are kept for an image. Pods with others ask the registry again.
const PROOFS_MAX: usize = 200;

const LOGIN: &str = "login:";

/// A login for a registry.
#[derive(Clone, Debug)]
pub struct Credential {
    pub auth: v1::AuthConfig,
    /// The UID of its Secret; empty for a login of the node, which is there for all of its pods.
    pub secret: String,
}

impl Credential {
    pub fn of_node(auth: v1::AuthConfig) -> Self {
        Self { auth, secret: String::new() }
    }

    /// A Secret whose password was rotated stays a proof, and so does a copy of the password in another Secret.
    fn proofs(&self) -> [String; 2] {
        [format!("secret:{}", self.secret), self.login_proof()]
    }

    /// The only proof that other nodes accept: the UID of a Secret is no secret.
    pub fn login_proof(&self) -> String {
        let v1::AuthConfig { username, password, identity_token, registry_token, .. } = &self.auth;
        let hash = Sha256::digest(format!("{username}\0{password}\0{identity_token}\0{registry_token}"));
        format!("{LOGIN}{}", hex::encode(hash))
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct PullRecord {
    is_public: bool,
    /// Oldest first.
    proofs: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct SavedPullRecords {
    /// By the id of the image.
    pulled: BTreeMap<String, PullRecord>,
    /// Names of images whose pulls with credentials have begun. After a crash, they may be present without a record.
    begun: BTreeSet<String>,
    /// Records were lost, so any image without one may be private.
    is_incomplete: bool,
    /// The name of each running pull that is in `begun`.
    #[serde(skip)]
    running: Vec<String>,
}

pub struct PullRecords {
    file: PathBuf,
    saved: Mutex<SavedPullRecords>,
}

impl PullRecords {
    pub fn open(root_dir: &Path) -> Self {
        let file = root_dir.join("pulled-images.json");
        let saved = match std::fs::read(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(SavedPullRecords::default()),
            read => read.and_then(|bytes| Ok(json::from_slice(&bytes)?)),
        };
        let saved = saved.unwrap_or_else(|error| {
            let advice = "to let all pods use all present images, delete the file and restart";
            tracing::error!(file = %file.display(), %error, advice, "cannot read which images are private, so pods must pull them again");
            SavedPullRecords { is_incomplete: true, ..SavedPullRecords::default() }
        });
        Self { file, saved: Mutex::new(saved) }
    }

    /// Whether a pod with these credentials may use a present image without asking the registry.
    pub fn allow(&self, image: &v1::Image, credentials: &[Credential]) -> bool {
        let saved = self.saved.lock();
        let Some(record) = saved.pulled.get(&image.id) else {
            let mut names = image.repo_tags.iter().chain(&image.repo_digests);
            let is_begun = names.any(|name| saved.begun.iter().any(|begun| stored_name(begun) == stored_name(name)));
            return !saved.is_incomplete && !is_begun;
        };
        record.is_public || credentials.iter().flat_map(Credential::proofs).any(|proof| record.proofs.contains(&proof))
    }

    /// Whether another node may fetch an image: `Some(None)` if it is open to all, or else with the proof that counts.
    pub fn allow_peer(&self, image: &v1::Image, proofs: &str) -> Option<Option<String>> {
        if self.allow(image, &[]) {
            return Some(None);
        }
        let saved = self.saved.lock();
        let is_known = |proof: &&str| {
            saved.pulled.get(&image.id).is_some_and(|record| record.proofs.iter().any(|one| one == proof))
        };
        proofs.split(',').filter(|proof| proof.starts_with(LOGIN)).find(is_known).map(|proof| Some(proof.to_owned()))
    }

    pub fn knows(&self, id: &str) -> bool {
        self.saved.lock().pulled.contains_key(id)
    }

    /// Makes pods ask the registry before they use an image of unknown origin.
    pub fn close(&self, id: &str) {
        let mut saved = self.saved.lock();
        saved.pulled.entry(id.to_owned()).or_default();
        self.save(&saved);
    }

    /// Notes a pull with credentials before it begins.
    pub fn begin(&self, name: &str) {
        let mut saved = self.saved.lock();
        saved.running.push(name.to_owned());
        if saved.begun.insert(name.to_owned()) {
            self.save(&saved);
        }
    }

    /// Forgets an image that was removed from the node.
    pub fn removed(&self, id: &str) {
        let mut saved = self.saved.lock();
        if saved.pulled.remove(id).is_some() {
            self.save(&saved);
        }
    }

    /// Notes the credential that pulled an image, or none.
    pub fn pulled(&self, id: &str, credential: Option<&Credential>) {
        let credential = credential.filter(|credential| !credential.secret.is_empty());
        let mut saved = self.saved.lock();
        let record = saved.pulled.entry(id.to_owned()).or_default();
        record.is_public |= credential.is_none();
        for proof in credential.iter().flat_map(|credential| credential.proofs()) {
            record.proofs.retain(|known| *known != proof);
            record.proofs.push(proof);
        }
        record.proofs.drain(..record.proofs.len().saturating_sub(PROOFS_MAX));
        self.save(&saved);
    }

    /// Notes that a pull has ended, and has left no image without a record.
    pub fn end(&self, name: &str) {
        let mut saved = self.saved.lock();
        if let Some(at) = saved.running.iter().position(|running| running == name) {
            saved.running.swap_remove(at);
        }
        if !saved.running.iter().any(|running| running == name) && saved.begun.remove(name) {
            self.save(&saved);
        }
    }

    fn save(&self, saved: &SavedPullRecords) {
        let written = serde_json::to_vec(saved).map_err(std::io::Error::from);
        let written =
            written.and_then(|bytes| durable::write_private(&self.file, &bytes).map_err(std::io::Error::from));
        if let Err(error) = written {
            tracing::error!(%error, file = %self.file.display(), "cannot save which images are private");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(name: &str, id: &str) -> v1::Image {
        v1::Image { id: id.into(), repo_tags: vec![name.into()], ..Default::default() }
    }

    fn login(secret: &str, password: &str) -> Credential {
        Credential { auth: v1::AuthConfig { password: password.into(), ..Default::default() }, secret: secret.into() }
    }

    #[test]
    fn a_private_image_needs_the_same_secret_or_login() {
        let directory = tempfile::tempdir().expect("a directory");
        let records = PullRecords::open(directory.path());
        assert!(records.allow(&image("app", "id"), &[]), "an imported image");
        records.begin("app");
        records.begin("app");
        records.end("app");
        assert!(
            !PullRecords::open(directory.path()).allow(&image("app", "id"), &[]),
            "after a crash during the second pull"
        );
        records.pulled("id", Some(&login("s", "right")));
        let records = PullRecords::open(directory.path());
        assert!(
            !records.allow(&image("app", "id"), &[]) && !records.allow(&image("alias", "id"), &[login("t", "wrong")])
        );
        assert!(
            records.allow(&image("app", "id"), &[login("s", "rotated")])
                && records.allow(&image("app", "id"), &[login("t", "right")])
        );
        let right = login("t", "right").login_proof();
        let wrong = login("s", "wrong").login_proof();
        assert_eq!(records.allow_peer(&image("app", "id"), &format!("{wrong},{right}")), Some(Some(right)));
        assert_eq!(records.allow_peer(&image("app", "id"), &format!("secret:s,{wrong}")), None);
        records.pulled("id", None);
        assert!(records.allow(&image("app", "id"), &[]), "the registry needs no login");
    }

    #[test]
    fn a_damaged_file_opens_no_image() {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("pulled-images.json"), "{").expect("written");
        PullRecords::open(directory.path()).pulled("public-id", None);
        let records = PullRecords::open(directory.path());
        assert!(!records.allow(&image("app", "id"), &[]) && records.allow(&image("public", "public-id"), &[]));
    }
}

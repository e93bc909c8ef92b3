//! Stores the node's pods on disk, with everything that they got from the API server. So after a restart or a reboot
//! they can run even if no server is reachable. Keeping only pods whose containers still exist would not survive a
//! reboot.
//!
//! Each pod has a file `<uid>.json` and a directory `<uid>` with its ConfigMaps, Secrets, tokens and Service variables.
//! Only root can read them. Secrets and tokens are encrypted, and stored only if the node has a key for them.
//!
//! A write does not wait for the disk. [`Checkpoint::keep_flushed`] follows it at once, and a container starts only after
//! [`Checkpoint::flush`].

mod secret_files;
mod unsynced;

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use component_base::{durable, files};
use k8s_openapi::api::core::v1::Pod;
use pki::SecretKeys;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::pod::{PodExt as _, is_safe_name};
use crate::warn_once;
use apimachinery::json;
pub use secret_files::{CopyKeys, is_secret, keep_only_encrypted};
use unsynced::UnsyncedPaths;

/// How long a pod with stored copies of its objects waits for the server after its start.
pub const PATIENCE_WITH_KEPT: Duration = Duration::from_secs(3);

/// The place of the checkpoints in the kubelet's directory.
pub const DIRECTORY: &str = "checkpoints";

/// The directory of all pods.
pub struct Checkpoint {
    directory: PathBuf,
    keys: SecretKeys,
    unsynced: Arc<UnsyncedPaths>,
}

impl Checkpoint {
    /// `keys` encrypt the Secrets and tokens. Copies that they cannot read are deleted.
    pub fn open(directory: PathBuf, keys: SecretKeys) -> std::io::Result<Self> {
        make_private(&directory)?;
        keep_only_encrypted(&directory, &keys)?;
        let turn = secret_files::CHANGING.lock();
        remove_temporary_files(&directory);
        drop(turn);
        let unsynced = Arc::<UnsyncedPaths>::default();
        unsynced.add(&directory);
        Ok(Self { directory, keys, unsynced })
    }

    fn path(&self, uid: &str) -> PathBuf {
        self.directory.join(format!("{uid}.json"))
    }

    /// Saves the pod. Of its status only the start time and the names of its claims are kept; the rest is read from the
    /// runtime. Unchanged pods are not written again. A finished pod is removed, or it would run again. Returns false
    /// if the write failed.
    pub fn save(&self, pod: &Pod) -> bool {
        if !is_safe_name(pod.uid()) || pod.is_mirror() {
            return true;
        }
        if pod.is_terminal() {
            self.remove(pod.uid());
            return true;
        }
        let mut kept = pod.clone();
        kept.metadata.managed_fields = None;
        kept.metadata.resource_version = None;
        if let Some(status) = &mut kept.status {
            *status = k8s_openapi::api::core::v1::PodStatus {
                start_time: status.start_time.take(),
                resource_claim_statuses: status.resource_claim_statuses.take(),
                extended_resource_claim_status: status.extended_resource_claim_status.take(),
                ..Default::default()
            };
        }
        let written = write_unsynced(&self.path(pod.uid()), &kept, &self.unsynced);
        written.inspect_err(|error| warn_once!((), error, pod = pod.describe(), "cannot checkpoint pod")).is_ok()
    }

    /// Makes everything that was saved or removed so far outlive a power cut.
    pub async fn flush(&self) -> std::io::Result<()> {
        let flushed = self.unsynced.clone().sync().await;
        flushed.inspect_err(|error| warn_once!((), error, "cannot flush the checkpoints of pods to the disk"))
    }

    /// Flushes after every change, until dropped.
    pub async fn keep_flushed(&self) {
        loop {
            self.unsynced.added.notified().await;
            // A failure is logged, and the next change tries again.
            let _ = self.flush().await;
        }
    }

    pub fn remove(&self, uid: &str) {
        if is_safe_name(uid) {
            let was_saved = fs::remove_file(self.path(uid)).is_ok();
            let _turn = secret_files::CHANGING.lock();
            let _ = fs::remove_dir_all(self.directory.join(uid));
            if was_saved {
                self.unsynced.add(&self.path(uid));
            }
        }
    }

    pub fn load(&self) -> Vec<Pod> {
        Self::pods_in(&self.directory)
    }

    /// The saved pods, for another process than the kubelet's.
    pub fn pods_in(directory: &Path) -> Vec<Pod> {
        let files =
            files::or_problem(directory, fs::read_dir(directory)).into_iter().flatten().flatten().map(|e| e.path());
        files.filter(|p| p.extension().is_some_and(|e| e == "json")).filter_map(|path| read(&path)).collect()
    }

    /// Removes all pods that the server does not know.
    pub fn retain(&self, known: &HashSet<String>) {
        for pod in self.load() {
            if !known.contains(pod.uid()) {
                self.remove(pod.uid());
            }
        }
    }

    /// The stored objects of the pod with this uid.
    pub fn of(&self, uid: &str) -> Option<PodObjectCheckpoint> {
        is_safe_name(uid).then(|| PodObjectCheckpoint {
            directory: self.directory.join(uid),
            keys: self.keys.clone(),
            unsynced: self.unsynced.clone(),
        })
    }
}

/// The objects, tokens and variables that a pod got from the server.
#[derive(Clone, Debug)]
pub struct PodObjectCheckpoint {
    directory: PathBuf,
    keys: SecretKeys,
    unsynced: Arc<UnsyncedPaths>,
}

impl PodObjectCheckpoint {
    /// Stores `value` under a name that is unique for the pod. Unchanged values are not written again.
    pub fn keep<T: Serialize>(&self, name: &str, value: &T) {
        if !is_safe_name(name) || (is_secret(name) && self.keys.active().is_none()) {
            return;
        }
        let is_first = !self.directory.exists();
        let kept = make_private(&self.directory).and_then(|()| self.write(name, value));
        if is_first {
            self.unsynced.add(&self.directory);
        }
        if let Err(error) = kept {
            warn_once!((), error, name, "cannot checkpoint an object of a pod");
        }
    }

    fn write<T: Serialize>(&self, name: &str, value: &T) -> std::io::Result<()> {
        let path = self.path(name);
        if !is_secret(name) {
            return write_unsynced(&path, value, &self.unsynced);
        }
        if secret_files::write_changed(&path, &text_of(value)?, &self.keys)? {
            self.unsynced.add(&path);
        }
        Ok(())
    }

    pub fn recall<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let path = is_safe_name(name).then(|| self.path(name))?;
        if is_secret(name) { json::from_slice(&secret_files::read(&path, &self.keys)?).ok() } else { read(&path) }
    }

    fn path(&self, name: &str) -> PathBuf {
        let extension = if is_secret(name) { secret_files::EXTENSION } else { "json" };
        // A file's name has at most 255 bytes, and an object's name alone may have 253.
        if name.len() > 250 {
            return self.directory.join(format!("{name:.40}-{}.{extension}", pki::fingerprint(name.as_bytes())));
        }
        self.directory.join(format!("{name}.{extension}"))
    }
}

/// Removes the leftovers of writes that a crash interrupted. Nothing may write meanwhile.
pub fn remove_temporary_files(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_temporary_files(&entry.path());
        } else if durable::is_temporary(&entry.file_name().to_string_lossy())
            && let Err(error) = fs::remove_file(entry.path())
        {
            warn_once!((), error, "cannot remove a temporary file");
        }
    }
}

fn make_private(directory: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    // The directory may have been created by a version that did not restrict it.
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700))
}

fn text_of<T: Serialize>(value: &T) -> std::io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&json::to_value(value)?)?)
}

/// The value as JSON, unless the file already has this content.
fn changed_text<T: Serialize>(path: &Path, value: &T) -> std::io::Result<Option<Vec<u8>>> {
    Ok(Some(text_of(value)?).filter(|text| !fs::read(path).is_ok_and(|before| before == *text)))
}

/// Replaces the file atomically and waits for the disk, unless it already has this content.
pub fn write_changed<T: Serialize>(path: &Path, value: &T) -> std::io::Result<()> {
    let Some(text) = changed_text(path, value)? else { return Ok(()) };
    durable::write_private(path, &text).map_err(std::io::Error::from)
}

/// The same, but leaves the wait for the disk to the next batch.
fn write_unsynced<T: Serialize>(path: &Path, value: &T, unsynced: &UnsyncedPaths) -> std::io::Result<()> {
    let Some(text) = changed_text(path, value)? else { return Ok(()) };
    durable::write_unsynced(path, &text)?;
    unsynced.add(path);
    Ok(())
}

/// Like [`try_read`], but a file that cannot be read gives `None` too, and is a problem in the status.
pub fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    parse(path, &files::or_problem(path, fs::read(path))?)
}

/// `None` if the file is missing, or damaged as after a power cut; the latter is logged.
pub fn try_read<T: DeserializeOwned>(path: &Path) -> std::io::Result<Option<T>> {
    Ok(files::read(path)?.and_then(|text| parse(path, &text)))
}

fn parse<T: DeserializeOwned>(path: &Path, text: &[u8]) -> Option<T> {
    let text = std::str::from_utf8(text).map_err(serde::de::Error::custom);
    let parsed = text.and_then(json::from_str);
    parsed.map_err(|error| tracing::warn!(path = %path.display(), %error, "skipping unreadable checkpoint")).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(phase: &str) -> Pod {
        let pod = json!({"metadata": {"name": "p", "uid": "u", "resourceVersion": "7"}, "status": {"phase": phase}});
        serde_json::from_value(pod).expect("a pod")
    }

    fn keys() -> SecretKeys {
        let keys = SecretKeys::default();
        keys.set(pki::SecretKey::generate().ok(), Vec::new());
        keys
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("it is there").permissions().mode() & 0o777
    }

    #[test]
    fn pods_are_saved_and_forgotten() {
        let directory = tempfile::tempdir().expect("a directory");
        let checkpoint = Checkpoint::open(directory.path().join("c"), keys()).expect("opened");
        checkpoint.save(&pod("Running"));
        let loaded = checkpoint.load();
        assert_eq!(loaded.first().map(|p| p.name().to_owned()).as_deref(), Some("p"));
        assert_eq!(loaded.first().and_then(|p| p.metadata.resource_version.clone()), None);
        checkpoint.retain(&HashSet::new());
        assert!(checkpoint.load().is_empty());
    }

    #[test]
    fn a_pod_that_ended_does_not_run_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let checkpoint = Checkpoint::open(directory.path().join("c"), keys()).expect("opened");
        checkpoint.save(&pod("Running"));
        checkpoint.save(&pod("Failed"));
        assert!(checkpoint.load().is_empty());
    }

    #[test]
    fn damaged_files_are_skipped() {
        let directory = tempfile::tempdir().expect("a directory");
        let read_text = |text: &[u8]| {
            let path = directory.path().join("text.json");
            fs::write(&path, text).expect("written");
            read::<String>(&path)
        };
        assert_eq!(read_text(b"\"a\"").as_deref(), Some("a"));
        assert_eq!(read_text(b"\"\xff\""), None);
        assert_eq!(read_text(b"\""), None);
        assert_eq!(read::<String>(&directory.path().join("missing.json")), None);
    }

    #[test]
    fn what_a_pod_was_given_is_for_the_owner_alone_and_goes_with_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let checkpoint = Checkpoint::open(directory.path().join("c"), keys()).expect("opened");
        checkpoint.save(&pod("Running"));
        let given = checkpoint.of("u").expect("a safe name");
        assert_eq!(given.recall::<String>("secret-s"), None);
        given.keep("secret-s", &"first");
        given.keep("secret-s", &"second");
        assert_eq!(given.recall::<String>("secret-s").as_deref(), Some("second"));
        assert_eq!(mode(&directory.path().join("c/u.json")), 0o600);
        assert_eq!(mode(&directory.path().join("c/u")), 0o700);
        assert_eq!(mode(&directory.path().join("c/u/secret-s.enc")), 0o600);
        given.keep("../out", &"no");
        assert!(!directory.path().join("c/out.json").exists());
        checkpoint.remove("u");
        assert_eq!(given.recall::<String>("secret-s"), None);
        assert!(checkpoint.of("..").is_none());
    }

    #[tokio::test]
    async fn every_change_is_flushed_once() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoint = Checkpoint::open(directory.path().into(), keys()).unwrap();
        let save = || {
            checkpoint.save(&pod("Running"));
            checkpoint.of("u").unwrap().keep("services", &1);
            checkpoint.of("u").unwrap().keep("token-1", &1);
        };
        let steps: [(&dyn Fn(), &[&str]); 4] = [
            (&save, &["", "u", "u/services.json", "u/token-1.enc", "u.json"]),
            (&save, &[]),
            (&|| checkpoint.remove("u"), &["", "u.json"]),
            (&|| checkpoint.remove("u"), &[]),
        ];
        for (step, expected) in steps {
            checkpoint.flush().await.unwrap();
            step();
            assert_eq!(
                checkpoint.unsynced.paths(),
                Vec::from_iter(expected.iter().map(|path| directory.path().join(path)))
            );
        }
    }

    #[test]
    fn objects_with_the_longest_names_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let given = Checkpoint::open(directory.path().into(), keys()).unwrap().of("u").unwrap();
        let name = |number: u8| format!("secret-{number:0>253}");
        (1..3).for_each(|number| given.keep(&name(number), &number));
        assert_eq!([given.recall(&name(1)), given.recall(&name(2))], [Some(1), Some(2)]);
    }

    #[test]
    fn a_start_removes_the_leftovers_of_a_crash() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("uid")).unwrap();
        let files = ["uid.json", ".uid.json.1.tmp", "uid/.secret-a.json.1.tmp"].map(|name| directory.path().join(name));
        files.iter().for_each(|file| fs::write(file, "").unwrap());
        Checkpoint::open(directory.path().to_owned(), keys()).unwrap();
        assert_eq!(files.map(|file| file.exists()), [true, false, false]);
    }
}

//! The copies of Secrets and tokens. Each is encrypted and bound to its pod and name. Without a key, none is written.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use apimachinery::node_features::SecretCopies;
use component_base::durable;
use parking_lot::Mutex;
use pki::SecretKeys;

pub(super) const EXTENSION: &str = "enc";

/// Held while such files change, so that a change of the key neither misses a copy nor brings an older one back.
pub(super) static CHANGING: Mutex<()> = Mutex::new(());

/// The keys for a node's copies, and whose they are. By default there are none.
#[derive(Clone, Debug, Default)]
pub struct CopyKeys {
    pub copies: SecretCopies,
    pub keys: SecretKeys,
}

/// Whether an object with this name in the checkpoint is a Secret or a token.
pub fn is_secret(name: &str) -> bool {
    name.starts_with("secret-") || name.starts_with("token-")
}

/// The pod's uid and the file's name. The data directory may move.
fn binding(path: &Path) -> Vec<u8> {
    Vec::from_iter(path.iter().rev().take(2).map(|part| part.as_bytes())).join(&b'/')
}

pub(super) fn read(path: &Path, keys: &SecretKeys) -> Option<Vec<u8>> {
    keys.decrypt(&binding(path), &fs::read(path).ok()?).ok()
}

/// Writes the copy unless it has this content, and does not wait for the disk. Returns whether the file has changed.
pub(super) fn write_changed(path: &Path, text: &[u8], keys: &SecretKeys) -> io::Result<bool> {
    let _turn = CHANGING.lock();
    if read(path, keys).is_some_and(|before| before == text) {
        return Ok(false);
    }
    write(path, text, keys)
}

fn write(path: &Path, text: &[u8], keys: &SecretKeys) -> io::Result<bool> {
    let Some(encrypted) = keys.encrypt(&binding(path), &[text]).map_err(io::Error::other)? else { return Ok(false) };
    durable::write_unsynced(path, &encrypted)?;
    Ok(true)
}

/// Leaves only copies with the active key in the checkpoints at `directory`, and waits for the disk. Those with an earlier
/// key are encrypted anew. All others are deleted, such as the plain ones of version 0.6.0. The kubelet may run meanwhile.
pub fn keep_only_encrypted(directory: &Path, keys: &SecretKeys) -> io::Result<()> {
    let mut changed = Vec::new();
    let turn = CHANGING.lock();
    for pod in entries(directory)? {
        let before = changed.len();
        for file in entries(&pod)? {
            // The name of a temporary file begins with a dot.
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            if is_secret(name.trim_start_matches('.')) && renew_or_delete(&file, keys)? {
                changed.push(file);
            }
        }
        if changed.len() > before {
            changed.push(pod);
        }
    }
    drop(turn);
    changed.iter().try_for_each(|path| super::unsynced::sync_path(path))
}

/// Returns whether the file has changed.
fn renew_or_delete(file: &Path, keys: &SecretKeys) -> io::Result<bool> {
    if let Some(active) = keys.active().filter(|_| file.extension().is_some_and(|end| end == EXTENSION)) {
        if fs::read(file).is_ok_and(|encrypted| SecretKeys::id_of(&encrypted) == active) {
            return Ok(false);
        }
        // A copy that cannot be written anew, as on a full disk, must not stay with its earlier key.
        if read(file, keys).is_some_and(|text| write(file, &text, keys).is_ok()) {
            return Ok(true);
        }
    }
    fs::remove_file(file).map(|()| true)
}

/// The paths in a directory; none if there is no such directory.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(Vec::new()),
        found => found?.map(|entry| Ok(entry?.path())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use pki::SecretKey;

    use super::super::Checkpoint;
    use super::*;

    const NAMES: [&str; 3] = ["secret-a", "token-1", "configmap-a"];

    fn keys_with(key: &SecretKey) -> SecretKeys {
        let keys = SecretKeys::default();
        keys.set(Some(key.clone()), Vec::new());
        keys
    }

    fn keep_all(directory: &Path, keys: SecretKeys) {
        let given = Checkpoint::open(directory.into(), keys).unwrap().of("u").unwrap();
        NAMES.iter().for_each(|name| given.keep(name, &"canary"));
    }

    /// Which of the objects a new start finds.
    fn recalled(directory: &Path, keys: SecretKeys) -> [bool; 3] {
        let given = Checkpoint::open(directory.into(), keys).unwrap().of("u").unwrap();
        NAMES.map(|name| given.recall::<String>(name).is_some_and(|text| text == "canary"))
    }

    fn files(directory: &Path) -> Vec<String> {
        let paths = entries(&directory.join("u")).unwrap();
        let mut names = Vec::from_iter(paths.iter().map(|path| path.file_name().unwrap().display().to_string()));
        names.sort();
        names
    }

    #[test]
    fn copies_are_encrypted_and_go_with_their_key() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let key = SecretKey::generate().unwrap();
        for later in [SecretKeys::default(), keys_with(&SecretKey::generate().unwrap())] {
            keep_all(directory, keys_with(&key));
            for name in ["u/secret-a.enc", "u/token-1.enc"] {
                assert!(!String::from_utf8_lossy(&fs::read(directory.join(name)).unwrap()).contains("canary"));
            }
            assert_eq!(recalled(directory, keys_with(&key)), [true; 3]);
            assert_eq!(recalled(directory, later), [false, false, true]);
            assert_eq!(files(directory), ["configmap-a.json"]);
        }
    }

    #[test]
    fn without_a_key_no_copy_is_written() {
        let directory = tempfile::tempdir().unwrap();
        keep_all(directory.path(), SecretKeys::default());
        assert_eq!(files(directory.path()), ["configmap-a.json"]);
    }

    #[test]
    fn plain_copies_are_deleted_also_if_their_pod_is_gone() {
        for keys in [SecretKeys::default(), keys_with(&SecretKey::generate().unwrap())] {
            let directory = tempfile::tempdir().unwrap();
            let pod = directory.path().join("u");
            fs::create_dir(&pod).unwrap();
            for name in ["secret-a.json", "secret-b.enc.json", "token-1.json", ".secret-a.json.1.tmp", "services.json"]
            {
                fs::write(pod.join(name), "{}").unwrap();
            }
            keep_only_encrypted(directory.path(), &keys).unwrap();
            assert_eq!(files(directory.path()), ["services.json"]);
        }
    }

    #[test]
    fn copies_follow_a_new_key() {
        let directory = tempfile::tempdir().unwrap();
        let keys = keys_with(&SecretKey::generate().unwrap());
        keep_all(directory.path(), keys.clone());
        let next = SecretKey::generate().unwrap();
        keys.set(Some(next.clone()), Vec::new());
        keep_only_encrypted(directory.path(), &keys).unwrap();
        assert_eq!(recalled(directory.path(), keys_with(&next)), [true; 3]);
    }
}

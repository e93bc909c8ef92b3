//! Looks for Secrets without the current key, in a server's state and in the raw bytes of its store's files.

use std::io;
use std::path::{Path, PathBuf};

use memchr::memmem;
use pki::Pki;
use serde::{Deserialize, Serialize};
use storage::Storage;

/// What one server has found. It looks only if Secrets are encrypted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServerInspection {
    /// The number of Secrets that do not have the current key.
    pub outdated_secrets: usize,
    /// The files have a version of a Secret in plain text.
    pub has_plain_text: bool,
    /// The files have a version of a Secret with one of the `previous_keys`.
    pub has_earlier_versions: bool,
    /// The IDs of the keys that only decrypt.
    pub previous_keys: Vec<String>,
    /// A new key is known, but does not encrypt yet.
    pub has_next_key: bool,
    /// The snapshots and directories of stores that a restore, a reset or a join has replaced. Nothing changes them.
    #[serde(rename = "oldFolders")]
    pub old_directories: Vec<PathBuf>,
}

impl ServerInspection {
    /// Blocks on the disk.
    pub(crate) fn of(pki: &Pki, storage: &Storage, data_dir: &Path) -> io::Result<Self> {
        let keys = pki.keys();
        let mut found = Self {
            previous_keys: keys.previous_secrets_keys(),
            has_next_key: keys.has_next_secrets_key(),
            old_directories: backup::replaced::places(data_dir).map_err(io::Error::other)?,
            ..Self::default()
        };
        let Some((current, _)) = keys.secrets_key() else { return Ok(found) };
        let by_key = storage.encrypted_by_key();
        found.outdated_secrets = by_key.iter().filter(|(id, _)| *id != current).map(|(_, count)| count).sum();
        storage.search_files(|bytes| {
            found.has_plain_text |= has_plain_secret(bytes);
            found.has_earlier_versions |=
                storage::key_ids_in(bytes).any(|id| found.previous_keys.iter().any(|previous| previous == id));
        })?;
        Ok(found)
    }

    pub(crate) fn needs_only_current_key(&self) -> bool {
        self.outdated_secrets == 0 && !self.has_earlier_versions
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.needs_only_current_key() && !self.has_plain_text
    }
}

/// In the files, a body is JSON with sorted keys. It follows its length, whose last byte is zero, and has no zero itself.
/// No other kind of the core group can contain an object of the kind Secret.
fn has_plain_secret(bytes: &[u8]) -> bool {
    let kind = memmem::Finder::new(br#""kind":"Secret","metadata":{"#);
    memmem::find_iter(bytes, b"\0{\"apiVersion\":\"v1\",").any(|at| {
        let rest = &bytes[at + 1..];
        kind.find(&rest[..memchr::memchr(0, rest).unwrap_or(rest.len())]).is_some()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use storage::{NewObject, SelectorAttributes};

    use super::*;

    fn in_file(objects: &[&Value]) -> Vec<u8> {
        let bodies = objects.iter().map(|object| NewObject::encode(object, SelectorAttributes::default()).body);
        bodies.flat_map(|body| [&(body.len() as u32).to_le_bytes()[..], &body].concat()).collect()
    }

    #[test]
    fn a_plain_secret_is_found_and_the_mention_of_one_is_not() {
        let secret =
            json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "a" }, "data": { "a": "Yg==" } });
        let quoted = json!({ "apiVersion": "v1", "kind": "ConfigMap", "data": { "a": secret.to_string() } });
        let event = json!({ "apiVersion": "v1", "kind": "Event", "involvedObject": { "kind": "Secret", "name": "a" } });
        let template = json!({ "apiVersion": "example.com/v1", "kind": "Template", "spec": secret });
        assert!(!has_plain_secret(&in_file(&[&quoted, &event, &template])));
        assert!(has_plain_secret(&in_file(&[&quoted, &secret, &template])));
    }

    #[test]
    fn key_ids_are_found_in_the_log_and_in_the_checkpoint() {
        let bytes = b"\0sealed::0123abcd....\0sealed:417:4567cdef....\"sealed:1:89abcdef\"\0sealed:2:cut";
        assert_eq!(storage::key_ids_in(bytes).collect::<Vec<_>>(), ["0123abcd", "4567cdef"]);
    }
}

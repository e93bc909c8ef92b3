//! Encryption of objects at rest. They are encrypted before they are proposed, so the log, checkpoints, snapshots and
//! the connections between servers have only the ciphertext. Keys, labels and selectable fields stay readable.
//!
//! An encrypted body is `sealed:`, the revision, `:`, and a text of [`SecretKeys`]. That text has the offset of the
//! revision in the object (4 bytes, little-endian) and the object, and is bound to the object's key.

use std::sync::Arc;

use mvcc::{Operation, Record};
use pki::SecretKeys;

use crate::StoredObject;
use crate::sealed::{MARK, SealedBody};

/// The start of the keys of the servers' own records that are encrypted too.
pub(crate) const PRIVATE_KEYS: &[u8] = b"/coracle/private/";

/// Which objects are encrypted, and with which keys.
#[derive(Clone, Debug, Default)]
pub struct Encryption {
    /// The common start of their keys.
    pub prefix: &'static str,
    pub keys: SecretKeys,
}

/// The IDs of the keys of all encrypted bodies in raw bytes of the store's files. There, a body follows its length, whose
/// last byte is zero.
pub fn key_ids_in(bytes: &[u8]) -> impl Iterator<Item = &str> {
    memchr::memmem::find_iter(bytes, b"\0sealed:").filter_map(|at| {
        let rest = &bytes[at + 1 + MARK.len()..];
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        Some(SecretKeys::id_of(rest[digits..].strip_prefix(b":")?)).filter(|id| !id.is_empty())
    })
}

impl Encryption {
    pub(crate) fn protects(&self, operation: &Operation) -> bool {
        let Operation::Put { key, .. } = operation else { return false };
        key.starts_with(self.prefix.as_bytes()) || key.starts_with(PRIVATE_KEYS)
    }

    /// Encrypts the body of a write, if its object is protected and there is a key.
    pub(crate) fn seal(&self, operation: &mut Operation) -> Result<(), pki::Error> {
        if self.protects(operation)
            && let Operation::Put { key, body, stamp_at, .. } = operation
            && let Some(text) = self.keys.encrypt(key, &[&stamp_at.to_le_bytes(), body])?
        {
            (*body, *stamp_at) = ([MARK, b":", &text].concat().into(), MARK.len() as u32);
        }
        Ok(())
    }

    /// The object of a record, which is decrypted when its body is first read. If that fails, the body is no JSON: clients
    /// must get an error, not an empty or missing object.
    pub fn open(&self, record: Arc<Record>) -> StoredObject {
        self.open_with(record, false)
    }

    /// Like [`Self::open`], for a record that many watchers read: only the first one decrypts it.
    pub(crate) fn open_shared(&self, record: Arc<Record>) -> StoredObject {
        self.open_with(record, true)
    }

    fn open_with(&self, record: Arc<Record>, is_shared: bool) -> StoredObject {
        let sealed = SealedBody::of(&record, &self.keys, is_shared);
        StoredObject::with_seal(record, sealed)
    }
}

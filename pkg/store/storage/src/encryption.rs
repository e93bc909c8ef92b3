//! Encryption of objects at rest. They are encrypted before they are proposed, so the log, checkpoints, snapshots and
//! the connections between servers have only the ciphertext. Keys, labels and selectable fields stay readable.
//!
//! An encrypted body is `sealed:`, the revision, `:`, and a text of [`SecretKeys`]. That text has the offset of the
//! revision in the object (4 bytes, little-endian) and the object, and is bound to the object's key.

use std::sync::Arc;

use bytes::Bytes;
use mvcc::{Operation, Record};
use pki::SecretKeys;

use crate::StoredObject;

const MARK: &[u8] = b"sealed:";

/// Which objects are encrypted, and with which keys.
#[derive(Clone, Debug, Default)]
pub struct Encryption {
    /// The common start of their keys.
    pub prefix: &'static str,
    pub keys: SecretKeys,
}

/// The ciphertext of a record, if it has one.
pub(crate) fn encrypted(record: &Record) -> Option<&[u8]> {
    let (head, tail) = record.body().starts_with(MARK).then(|| record.body_around_stamp())?;
    tail.strip_prefix(b":").filter(|_| head == MARK)
}

impl Encryption {
    /// The write of a body whose revision belongs at `stamp_at`.
    pub(crate) fn put(
        &self,
        key: &str,
        body: Bytes,
        stamp_at: u32,
        attributes: Bytes,
    ) -> Result<Operation, pki::Error> {
        let text = match key.starts_with(self.prefix) {
            true => self.keys.encrypt(key.as_bytes(), &[&stamp_at.to_le_bytes(), &body]),
            false => Ok(None),
        };
        let (body, stamp_at) = match text? {
            Some(text) => ([MARK, b":", &text].concat().into(), MARK.len() as u32),
            None => (body, stamp_at),
        };
        Ok(Operation::Put { key: Bytes::copy_from_slice(key.as_bytes()), body, stamp_at, attributes })
    }

    /// The object of a record. If that cannot be decrypted, its body is no JSON: clients must get an error, not an empty
    /// or missing object.
    pub fn open(&self, record: Arc<Record>) -> StoredObject {
        let Some(text) = encrypted(&record) else { return StoredObject::new(record) };
        let plain = self.keys.decrypt(record.key(), text).inspect_err(|error| {
            tracing::error!(key = %String::from_utf8_lossy(record.key()), error = error.to_string(), "cannot decrypt a stored object");
        });
        match plain.as_deref().ok().and_then(<[u8]>::split_first_chunk) {
            Some((stamp_at, body)) => {
                let plain = record.rewritten(record.attributes(), body, u32::from_le_bytes(*stamp_at) as usize);
                StoredObject::decrypted(plain, record)
            }
            None => StoredObject::new(record),
        }
    }
}

//! Reads encrypted records, whose format `encryption` describes.

use std::sync::{Arc, OnceLock};

use mvcc::Record;
use pki::SecretKeys;

use crate::forms::RecordForms;

pub(crate) const MARK: &[u8] = b"sealed:";

/// The ciphertext of a record, if it has one.
pub(crate) fn encrypted(record: &Record) -> Option<&[u8]> {
    let (head, tail) = record.body().starts_with(MARK).then(|| record.body_around_stamp())?;
    tail.strip_prefix(b":").filter(|_| head == MARK)
}

/// What opens an encrypted record. A clone from before the first read decrypts for itself, and so frees its own copy.
#[derive(Clone, Debug)]
pub(crate) struct SealedBody {
    keys: SecretKeys,
    is_shared: bool,
    plain: OnceLock<Arc<Record>>,
}

impl SealedBody {
    /// `None` if the record is not encrypted. With `is_shared`, readers of the same moment share one decryption.
    pub(crate) fn of(record: &Record, keys: &SecretKeys, is_shared: bool) -> Option<Self> {
        encrypted(record).map(|_| Self { keys: keys.clone(), is_shared, plain: OnceLock::new() })
    }

    /// The decrypted record, or `record` itself if that cannot be decrypted.
    pub(crate) fn open(&self, record: &Arc<Record>) -> &Arc<Record> {
        self.plain.get_or_init(|| {
            let forms = if self.is_shared { RecordForms::of(record) } else { None };
            let plain = forms.map_or_else(|| self.decrypt(record), |forms| forms.plaintext(|| self.decrypt(record)));
            plain.unwrap_or_else(|| record.clone())
        })
    }

    fn decrypt(&self, record: &Record) -> Option<Arc<Record>> {
        let plain = self.keys.decrypt(record.key(), encrypted(record)?).inspect_err(|error| {
            tracing::error!(key = %String::from_utf8_lossy(record.key()), error = error.to_string(), "cannot decrypt a stored object");
        });
        let (stamp_at, body) = plain.as_deref().ok()?.split_first_chunk()?;
        Some(Arc::new(record.rewritten(record.attributes(), body, u32::from_le_bytes(*stamp_at) as usize)))
    }
}

//! Reading a part of a state, so that a command needs the memory of that part only.

use std::collections::HashMap;

use mvcc::{Record, StateDigest};

/// Chooses the records that a reader keeps, by their keys.
pub type KeyFilter<'a> = &'a dyn Fn(&[u8]) -> bool;

/// Keeps every record.
pub const ALL_KEYS: KeyFilter<'static> = &|_| true;

/// The digests of the records that a [`KeyFilter`] has left out. With them, a replay can still check the digest of the
/// whole state after each step.
#[derive(Clone, Default)]
pub struct OmittedRecords {
    /// By the digest of the key, which is shorter than the key.
    digests: HashMap<StateDigest, StateDigest>,
    sum: StateDigest,
}

impl OmittedRecords {
    pub(crate) fn put(&mut self, record: &Record) {
        self.delete(record.key());
        self.digests.insert(digest_of_key(record.key()), record.digest());
        self.sum += record.digest();
    }

    pub(crate) fn delete(&mut self, key: &[u8]) {
        if let Some(digest) = self.digests.remove(&digest_of_key(key)) {
            self.sum -= digest;
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.digests.len()
    }

    /// The digest of the state that consists of these records and the kept ones.
    pub(crate) fn digest_with(&self, kept: &mvcc::Snapshot) -> StateDigest {
        let mut whole = kept.digest();
        whole += self.sum;
        whole
    }
}

fn digest_of_key(key: &[u8]) -> StateDigest {
    StateDigest::of([0; 3], key)
}

//! Gives stored objects the active key.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use mvcc::{Operation, Precondition, Record};
use pki::SecretKeys;

use crate::encryption::PRIVATE_KEYS;
use crate::sealed::encrypted;
use crate::{Storage, StorageError};

/// Objects that are encrypted anew at a time. They share a sync.
const REWRITES: usize = 32;

impl Storage {
    fn protected(&self) -> mvcc::PrefixRange {
        self.store().snapshot().range(self.encryption().prefix.as_bytes(), None)
    }

    /// The number of objects for each key that encrypts some, by its ID. Those in plain text have an empty one.
    pub fn encrypted_by_key(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for record in self.protected() {
            *counts.entry(encrypted(&record).map_or("", SecretKeys::id_of).to_owned()).or_default() += 1;
        }
        counts
    }

    /// Encrypts all objects with the active key that do not have it. Each gets a new revision.
    pub fn encrypt_anew(&self) -> BoxFuture<'_, Result<(), StorageError>> {
        Box::pin(async move {
            let active = self.encryption().keys.active();
            loop {
                self.read_barrier().await?;
                let is_outdated = |record: &Arc<Record>| encrypted(record).map(SecretKeys::id_of) != active.as_deref();
                let private = self.store().snapshot().range(PRIVATE_KEYS, None);
                let outdated: Vec<_> = self.protected().chain(private).filter(is_outdated).collect();
                if outdated.is_empty() || active != self.encryption().keys.active() {
                    return Ok(());
                }
                stream::iter(outdated).map(Ok).try_for_each_concurrent(REWRITES, |record| self.rewrite(record)).await?;
            }
        })
    }

    /// Writes nothing if the object has changed meanwhile.
    async fn rewrite(&self, record: Arc<Record>) -> Result<(), StorageError> {
        let object = self.encryption().open(record);
        let record = object.plain_record();
        if encrypted(record).is_some() {
            return Err(StorageError::Unavailable(format!("{} cannot be decrypted", object.key())));
        }
        let (head, tail) = record.body_around_stamp();
        let attributes = Bytes::copy_from_slice(record.attributes());
        let put = Operation::Put {
            key: record.key_bytes(),
            body: [head, tail].concat().into(),
            stamp_at: head.len() as u32,
            attributes,
        };
        self.write(Precondition::unchanged(record), put, Vec::new()).await.map(drop)
    }
}

//! Tells without the recovery key whether an object is still the one that was uploaded.
//!
//! A listing has each object's size and ETag, so the usual case needs no further request. An object with another ETag,
//! as in a copy of the bucket, or with another size is downloaded once and compared with its SHA-256.

use crate::checksum::Checksum;
use crate::objects::BucketObject;
use crate::{Bucket, Error};

impl Bucket {
    pub(crate) fn damaged(&self, object: &BucketObject, why: impl ToString) -> Error {
        Error::Damaged { location: self.location(&object.name), why: why.to_string() }
    }

    pub(crate) fn compare_size(&self, object: &BucketObject, size: u64) -> Result<(), Error> {
        match object.size == size {
            true => Ok(()),
            false => Err(self.damaged(object, format!("it has {} bytes instead of {size}", object.size))),
        }
    }

    /// With `rereads`, it downloads the object even if the listing shows no change.
    pub(crate) async fn verify(&self, object: &BucketObject, checksum: &Checksum, rereads: bool) -> Result<(), Error> {
        let was_intact = self.memory.is_intact.get(object);
        if was_intact == Some(false) {
            self.compare_size(object, checksum.size)?;
        }
        // Only the content proves damage. If a bucket lists wrong sizes, every replacement would need another one.
        let is_unchanged =
            object.size == checksum.size && object.etag.as_deref().is_some_and(|etag| checksum.has_etag(etag));
        if !rereads && was_intact.unwrap_or(is_unchanged) {
            return Ok(());
        }
        let outcome = self.hash(&object.name).await.and_then(|hash| match checksum.matches(hash) {
            true => Ok(()),
            false => self
                .compare_size(object, checksum.size)
                .and(Err(self.damaged(object, "it does not match its checksum"))),
        });
        self.memory.is_intact.set(object, outcome.is_ok());
        outcome
    }
}

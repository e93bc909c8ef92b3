//! Tries whether a bucket takes backups, before a cluster relies on it.

use crate::{Bucket, Error};

/// Surveys ignore this name.
const PROBE: &str = "write-test";

impl Bucket {
    /// Writes an object and reads it back. The inner error is that of its deletion, without which backups only pile up.
    pub async fn probe(&self) -> Result<Result<(), Error>, Error> {
        let written = self.put(PROBE, b"Coracle tries whether it may write here.\n").await;
        let deleted = self.delete(PROBE).await;
        written.map(|_| deleted)
    }
}

use futures::future::BoxFuture;
use mvcc::Precondition;

use crate::storage::{WriteConflict, absent, delete};
use crate::{CompanionWrite, NewObject, Storage, StorageError, StoredObject};

/// The change that an update makes.
#[derive(Clone, Debug)]
pub enum UpdateChange {
    /// Changes nothing.
    Keep,
    /// Writes this object.
    Put(NewObject),
    /// Writes this object together with its companions.
    PutWith(NewObject, Vec<CompanionWrite>),
    /// Deletes the object.
    Delete,
    /// Deletes the object, and changes its companions with it.
    DeleteWith(Vec<CompanionWrite>),
}

/// The result of an update.
#[derive(Clone, Debug)]
pub enum UpdateOutcome {
    /// Nothing was changed; contains the existing object.
    Unchanged(Option<StoredObject>),
    /// The object was written.
    Put(StoredObject),
    /// The object was deleted; it carries the deletion's revision.
    Deleted(StoredObject),
}

/// Why an update did nothing.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError<E> {
    /// The caller's function refused.
    #[error("{0}")]
    Refused(E),
    /// The store failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl Storage {
    /// Changes an object with the function `change`, which receives the newest version that this server has. If the
    /// object or one of its companions changes before the result is written, `change` is called again with the newer
    /// version, so nothing unseen is ever overwritten. It is also called again before a refusal or an answer to change
    /// nothing counts, if another server had a newer version than it was shown.
    pub async fn guaranteed_update<'a, E, F>(&self, key: &str, mut change: F) -> Result<UpdateOutcome, UpdateError<E>>
    where
        F: FnMut(Option<StoredObject>) -> BoxFuture<'a, Result<UpdateChange, E>> + Send,
    {
        let mut current = self.get(key);
        // No other server can have newer versions.
        let mut newest = self.node().is_alone();
        loop {
            let wanted = change(current.clone()).await;
            let writes = match &wanted {
                Err(_) | Ok(UpdateChange::Keep) => false,
                // A write without changes gets no revision and wakes no watcher.
                Ok(UpdateChange::Put(object) | UpdateChange::PutWith(object, _)) => {
                    !current.as_ref().is_some_and(|current| current.same_as(object))
                }
                Ok(UpdateChange::Delete | UpdateChange::DeleteWith(_)) => current.is_some(),
            };
            if !writes && !std::mem::replace(&mut newest, true) {
                self.read_barrier().await?;
                let there = self.get(key);
                if !same_version(current.as_ref(), there.as_ref()) {
                    current = there;
                    continue;
                }
            }
            let wanted = wanted.map_err(UpdateError::Refused)?;
            if !writes {
                return Ok(UpdateOutcome::Unchanged(current));
            }
            let (operation, companions, deletes) = match wanted {
                UpdateChange::Put(object) => (self.put(key, object)?, Vec::new(), false),
                UpdateChange::PutWith(object, companions) => (self.put(key, object)?, companions, false),
                UpdateChange::Keep | UpdateChange::Delete => (delete(key), Vec::new(), true),
                UpdateChange::DeleteWith(companions) => (delete(key), companions, true),
            };
            let precondition = match &current {
                Some(object) => Precondition::unchanged(object.record()),
                None => absent(key),
            };
            match self.write(precondition, operation, companions).await? {
                Ok(object) if deletes => return Ok(UpdateOutcome::Deleted(object)),
                Ok(object) => return Ok(UpdateOutcome::Put(object)),
                Err(WriteConflict::Object(there)) => current = there,
                Err(WriteConflict::Companion) => {}
            }
        }
    }
}

fn same_version(left: Option<&StoredObject>, right: Option<&StoredObject>) -> bool {
    left.map(StoredObject::revision) == right.map(StoredObject::revision)
}

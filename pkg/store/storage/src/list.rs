use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use mvcc::{Revision, Snapshot, Store};

use crate::{Encryption, StorageError, StoredObject};

/// The state that a list shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListRevision {
    /// The newest.
    #[default]
    Newest,
    /// The newest, which must not be older than this revision.
    NotOlderThan(u64),
    /// Exactly this revision.
    Exact(u64),
}

/// Selects objects.
pub type Predicate = Arc<dyn Fn(&StoredObject) -> bool + Send + Sync>;

/// Options of a list.
#[derive(Clone, Default)]
pub struct ListOptions {
    pub at: ListRevision,
    /// Only keys after this one, the last key of the previous page.
    pub after: Option<String>,
    /// Maximum number of objects on the page; 0 for no limit.
    pub limit: usize,
    /// Only objects that match; none for all.
    pub predicate: Option<Predicate>,
}

impl fmt::Debug for ListOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListOptions")
            .field("at", &self.at)
            .field("after", &self.after)
            .field("limit", &self.limit)
            .field("predicate", &self.predicate.is_some())
            .finish()
    }
}

/// One page of a list.
#[derive(Clone, Debug)]
pub struct StoredPage {
    /// The objects, ordered by key.
    pub items: Vec<StoredObject>,
    /// The revision of the listed state; further pages must be requested at exactly this one.
    pub revision: Revision,
    /// The `after` option for the next page; none on the last page.
    pub next: Option<String>,
    /// Number of objects after this page, if known. With a predicate it is not.
    pub remaining: Option<u64>,
}

/// The state that `at` refers to.
pub(crate) fn snapshot(store: &Store, at: ListRevision) -> Result<Snapshot, StorageError> {
    match at {
        ListRevision::Newest => Ok(store.snapshot()),
        ListRevision::NotOlderThan(revision) => {
            let snapshot = store.snapshot();
            if snapshot.revision().get() < revision {
                return Err(StorageError::TooLarge { requested: revision, current: snapshot.revision() });
            }
            Ok(snapshot)
        }
        ListRevision::Exact(revision) => {
            store.snapshot_at(revision).map_err(|error| StorageError::out_of_range(error, revision))
        }
    }
}

pub(crate) fn list(
    store: &Store,
    encryption: &Encryption,
    prefix: &str,
    options: &ListOptions,
) -> Result<StoredPage, StorageError> {
    let snapshot = snapshot(store, options.at)?;
    let mut page = StoredPage { items: Vec::new(), revision: snapshot.revision(), next: None, remaining: None };
    let mut range = snapshot.range(prefix.as_bytes(), options.after.as_deref().map(str::as_bytes));
    for record in range.by_ref() {
        let object = encryption.open(record);
        if options.predicate.as_ref().is_some_and(|wanted| !wanted(&object)) {
            continue;
        }
        page.items.push(object);
        if options.limit > 0 && page.items.len() == options.limit {
            break;
        }
    }
    // There are more objects; whether they match is decided by the next page.
    if options.limit > 0
        && page.items.len() == options.limit
        && range.next().is_some()
        && let Some(last) = page.items.last()
    {
        let key = last.key().to_owned();
        if options.predicate.is_none() {
            page.remaining = Some(snapshot.count_after(prefix.as_bytes(), key.as_bytes()) as u64);
        }
        page.next = Some(key);
        // Who asks for one object wants to know how many there are, and reads no further. The history serves the others.
        if options.limit > 1 {
            store.pin(&snapshot, Instant::now());
        }
    }
    Ok(page)
}

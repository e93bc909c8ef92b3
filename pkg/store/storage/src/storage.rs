use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::watch::StoreStart;
use bytes::Bytes;
use mvcc::{Operation, Precondition, Revision, Store, Transaction, WatchFilter};
use raft::{HISTORY_SHARE, Node, OpenError, PeerConfig, Timing};

use crate::{
    CompanionWrite, Encryption, ListOptions, ListRevision, NewObject, StorageError, StoredAttributes, StoredObject,
    StoredPage, Watch, list,
};

pub use raft::{MemberMemory, Statistics, Urgency};

/// A server that lags behind by up to this many log entries can catch up from the log. Beyond that it needs the whole
/// state, which ends its watches.
const ENTRIES_KEPT: u64 = 8192;

/// Configuration of the store.
#[derive(Clone, Debug)]
pub struct Config {
    /// The directory of all its files.
    pub data_dir: PathBuf,
    /// Memory limit for recent changes, which determines how far back watches and exact reads can start.
    pub history_bytes_max: usize,
    /// How long recent changes are kept. Kubernetes keeps them for five to ten minutes, and its conformance test expects
    /// a continue token to have expired before the tenth minute ends.
    pub history_age_max: Duration,
    /// The largest object, in bytes of JSON.
    pub object_bytes_max: usize,
    /// How long a write waits for its turn, and then again for its commit.
    pub write_timeout: Duration,
    /// Log bytes after which a checkpoint is written.
    pub checkpoint_bytes: u64,
    /// How this server's store talks to those of others; none for a single server.
    pub peers: Option<PeerConfig>,
    /// A store without data waits to be added to a group instead of forming its own.
    pub join: bool,
    /// This server wants no vote.
    pub non_voting: bool,
    /// Gets the state before the leader's replaces it, if it may have writes that the leader lacks.
    pub keep_state: Option<raft::KeepState>,
    /// Memory limit for the objects and their history, in bytes; 0 for no limit.
    pub quota_bytes: u64,
    /// The memory of this server. That of the smallest one lowers the limit.
    pub memory: Option<MemberMemory>,
    /// Says which writes go on beyond the limit, within a reserve.
    pub urgency_of: raft::UrgencyOf,
    /// Heartbeats and election timeouts.
    pub timing: Timing,
    /// The program's version, which this server reports to the others.
    pub version: String,
    /// By default, nothing is encrypted.
    pub encryption: Encryption,
}

impl Config {
    /// The default configuration.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let history = mvcc::HistoryLimits::default();
        Self {
            data_dir: data_dir.into(),
            history_bytes_max: history.ring_bytes_max,
            history_age_max: history.ring_age_max,
            object_bytes_max: 3 << 19,
            write_timeout: Duration::from_secs(20),
            checkpoint_bytes: 16 << 20,
            peers: None,
            join: false,
            non_voting: false,
            keep_state: None,
            quota_bytes: 0,
            memory: None,
            urgency_of: |_, _| Urgency::None,
            timing: Timing::default(),
            version: String::new(),
            encryption: Encryption::default(),
        }
    }
}

/// Memory for the history. The store lowers it when it learns of a smaller server.
fn history_bytes(config: &Config) -> usize {
    match config.quota_bytes.min(config.memory.map_or(u64::MAX, MemberMemory::capacity)) / HISTORY_SHARE {
        0 => config.history_bytes_max,
        share => config.history_bytes_max.min(usize::try_from(share).unwrap_or(usize::MAX)),
    }
}

/// What changed before a write could happen, so that it was not done.
pub(crate) enum WriteConflict {
    /// The object itself, with its current version.
    Object(Option<StoredObject>),
    /// A companion.
    Companion,
}

pub(crate) fn absent(key: &str) -> Precondition {
    Precondition::Absent { key: Bytes::copy_from_slice(key.as_bytes()) }
}

pub(crate) fn delete(key: &str) -> Operation {
    Operation::Delete { key: Bytes::copy_from_slice(key.as_bytes()) }
}

/// The store of all objects. Clones share it.
#[derive(Clone)]
pub struct Storage {
    inner: Arc<SharedStorage>,
}

struct SharedStorage {
    node: Node,
    /// The revision and the time at which the store was opened.
    opened: (u64, Instant),
    object_bytes_max: usize,
    encryption: Encryption,
    /// Shared by the writes of protected objects, from their encryption until their outcome.
    sealing: tokio::sync::RwLock<()>,
}

/// An object cannot be encrypted.
impl From<pki::Error> for StorageError {
    fn from(error: pki::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl Storage {
    /// Opens the store of a data directory, and creates it the first time. When this returns, the store of a single
    /// server accepts writes and shows every acknowledged one; with peers, [`Self::ready`] waits for that.
    pub async fn open(config: Config) -> Result<Self, OpenError> {
        let mut node = raft::Config::new(&config.data_dir);
        node.limits.ring_bytes_max = history_bytes(&config);
        node.limits.ring_age_max = config.history_age_max;
        node.proposal_timeout = config.write_timeout;
        node.checkpoint_bytes = config.checkpoint_bytes;
        if config.peers.is_some() {
            node.entries_kept = ENTRIES_KEPT;
        }
        node.peers = config.peers;
        node.join = config.join;
        node.non_voting = config.non_voting;
        node.keep_state = config.keep_state;
        node.timing = config.timing;
        node.version = config.version;
        node.quota_bytes = config.quota_bytes;
        node.memory = config.memory;
        node.urgency_of = config.urgency_of;
        let node = Node::open(node).await?;
        Ok(Self {
            inner: Arc::new(SharedStorage {
                opened: (node.store().revision().get(), Instant::now()),
                node,
                object_bytes_max: config.object_bytes_max,
                encryption: config.encryption,
                sealing: tokio::sync::RwLock::default(),
            }),
        })
    }

    pub(crate) fn node(&self) -> &Node {
        &self.inner.node
    }

    pub(crate) fn encryption(&self) -> &Encryption {
        &self.inner.encryption
    }

    /// Returns when no write of this server is on its way with a key that was replaced before the call.
    pub async fn finish_encrypted_writes(&self) {
        drop(self.inner.sealing.write().await);
    }

    fn object(&self, record: Arc<mvcc::Record>) -> StoredObject {
        self.encryption().open(record)
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        self.inner.node.store()
    }

    /// Creates an object, whose key must not exist.
    pub async fn create(&self, key: &str, object: NewObject) -> Result<StoredObject, StorageError> {
        let created = self.create_with(key, object, Vec::new()).await?;
        created.ok_or_else(|| StorageError::KeyExists { key: key.to_owned() })
    }

    /// Like [`Self::create`], together with changes of other objects in one transaction. `None` if one of these has
    /// changed since it was read; then nothing is written.
    pub async fn create_with(
        &self,
        key: &str,
        object: NewObject,
        companions: Vec<CompanionWrite>,
    ) -> Result<Option<StoredObject>, StorageError> {
        let exists = || StorageError::KeyExists { key: key.to_owned() };
        // If the key exists here there is no need for a log entry. In a group it may have been deleted on another
        // server.
        if self.store().get(key.as_bytes()).is_some() {
            self.read_barrier().await?;
            if self.store().get(key.as_bytes()).is_some() {
                return Err(exists());
            }
        }
        match self.write(absent(key), self.put(key, object)?, companions).await? {
            Ok(stored) => Ok(Some(stored)),
            Err(WriteConflict::Companion) => Ok(None),
            Err(WriteConflict::Object(_)) => Err(exists()),
        }
    }

    pub(crate) fn put(&self, key: &str, object: NewObject) -> Result<Operation, StorageError> {
        let limit = self.inner.object_bytes_max;
        if object.body.len() > limit {
            return Err(StorageError::ObjectTooLarge { bytes: object.body.len(), limit });
        }
        if object.has_reserved_key() {
            return Err(StorageError::ReservedKey(crate::object::RESERVED_KEY));
        }

        let NewObject { body, stamp_at, attributes } = object;
        Ok(Operation::Put {
            key: Bytes::copy_from_slice(key.as_bytes()),
            body,
            stamp_at,
            attributes: attributes.encode(),
        })
    }

    /// Performs one operation if its precondition holds, and changes the companions with it if none has changed since
    /// it was read.
    pub(crate) async fn write(
        &self,
        precondition: Precondition,
        operation: Operation,
        companions: Vec<CompanionWrite>,
    ) -> Result<Result<StoredObject, WriteConflict>, StorageError> {
        let mut transaction = Transaction { preconditions: vec![precondition], operations: vec![operation] };
        for companion in companions {
            let (precondition, operation) = match companion {
                CompanionWrite::Create { key, object } => (absent(&key), self.put(&key, object)?),
                CompanionWrite::Replace { seen, object } => {
                    (Precondition::unchanged(seen.record()), self.put(seen.key(), object)?)
                }
                CompanionWrite::Delete { seen } => (Precondition::unchanged(seen.record()), delete(seen.key())),
            };
            transaction.preconditions.push(precondition);
            transaction.operations.push(operation);
        }
        let encryption = self.encryption();
        let _sealing = match transaction.operations.iter().any(|operation| encryption.protects(operation)) {
            true => Some(self.inner.sealing.read().await),
            false => None,
        };
        transaction.operations.iter_mut().try_for_each(|operation| encryption.seal(operation))?;
        let proposed = self.inner.node.propose(&transaction).await;
        match proposed.map_err(|error| StorageError::from_propose(&error))? {
            mvcc::TransactionOutcome::Committed(events) => match events.first() {
                Some(event) => Ok(Ok(self.object(event.record.clone()))),
                None => Ok(Err(WriteConflict::Object(None))),
            },
            mvcc::TransactionOutcome::Conflict { precondition: 0, current } => {
                Ok(Err(WriteConflict::Object(current.map(|record| self.object(record)))))
            }
            mvcc::TransactionOutcome::Conflict { .. } => Ok(Err(WriteConflict::Companion)),
            mvcc::TransactionOutcome::Malformed(error) => Err(StorageError::Unavailable(error.to_string())),
        }
    }

    /// The newest version of an object on this server, without I/O or parsing. In a group, others may have a newer one:
    /// see [`Self::read_barrier`].
    pub fn get(&self, key: &str) -> Option<StoredObject> {
        self.store().get(key.as_bytes()).map(|record| self.object(record))
    }

    /// Like [`Self::get`], but from the state that `at` refers to, with its revision.
    pub fn get_at(&self, key: &str, at: ListRevision) -> Result<(Option<StoredObject>, Revision), StorageError> {
        let snapshot = list::snapshot(self.store(), at)?;
        Ok((snapshot.get(key.as_bytes()).map(|record| self.object(record)), snapshot.revision()))
    }

    /// Returns when reads show every write that was acknowledged on any server before the call. Free on a single
    /// server; in a group, all concurrent callers share one request to the leader. Fails if no quorum of the servers
    /// is reachable; the state here can still be read, but may be outdated.
    pub async fn read_barrier(&self) -> Result<(), StorageError> {
        self.inner.node.read_barrier().await.map_err(|error| StorageError::from_read(&error))
    }

    /// The objects whose keys start with `prefix` (which ends in `/`), ordered by key, at one revision.
    pub fn list(&self, prefix: &str, options: &ListOptions) -> Result<StoredPage, StorageError> {
        list::list(self.store(), self.encryption(), prefix, options)
    }

    /// Current number of objects whose keys start with `prefix` (which ends in `/`), without reading them.
    pub fn count(&self, prefix: &str) -> usize {
        self.store().snapshot().count_after(prefix.as_bytes(), prefix.as_bytes())
    }

    /// Follows the changes of a prefix after revision `from`, which may be in the future. A prefix that does not end in
    /// `/` is one whole key.
    pub fn watch(&self, prefix: &str, from: u64) -> Result<Watch, StorageError> {
        self.watch_field(prefix, from, None)
    }

    /// Like [`watch`](Self::watch), for a watcher of objects with one value of a field. Most changes of other objects are
    /// skipped, but not all.
    pub fn watch_field(
        &self,
        prefix: &str,
        from: u64,
        field: Option<(&'static str, &str)>,
    ) -> Result<Watch, StorageError> {
        let choice = field.map(|(name, value)| WatchFilter {
            name,
            value: Bytes::copy_from_slice(value.as_bytes()),
            find: StoredAttributes::field_in,
        });
        let watcher = self.store().watch_chosen(prefix.as_bytes(), from, choice);
        watcher
            .map(|watcher| Watch::new(watcher, self.encryption().clone()))
            .map_err(|error| StorageError::out_of_range(error, from))
    }

    /// The revision with which this server opened the store, and how long ago.
    pub fn start(&self) -> StoreStart {
        let (revision, at) = self.inner.opened;
        StoreStart { revision, age: at.elapsed() }
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        self.store().revision()
    }

    /// The oldest revision that watches and exact lists can use.
    pub fn compacted(&self) -> Revision {
        self.store().compacted()
    }

    /// Counters and sizes for metrics.
    pub fn statistics(&self) -> Statistics {
        self.inner.node.statistics()
    }

    /// Stops the store. If this server leads, another one takes over first. Ends all watches, refuses writes, and
    /// releases the data directory.
    pub async fn shutdown(&self) {
        self.inner.node.shutdown().await;
    }
}

//! The revisioned key-value state machine that stores the API's objects.
//!
//! Every committed write has a revision of its own: n writes are n events, in order. The live state is a persistent
//! ordered map, so a snapshot costs one reference count. Recent changes are kept in a ring with limits on bytes and
//! age, from which watches are replayed and older revisions are reconstructed. Its older part is compressed. Changes
//! that have left the ring are compacted.
//!
//! A value is an opaque body plus opaque attributes. A body is changed in only one way, by its *stamp*: the revision
//! that wrote it is inserted as decimal text at an offset chosen by the writer, so that bodies can be served as they
//! are. The store thus knows an offset instead of JSON, and applying a write encodes nothing.
//!
//! The crate knows nothing of Raft, JSON, HTTP, or the meaning of keys, except that watches are grouped by prefixes
//! that end in `/`.
//!
//! Start reading at [`Store::apply`]; then [`RecordMap`](map::RecordMap), [`Snapshot`] and [`Watcher`].

mod codec;
mod digest;
mod feed;
mod groups;
mod history;
mod map;
mod packed;
mod record;
mod revision;
mod ring;
mod snapshot;
mod store;
mod transaction;

pub use codec::MalformedData;
pub use digest::StateDigest;
pub use feed::Watcher;
pub use groups::{Find, WatchEnd, WatchFilter};
pub use record::{Event, EventKind, Record};
pub use revision::Revision;
pub use snapshot::{PrefixRange, Snapshot, SnapshotBuilder};
pub use store::{HistoryLimits, OutOfRange, Statistics, Store};
pub use transaction::{Operation, Precondition, Transaction, TransactionOutcome};

//! The Kubernetes storage contract on top of `mvcc` and `raft`: create, get, list, guaranteed_update, delete, watch.
//! Follows `k8s.io/apiserver/pkg/storage`.
//!
//! Guarantees for callers:
//! - A successful write is on stable storage on a quorum of the servers. Every later read on the same server sees it,
//!   and on any other server after a [`Storage::read_barrier`]. A write that failed did not happen, unless the error is
//!   [`StorageError::Unconfirmed`].
//! - Each write has its own revision, which is part of the object's bytes. Revisions are assigned nowhere else.
//! - A list shows the state at exactly one revision, which it reports; further pages are of the same revision.
//! - A watch from revision r delivers every change of its prefix after r, once, in order, with the previous object; or
//!   it ends with an error that tells the client to list again.
//! - Reads do no disk I/O and no parsing: bodies are served as they were written. Only those of an [`Encryption`]
//!   are decrypted first.
//!
//! The crate knows nothing of HTTP, authentication, kinds or selectors.
//!
//! Start reading at [`Storage`]; then [`NewObject::encode`] for the stored form.

mod attributes;
mod encryption;
mod error;
mod forms;
mod group;
mod list;
mod object;
mod rekey;
mod resource_version;
mod sealed;
mod state;
mod storage;
mod update;
mod watch;

pub use attributes::{SelectorAttributes, StoredAttributes};
pub use encryption::{Encryption, key_ids_in};
pub use error::StorageError;
pub use forms::drop_cached_forms;
pub use list::{ListOptions, ListRevision, Predicate, StoredPage};
pub use mvcc::{EventKind, Revision};
pub use object::{CompanionWrite, NewObject, StoredObject};
pub use raft::{
    Answerer, AskError, EraseError, FileProblem, IntegrityReport, KeepState, Member, MemberRoster, OpenError,
    OutdatedServer, PEER_SERVER_NAME, PacketLoss, PeerConfig, StateReport, Timing, VerifiedFile, verify,
};
pub use resource_version::{InvalidResourceVersion, ResourceVersion};
pub use storage::{Config, MemberMemory, Statistics, Storage, Urgency};
pub use update::{UpdateChange, UpdateError, UpdateOutcome};
pub use watch::{Watch, WatchEnd, WatchEvent};

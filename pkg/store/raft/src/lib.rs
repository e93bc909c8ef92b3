//! Durable, replicated application of transactions to an [`mvcc::Store`], built on openraft, which only this crate
//! uses.
//!
//! A write is acknowledged when its log entry is on stable storage on a quorum and applied. Entries of all concurrent
//! callers go to disk in one frame with one fdatasync. The state is in memory; checkpoints of it go to redb in the
//! background, with the applied index in the same transaction, and the log before a checkpoint is dropped. A single
//! server is a group of one from its first start. It needs no heartbeats and no elections.
//!
//! Every member accepts writes and consistent reads. A write is forwarded to the leader and returns when the member
//! that received it has applied it too, so clients can read their writes there. It is sent to a second leader only if
//! the first certainly did not accept it; otherwise the caller is told that it may still happen. For a read, a member
//! asks the leader for the index to wait for, once for all its concurrent readers. Only the newest state is asked for:
//! reads that accept an older one are served locally, even without a quorum. Revisions are the same on all members,
//! so a client can continue its watch on another one.
//!
//! The crate knows nothing about the meaning of keys and values.
//!
//! Members compare their states by digests that are updated with every change, and a member that differs steps down.
//! Members that have returned from older images of their disks stand back before they overwrite newer data: see `forks`.
//! The state has a size limit, beyond which only writes that shrink it are accepted.
//!
//! Start reading at [`Node::open`]; then `log` (what is durable and when), `machine` and `checkpoint`; for groups
//! `core` (finding the leader), `peer` and `serving` (the network), `members` and `membership_reconciler` (background duties of the leader),
//! `election` and `timing` (timers), `integrity` and `quota`; [`verify()`] for the files of a stopped server.
//!
//! # Decisions
//! - **Own log files, redb only for checkpoints.** redb copies pages: a small durable commit writes 33 KB and takes
//!   0.20 ms, where a frame appended to a preallocated file takes 0.11 ms; for 100 entries it is 0.58 against 0.19 ms.
//!   So the log is a chain of zero-filled, recycled segment files. They consist of frames, each with a CRC and a
//!   sequence number, by which our own code tells torn writes from damage (see `log::recovery`).
//! - **The vote is in the log**, and each segment begins with the newest one, so there is no second file to sync.
//! - **Space is allocated before it is needed.** The next segment is filled with zeros ahead of time, so a full disk is
//!   noticed before anything is proposed, and a write fails as a whole.
//! - **Connections are made here, not by tonic's transport.** A write may be retried only if the first request was
//!   certainly not sent; tonic's channel hides that behind a queue. So the generated code uses hyper's HTTP/2 directly,
//!   with one connection per peer, and another one to send the whole state.
//! - **Members are identified by a fixed name** in their certificates, not by their address, which may change:
//!   see `discovery`.
//! - **Learners are only temporary**: the leader promotes or removes them, so a joiner that died never stays behind,
//!   even if the leader changes.
//! - **No lease reads.** A read index costs a round trip, which all concurrent readers share. A lease would be safe
//!   only if no process were ever suspended between checking its clock and answering.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod address_hints;
mod batch;
mod checkpoint;
mod checkpointer;
mod config;
mod confirm;
pub mod copies;
mod core;
mod directory;
mod discovery;
mod disk;
mod election;
mod erase;
mod errors;
mod forks;
mod history;
mod identity;
mod integrity;
mod integrity_state;
mod keeping;
mod leadership;
mod limits;
mod log;
mod machine;
mod marks;
mod members;
mod membership_reconciler;
mod memory;
mod messages;
mod node;
pub mod offline;
mod overlay;
mod packet_loss;
mod peer;
mod quota;
mod role_changes;
mod rounds;
mod serving;
mod silence;
mod stand_back;
mod start;
mod timing;
mod types;
mod verdict;
mod verify;

#[cfg(test)]
mod tests;

pub use crate::core::Answerer;
pub use config::{Config, KeepState, Statistics};
pub use directory::{DAMAGE_REMEDY, DataDirectory, OpenError};
pub use disk::{Disk, DiskFile, RealDisk};
pub use erase::EraseError;
pub use errors::ProposeError;
pub use forks::OutdatedServer;
pub use integrity_state::{IntegrityReport, StateReport};
pub use leadership::MemberRoster;
pub use log::SyncHistogram;
pub use memory::MemberMemory;
pub use messages::AskError;
pub use node::Node;
pub use packet_loss::PacketLoss;
pub use peer::{Member, PEER_SERVER_NAME, PeerConfig};
pub use quota::HISTORY_SHARE;
pub use quota::{Urgency, UrgencyOf};
pub use timing::Timing;
pub use verdict::Verdict;
pub use verify::{FileProblem, VerifiedFile, verify};

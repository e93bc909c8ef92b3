//! The records and messages of local volumes' copies: backups, moves and standby copies.
//!
//! ```text
//! coracle volume, kubectl ─► VolumeOperation ◄───────► controller ─► volume-relay ═► kubelet ─► worker (volume-copy)
//!                                                                        ├─ the bucket or the directory of backups
//!                                                                        ╘═► the worker of a second node
//! ```
//!
//! A server opens one connection to a node for each [`job`], and the job ends with it. The worker reaches its repositories
//! only through that connection, so nodes have no key of the bucket, and no job outlives the leader that started it.
//!
//! Versions mix during an upgrade, so fields are only ever added. It copies nothing. Start reading at [`record`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod backup_objects;
pub mod backup_request;
pub mod catalogue;
pub mod copy_rules;
mod copy_state;
pub mod counter;
pub mod data_report;
mod excerpt;
pub mod files;
pub mod gate;
pub mod hand_written;
pub mod inventory;
pub mod job;
pub mod job_thread;
pub mod keys;
pub mod location;
pub mod placement;
pub mod record;
pub mod report;
pub mod retention;
pub mod room;
pub mod stamp;
pub mod standby;
pub mod timelines;
pub mod upgrades;
pub mod volume;
pub mod volume_operation;
pub mod wire;

pub use excerpt::excerpt;

//! Backups in an S3 bucket, or in a directory that stands in for one: copies of snapshots, and an archive of the changes between them.
//!
//! | Below the bucket's folder | Contents |
//! |---|---|
//! | `NAME.age` | A snapshot, encrypted with age |
//! | `NAME.json` | Its description in plain text: header, timeline and checksum. It is written after the snapshot was read back |
//! | `log/CLUSTER/FROM-TO-TIME.age` | A segment with the changes after one revision up to another, encrypted |
//! | `checksums/CLUSTER/FROM-TO-TIME.CHECKSUM` | An empty object, written after the segment was read back |
//! | `lines.json` | The administrator's choice between [`timelines`] |
//! | `moved.json` | A [`MoveNote`]: the cluster has gone on in another folder |
//! | `volumes/NAME/` | The restic repository of a volume. `password.age` or `password-*.age` in it has its password, encrypted with age |
//!
//! Servers have only public keys, so they cannot read the bucket's snapshots. They [`check`] sizes and checksums.
//!
//! It must not know flags, or what an object means. Start reading at [`BucketSurvey`]; [`uploader`] and [`archiver`] are the
//! loops of a server, and [`moment`] reads the archive.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod address;
pub mod archiver;
mod bucket;
pub mod check;
mod checksum;
mod collector;
mod disk;
mod disk_address;
mod error;
pub mod history;
mod keys;
pub mod moment;
mod moved;
mod objects;
mod probe;
mod retention;
pub mod search;
mod segments;
mod settings;
mod signals;
mod snapshots;
mod survey;
pub mod timelines;
mod transport;
mod upload;
pub mod uploader;
mod verification;
mod versions;
mod volumes;

pub use address::BucketAddress;
pub use bucket::Bucket;
pub use disk_address::DiskAddress;
pub use error::Error;
pub use keys::{AgeRecipient, RecoveryKey};
pub use moved::MoveNote;
pub use settings::{AMAZON, BucketLookup, S3Settings};
pub use snapshots::without_ending;
pub use survey::BucketSurvey;
pub use upload::OffsiteTarget;
pub use volumes::{PasswordState, VolumeFolder};

#[cfg(test)]
mod tests;

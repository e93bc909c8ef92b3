//! Backups in an S3 bucket: copies of snapshots, and an archive of the changes between them.
//!
//! | Below the bucket's folder | Contents |
//! |---|---|
//! | `NAME.age` | A snapshot, encrypted with age |
//! | `NAME.json` | Its header in plain text, for lists. It is written last, after the snapshot was read back |
//! | `log/CLUSTER/FROM-TO-TIME.age` | A segment with the changes after one revision up to another, encrypted |
//!
//! Servers have only public keys, so they cannot read the bucket's snapshots.
//!
//! It must not know flags, or what an object means. Start reading at [`Offsite`]; [`uploader`] and [`archiver`] are the
//! loops of a server, and [`moment`] reads the archive.

pub mod archiver;
mod bucket;
mod collector;
mod error;
mod keys;
pub mod moment;
mod segments;
mod snapshots;
mod transport;
pub mod uploader;

pub use bucket::{Bucket, Settings};
pub use error::Error;
pub use keys::{Recipient, RecoveryKey};
pub use snapshots::Offsite;

#[cfg(test)]
mod tests;

//! Creates VolumeOperations and follows them, and compares the volumes with the nodes' disks. The controller
//! does the work, and goes on if the command is interrupted.

pub(crate) mod backups;
pub(crate) mod cluster;
#[cfg(test)]
pub(crate) mod example;
mod follow;
pub(crate) mod list;
pub(crate) mod operations;
mod progress;
pub(crate) mod prune;
pub(crate) mod records;
pub(crate) mod requests;
mod row;
pub(crate) mod versions;

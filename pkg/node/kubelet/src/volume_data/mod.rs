//! Compares the data of local volumes with the cluster's view of it. The node [`report`]s its disks on request,
//! [`announce`]s that they have changed, and lets no pod through the [`gate`] to missing or outdated data.

pub mod announce;
pub mod gate;
pub mod report;

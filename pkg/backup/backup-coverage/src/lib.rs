//! Answers one question: would each workload run again from the bucket and the recovery file alone?
//!
//! It starts from the workloads, because the records of backups know only what has one. The status, the drill and the recovery
//! share the answer: [`ClusterObjects`] come from a running cluster or from a snapshot. After a recovery, [`stranded`] finds the
//! workloads that have not returned. [`InnerBucket`] tells whether the bucket itself would be lost with the cluster.
//!
//! Only the functions named `read`, [`InnerBucket::is_stored_in`] and [`record`] reach the API. It must not know the bucket's
//! contents, flags or the terminal. Start reading at [`Coverage`].

mod claims;
mod coverage;
mod gap;
mod inner_bucket;
mod listing;
mod objects;
mod pods;
pub mod record;
mod returns;
#[cfg(test)]
mod tests;
pub mod unfinished;
mod workload;

pub use coverage::Coverage;
pub use gap::{CoverageGap, GapKind};
pub use inner_bucket::{BucketEndpoint, InnerBucket};
pub use listing::read;
pub use objects::ClusterObjects;
pub use returns::{Outlook, StrandedWorkload, stranded};
pub use workload::{RunningWorkload, WorkloadName};

//! Decides about the data of local volumes. Pure functions turn [`ClusterFacts`] into [`Effect`]s, which the controller
//! carries out. Commands call the same functions to show a plan.
//!
//! | Module | Question |
//! |---|---|
//! | [`disks`] | Where is a volume's data, according to the nodes? Start reading here |
//! | [`disks::timelines`] | Has a directory gone back behind its copies? |
//! | [`versions`] | To which data can a claim return? |
//! | [`resolve()`] | Which source and node does an operation take for each claim? |
//! | [`sharing`] | Would another user lose files with a directory that is replaced, moved or deleted? |
//! | [`operation`] | What is the next step of an operation? |
//! | [`upkeep`] | What does a volume need while no operation has it? |
//!
//! Only [`observe`] and [`survey`] use the API. The model in the crate `recovery` runs the rest against simulated disks and a bucket.

pub mod disks;
mod effect;
mod facts;
pub mod hand_written;
pub mod last_backup;
pub mod objects;
pub mod observe;
pub mod operation;
mod recency;
mod refusal;
mod resolve;
pub mod sharing;
pub mod survey;
pub mod upkeep;
pub mod versions;

pub use effect::{Effect, JobFiles, PlannedJob};
pub use facts::{ClaimUser, ClusterFacts, NodeFacts, NodeReport, PodFacts};
pub use last_backup::pending as pending_last_backup;
pub use resolve::backups::choose as choose_backup;
pub use resolve::{Refusal, existing_volume, groups, left_out, resolve, with_partners};

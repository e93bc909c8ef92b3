//! Decides about the data of local volumes. Pure functions turn [`ClusterFacts`] into [`Effect`]s, which the controller
//! carries out. Commands call the same functions to show a plan.
//!
//! | Module | Question |
//! |---|---|
//! | [`disks`] | Where is a volume's data, according to the nodes? Start reading here |
//! | [`resolve()`] | Which source and node does an operation take for each claim? |
//! | [`operation`] | What is the next step of an operation? |
//! | [`upkeep`] | What does a volume need while no operation has it? |
//!
//! Only [`observe`] and [`survey`] use the API. `tests/model` runs the rest against simulated disks and a bucket.

pub mod disks;
mod effect;
mod facts;
pub mod objects;
pub mod observe;
pub mod operation;
mod resolve;
pub mod survey;
pub mod upkeep;

pub use effect::{Effect, JobFiles, PlannedJob};
pub use facts::{ClaimUser, ClusterFacts, NodeFacts, NodeReport, PodFacts};
pub use resolve::{Refusal, existing_volume, groups, left_out, resolve, with_partners};

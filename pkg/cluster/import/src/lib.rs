//! `coracle import`: brings the objects and the local volumes of another cluster into this one, through the APIs of both.
//!
//! Every step compares the two clusters and does what is missing, so a second run goes on where the first one ended. The
//! old cluster's volumes are only ever mounted read-only. Its nodes have no worker of Coracle, so the data travels as
//! `tar` between two pods, and not through the pipeline of backups.
//!
//! It must not know flags or the terminal. Start reading at [`ImportPlan`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod cluster;
mod copy;
mod difference;
mod earlier_import;
mod error;
mod exec;
mod failure_policy;
mod helper;
mod inventory;
mod k3s_files;
pub mod kubelet_directory;
mod left_out;
pub mod managers;
mod objects;
mod plan;
mod prepare;
mod problems;
mod selection;
pub mod switch;
mod tar;
mod volumes;
pub mod workloads;

pub use cluster::{Awaited, ClusterApi, describe, wait_for};
pub use error::{ImportError, ImportProgress, Reporter};
pub use inventory::{Inventory, ResourceType};
pub use k3s_files::K3sFiles;
pub use objects::ObjectWriter;
pub use plan::{ImportOptions, ImportPlan};
pub use prepare::ImportedObject;
pub use problems::ImportProblem;
pub use volumes::{VolumeCopy, has_labels, pod_labels};

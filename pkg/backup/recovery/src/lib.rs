//! Brings back an application, a namespace, missing data, or what follows the restore of a whole store.
//!
//! It infers no mistake. What is missing returns with the newest data, and what exists is set back only to a backup or a
//! time that the user has picked. Data returns with the objects that it was saved with.
//!
//! [`facts`] reads the cluster and its past states, [`plan`] decides with pure functions, and [`effects`] carries a plan out.
//! `volume_plan` chooses the data, and the controller moves it. Each step compares the cluster with its goal, so a second
//! run goes on where the first one ended. `tests/model` plays the plans against simulated disks.
//!
//! It must not know flags or the terminal. Start reading at [`Undo`], which joins the three.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod context;
pub mod effects;
mod error;
pub mod facts;
mod give_up;
mod mark;
pub mod plan;
mod undo;

pub use context::{RecoveryContext, RecoveryObserver, RunningCluster};
pub use error::RecoveryError;
pub use give_up::GiveUp;
pub use mark::UnfinishedRecovery;
pub use undo::{BackupList, MissingData, Undo, UndoRequest, Wanted};

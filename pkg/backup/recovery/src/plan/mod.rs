//! The decisions of a recovery, as pure functions.
//!
//! | Module | Question |
//! |---|---|
//! | [`application`] | Which objects belong to a name, and which does it need? |
//! | [`history`] | What was deleted or changed, and what was there before? |
//! | [`backups`] | Which backups does an application have, and with which objects? |
//! | [`choice`] | Which of them does the command take? |
//! | [`writes`] | Which objects are created, set back, deleted, or stopped meanwhile? |
//! | [`hold`] | Which pods must wait, and when may they start? |
//! | [`data`] | Which operations give the PVCs their data? |
//! | [`mismatch`] | Which applications will run on data from an earlier version? |

pub mod application;
pub mod backups;
pub mod choice;
pub mod data;
pub mod goal;
mod helm;
pub mod history;
pub mod hold;
pub mod mismatch;
mod needs;
pub mod objects;
mod outcome;
mod permissions;
pub mod promise;
mod relocation;
#[cfg(test)]
mod tests;
mod version;
pub mod writes;

//! The decisions of a recovery, as pure functions.
//!
//! | Module | Question |
//! |---|---|
//! | [`application`] | Which objects belong to a name, and which does it need? |
//! | [`deletions`] | What was deleted? |
//! | [`backups`] | Which backups does a namespace have, and which objects fit the data that returns? |
//! | [`choice`] | Where do the objects and the data come from? |
//! | [`writes`] | Which objects are created, set back, deleted, or stopped meanwhile? |
//! | [`hold`] | Which pods must wait, and when may they start? |
//! | [`data`] | Which operations give the PVCs their data? |

pub mod application;
pub mod backups;
pub mod choice;
pub mod data;
pub mod deletions;
pub mod goal;
pub(crate) mod helm;
pub mod hold;
mod needs;
mod object_set;
pub mod objects;
mod outcome;
mod permissions;
pub mod promise;
mod relocation;
#[cfg(test)]
mod tests;
pub mod unattended;
mod version;
pub mod writes;

//! The decisions of a recovery, as pure functions.
//!
//! | Module | Question |
//! |---|---|
//! | [`application`] | Which objects belong to a name, and which does it need? |
//! | [`changes`] | What was deleted or changed, and what was there before? |
//! | [`writes`] | Which objects are created, set back, deleted, or stopped meanwhile? |
//! | [`hold`] | Which pods must wait, and when may they start? |
//! | [`data`] | Which operations give the claims their data? |

pub mod application;
pub mod changes;
pub mod data;
pub mod goal;
mod helm;
pub mod hold;
mod needs;
pub mod objects;
pub mod promise;
mod relocation;
#[cfg(test)]
mod tests;
pub mod writes;

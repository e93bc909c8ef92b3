//! Pure decisions about settings. A server gathers the facts, and carries out the results.
//!
//! - [`OwnSettings`]: a server's files, and the values that it starts with.
//! - [`Proposal`]: every change of a value, from a command, an edit, a join or a restore. All servers check it first.
//! - [`FollowPlan`]: the parts that start again for new values, and [`next_to_restart`] the server whose turn it is.

mod follow;
mod own;
mod proposal;
#[cfg(test)]
mod tests;

pub use follow::{FollowPlan, next_to_restart};
pub use own::{OwnSettings, StartPlan};
pub use proposal::{CheckAnswer, ClusterFacts, Proposal};

//! What follows when one takes the place of another:
//! - [`restored`]: the servers of a cluster stop, and join the one that `coracle recover` restores.
//! - [`takeover`]: a server that was reset takes the work of those that it has dropped.
//! - [`inheritance`]: a new node gets the labels and taints of the one that it replaces, or its own when it returns.
//!
//! Each reads facts, decides in a pure function, and then acts. It must not know flags or the terminal.

mod error;
mod files;
pub mod inheritance;
mod notice;
pub mod restored;
pub mod takeover;

pub use error::Error;
pub use notice::{SECRET, SuccessorNotice};

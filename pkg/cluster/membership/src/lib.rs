//! Which servers form the cluster: they are admitted, removed, and after a reset or restore they join again.
//!
//! The cluster's side is [`Members`]. The joining side is [`JoiningServer`], whose requests to the cluster come in as
//! closures. [`reset`] decides at startup whether a server's data still belongs to its cluster.
//!
//! It must not know HTTP, nor flags beyond their names in messages. Start reading at [`members`].

pub mod copied_server;
pub mod departure;
mod joining_server;
pub mod members;
mod quorum;
pub mod reset;
mod server_directory;
mod start_error;

pub use joining_server::{JoiningServer, RequestMembership, ServerAdmission};
pub use members::{Error, Members};
pub use quorum::{keep_verdict, recorded_verdict, removal, wait_for_others, wait_until_removed, warn_if_even};
pub use raft::Verdict;
pub use raft::offline::{StoreOwner, owner as store_owner};
pub use server_directory::ServerDirectory;
pub use start_error::StartError;

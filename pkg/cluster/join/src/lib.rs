//! The joining machine's side: find a cluster by URL and token, check that it is the right one, and get what a server
//! or a node needs from it.
//!
//! It must not know the store, nor flags beyond their names in messages. Start reading at [`ClusterClient`], which both
//! servers and agents use; [`node`] is what an agent does with it. [`protocol`] has the messages, which the cluster's side
//! uses too.

mod admission;
mod cluster_client;
mod cluster_directory;
mod credentials;
mod error;
mod new_keys;
pub mod node;
mod node_certificate;
pub mod protocol;
pub mod redirection;
mod serving_certificate;

pub use client::balanced::server_address;
pub use cluster_client::ClusterClient;
pub use error::{Error, LockoutReason, ServerProblem, TokenProblem};

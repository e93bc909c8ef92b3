//! A cluster from one file: installs, changes, upgrades and removes machines over the system's `ssh`.
//!
//! It keeps no state of its own. Each run compares the file with what the machines and the cluster report, so a second run
//! changes nothing and an interrupted one continues.
//!
//! It must not know the store, or what a setting means. Start reading at [`ClusterFile`], then `plan` (pure) and
//! [`Fleet::apply`]; `remote.sh` is the part that runs on the machines.

mod api;
mod apply;
mod error;
mod facts;
mod file;
mod fleet;
mod nodes;
mod plan;
mod release;
mod ssh;

pub use error::Error;
pub use file::{ClusterFile, TEMPLATE};
pub use fleet::Fleet;

/// What this crate needs to know of the program.
#[derive(Clone, Copy)]
pub struct Program {
    /// Says what is wrong with the key of a setting.
    pub check_key: fn(&str) -> Option<String>,
    /// Turns `KEY=VALUE:EFFECT` into a Node's taint.
    pub parse_taint: fn(&str) -> Result<serde_json::Value, String>,
    /// The output of `coracle status -o json`, if the server answers.
    pub status: fn(client::Client) -> futures::future::BoxFuture<'static, Option<serde_json::Value>>,
    /// The path at which the API has the servers.
    pub servers_path: &'static str,
}

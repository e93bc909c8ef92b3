//! A cluster from one file: installs, changes, upgrades and removes machines over the system's `ssh`.
//!
//! It keeps no state of its own. Each run compares the file with what the machines and the cluster report, so a second run
//! changes nothing and an interrupted one continues.
//!
//! It must not know the store, or what a setting means. Start reading at [`ClusterFile`], then `plan` (pure) and
//! [`Fleet::apply`]; `remote.sh` is the part that runs on the machines.

mod api;
mod apply;
mod carried;
mod connection;
mod error;
mod facts;
mod file;
mod fleet;
mod health;
mod lock;
mod nodes;
mod places;
mod plan;
mod release;
mod reset;
mod ssh;
mod timelines;

pub use error::Error;
pub use facts::StoreIds;
pub use file::{ClusterFile, TEMPLATE, host_and_port, with_port};
pub use fleet::{Fleet, MachineRemover};
pub use places::ReadFiles;
pub use reset::DataFate;

/// Values by key.
pub type Settings = std::collections::BTreeMap<String, String>;

/// What this crate needs to know of the program.
#[derive(Clone, Copy)]
pub struct BinaryInfo {
    /// Says what is wrong with the key of a setting.
    pub check_key: fn(&str) -> Option<String>,
    /// Whether a role, `server` or `agent`, has a use for a key.
    pub role_reads: fn(&str, &str) -> bool,
    /// What `coracle settings` would report for these keys on the machine with these files.
    pub settings: fn(ReadFiles<'_>, &[&str]) -> Result<Settings, String>,
    /// Reads the text of a store's file `FORMAT`.
    pub store_ids: fn(&str) -> Option<StoreIds>,
    /// Turns `KEY=VALUE:EFFECT` into a Node's taint.
    pub parse_taint: fn(&str) -> Result<serde_json::Value, String>,
}

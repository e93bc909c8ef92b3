//! This server's part in the settings of the cluster.
//!
//! `cluster_settings::plan` decides. `start` finds the values before the store is open, `changes` has every change checked
//! and stores it, and `follower` applies the results. `peers` asks the other servers, and `check` finds a wrong value without using it.
//! `machine` checks the values against this machine, for a start and ahead of one.

mod changes;
mod check;
mod follower;
mod machine;
mod newer;
mod peers;
pub mod pod_network;
mod start;
pub mod stored;
mod surroundings;

pub use follower::SettingsFollower;
pub use machine::{CheckedServer, check_ahead, check_at_start};
pub use peers::SettingsPeers;
pub use start::{StartSettings, recorded_in};

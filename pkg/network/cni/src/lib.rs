//! The node's own CNI plugin (specification 1.0.0): a bridge with one veth pair per pod, host-local address management,
//! host ports and masquerading with nftables. The `coracle` binary is its own plugin: the runtime starts it under the
//! name `coracle-cni` (and `loopback`, for runtimes that need it), which runs [`main`].
//!
//! Pods have the addresses and routes that flannel gives them, but traffic between two pods of a node is routed, not
//! bridged: connection tracking, Service translation and policies see all of it, at the cost of one more hop. They would
//! otherwise need `br_netfilter`, which many kernels lack or have disabled. See `between_pods`.
//!
//! It must not know the Kubernetes API: [`configure`] gets its settings from the caller, and the runtime describes the
//! pod. Start reading at [`plugin`].

mod bandwidth;
mod between_pods;
mod bridge;
pub mod bridge_filter;
pub mod config;
mod error;
pub mod firewall;
mod flows;
mod host;
mod hostports;
mod install;
pub mod ipam;
mod mtu;
mod netns;
mod nft;
pub mod perimeter;
pub mod plugin;
mod pod_link;
pub mod pool;
pub mod probe;
mod result;
mod ruleset;
mod sysctl;
pub mod trial;

use std::ffi::OsStr;
use std::io::Read as _;
use std::path::Path;
use std::process::ExitCode;

pub use error::Error;
pub use host::{
    CONFLIST, NodeNetworkOptions, configure, configure_for_trial, has_other_plugins, repair_bridge, restore_files,
    set_sysctls,
};
pub use install::{PLUGIN, replace_loopback_link};
pub use perimeter::confinement::Confinement;
pub use ruleset::watched_rules;
pub use sysctl::{put_back_route_localnet, undo_list};

/// The name of the bridge on nodes.
pub const BRIDGE: &str = "cni0";
/// The largest configuration accepted on standard input.
const CONFIG_MAX: u64 = 4 << 20;

/// Whether this process was started as a CNI plugin, by the runtime or under one of the installed names.
pub fn is_invoked() -> bool {
    let name = std::env::args_os().next();
    let name = name.as_deref().and_then(|path| Path::new(path).file_name()).and_then(OsStr::to_str);
    name == Some(PLUGIN) || (std::env::var_os("CNI_COMMAND").is_some() && name != Some("coracle"))
}

/// The plugin's entry point: reads the configuration from standard input and the request from `CNI_*`, and writes the
/// result or an error as JSON to standard output.
pub fn main() -> ExitCode {
    let mut config = Vec::new();
    let read = std::io::stdin().lock().take(CONFIG_MAX).read_to_end(&mut config);
    let answer = match read {
        Ok(_) => plugin::run(|name| std::env::var(name).ok(), &config),
        Err(error) => Err(Error::Io { what: "reading the configuration from standard input".into(), source: error }),
    };
    match answer {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some(value)) => {
            println!("{value}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            println!("{}", error.to_json(config::version_of(&config)));
            ExitCode::FAILURE
        }
    }
}

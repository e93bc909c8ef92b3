//! What a node does with its machine before its components start: it checks it, and records the sysctls that
//! `coracle-killall` puts back.

use std::fs;
use std::path::Path;

use cni::bridge_filter;
use component_base::{durable, files};
use host::cgroups;
use host::finding::HostCheckResult;
use host::network_trial::NetworkUse;

use crate::node::LocalNode;

/// The start does not wait for the checks: the components keep trying, and work as soon as the machine is repaired.
pub fn prepare(node: &LocalNode) {
    let network = NetworkUse {
        cluster_cidr: node.network.cluster_cidr,
        flannel_backend: node.options.flannel_backend().to_owned(),
        disable: node.disable.clone(),
    };
    if let Err(error) = cni::put_back_route_localnet(&node.options.run_dir) {
        tracing::error!(%error, "other machines can reach this machine's 127.0.0.1 until that sysctl is 0");
    }
    if let Err(error) = record_sysctls(node, &network) {
        tracing::warn!(%error, "cannot record the machine's sysctls, so coracle-killall may not put them back");
    }

    std::thread::spawn(move || {
        if network.needs_bridge_filter() {
            // The checks report a failure, with its remedy.
            let _ = network.cluster_cidr.families().try_for_each(bridge_filter::turn_on);
        }
        cgroups::check(Path::new(cgroups::ROOT)).iter().chain(&network.check()).for_each(HostCheckResult::log)
    });
}

fn record_sysctls(node: &LocalNode, network: &NetworkUse) -> anyhow::Result<()> {
    let run_dir = &node.options.run_dir;
    fs::create_dir_all(run_dir)?;
    let mut to_undo = Vec::new();
    for family in network.cluster_cidr.families() {
        if network.has_own_pod_network() {
            to_undo.extend(cni::undo_list(family));
        } else if network.needs_bridge_filter() && bridge_filter::is_on(family) == Some(false) {
            to_undo.push((bridge_filter::setting(family).to_owned(), "0".to_owned()));
        }
    }
    if network.has_own_pod_network() || !to_undo.is_empty() {
        let file = run_dir.join("sysctls");
        let mut lines = files::read_text(&file)?.unwrap_or_default();
        for (name, value) in to_undo {
            if !lines.split_whitespace().any(|word| word == name) {
                lines += &format!("{name} {value}\n");
            }
        }
        durable::write_private(&file, lines.as_bytes())?;
    }
    Ok(())
}

//! What a node does with its machine before its components start: it checks it, and records the sysctls that
//! `coracle-killall` puts back.

use std::fs;
use std::path::Path;

use component_base::durable;
use host::cgroups;
use host::finding::HostCheckResult;
use host::network_trial::NetworkUse;

use crate::node::LocalNode;

/// The start does not wait for the checks: the components keep trying, and work as soon as the machine is repaired.
pub fn prepare(node: &LocalNode) {
    if let Err(error) = record_sysctls(node) {
        tracing::warn!(%error, "cannot record the machine's sysctls, so coracle-killall may not put them back");
    }
    let network = NetworkUse {
        cluster_cidr: node.network.cluster_cidr,
        flannel_backend: node.options.flannel_backend().to_owned(),
        disable: node.disable.clone(),
    };
    std::thread::spawn(move || {
        cgroups::check(Path::new(cgroups::ROOT)).iter().chain(&network.check()).for_each(HostCheckResult::log)
    });
}

fn record_sysctls(node: &LocalNode) -> anyhow::Result<()> {
    let run_dir = &node.options.run_dir;
    fs::create_dir_all(run_dir)?;
    // A node that has run and lacks this file is from a release that recorded nothing.
    let marker = node.data_dir.join("agent/records-sysctls");
    if !node.is_disabled("proxy") {
        proxy::RouteLocalnet::new(run_dir).record(node.data_dir.join("agent/kubelet").exists() && !marker.exists())?;
    }
    if node.options.flannel_backend() != "none" {
        let file = run_dir.join("sysctls");
        let mut lines = fs::read_to_string(&file).unwrap_or_default();
        for (name, value) in node.network.cluster_cidr.families().flat_map(cni::undo_list) {
            if !lines.split_whitespace().any(|word| word == name) {
                lines += &format!("{name} {value}\n");
            }
        }
        durable::write_private(&file, lines.as_bytes())?;
    }
    if !marker.exists() {
        fs::create_dir_all(node.data_dir.join("agent"))?;
        durable::write_private(&marker, b"")?;
    }
    Ok(())
}

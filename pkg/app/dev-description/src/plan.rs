//! The changes that lead from one description to another.

use std::fmt;

use config::dev::PortMapping;

use crate::description::{ClusterDescription, NodeDescription};

/// The addresses and names of all pods and Services follow from these settings.
const FIXED_SETTINGS: [&str; 3] = ["cluster-cidr", "service-cidr", "cluster-domain"];

/// A change of a node has the node's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterChange {
    AddNode(String),
    /// Its data is lost.
    RemoveNode(String),
    /// The node reboots, so its pods restart.
    Remount(String),
    /// At most the node's server or agent restarts, and its pods keep running.
    Reconfigure(String),
    Relabel(String),
    OpenPort(PortMapping),
    ClosePort(PortMapping),
    MoveApi,
    ChangeHosts,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} cannot change in a cluster that exists")]
pub struct NeedsNewCluster(pub String);

pub fn changes(
    present: &ClusterDescription,
    wanted: &ClusterDescription,
) -> Result<Vec<ClusterChange>, NeedsNewCluster> {
    check_fixed(present, wanted)?;

    let removed = present.nodes.iter().rev().filter(|node| wanted.node_in(&node.slot()).is_none());
    let mut all: Vec<_> = removed.map(|node| ClusterChange::RemoveNode(node.name.clone())).collect();
    for new in &wanted.nodes {
        let name = || new.name.clone();
        let Some(old) = present.node_in(&new.slot()) else {
            all.push(ClusterChange::AddNode(name()));
            continue;
        };
        if old.name != new.name {
            return Err(NeedsNewCluster(format!("the name of the node {} (now {})", old.name, new.name)));
        }

        let has_same_mounts =
            old.mounts.len() == new.mounts.len() && old.mounts.iter().all(|it| new.mounts.contains(it));
        if !has_same_mounts {
            all.push(ClusterChange::Remount(name()));
        } else if configuration(present, old) != configuration(wanted, new) {
            all.push(ClusterChange::Reconfigure(name()));
        }
        if (&old.labels, &old.taints) != (&new.labels, &new.taints) {
            all.push(ClusterChange::Relabel(name()));
        }
    }

    let [old, new] = [present, wanted].map(ClusterDescription::all_ports);
    all.extend(old.keys().filter(|port| !new.contains_key(port)).copied().map(ClusterChange::ClosePort));
    all.extend(new.keys().filter(|port| !old.contains_key(port)).copied().map(ClusterChange::OpenPort));
    if present.api_address != wanted.api_address || wanted.api_port.is_some() && present.api_port != wanted.api_port {
        all.push(ClusterChange::MoveApi);
    }
    if present.hosts != wanted.hosts {
        all.push(ClusterChange::ChangeHosts);
    }
    Ok(all)
}

fn check_fixed(present: &ClusterDescription, wanted: &ClusterDescription) -> Result<(), NeedsNewCluster> {
    let setting = |description: &ClusterDescription, key: &str| description.nodes.first()?.settings.get(key).cloned();
    let changed = FIXED_SETTINGS.into_iter().find(|key| setting(present, key) != setting(wanted, key));
    match changed {
        Some(key) => Err(NeedsNewCluster(format!("the setting {key}"))),
        None if wanted.driver.is_some() && wanted.driver != present.driver => Err(NeedsNewCluster("the driver".into())),
        None if wanted.image.is_some() && wanted.image != present.image => Err(NeedsNewCluster("the image".into())),
        None => Ok(()),
    }
}

/// Everything that the first process of a node turns into files, flags and listeners.
fn configuration<'a>(cluster: &'a ClusterDescription, node: &'a NodeDescription) -> impl PartialEq + 'a {
    (
        (&node.settings, &node.environment, &node.files),
        node.is_server().then_some((&cluster.server_flags, cluster.api_address)),
        (cluster.registry_port, &cluster.registry_names, &cluster.registries, &cluster.containerd),
        (&cluster.host_services, &cluster.dns_search),
    )
}

impl fmt::Display for ClusterChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddNode(node) => write!(out, "add the node {node}"),
            Self::RemoveNode(node) => write!(out, "remove the node {node} with its data"),
            Self::Remount(node) => write!(out, "change the mounts of {node}, which restarts its pods"),
            Self::Reconfigure(node) => write!(out, "change the settings of {node}"),
            Self::Relabel(node) => write!(out, "change the labels and taints of {node}"),
            Self::OpenPort(port) => write!(out, "open the port {port}"),
            Self::ClosePort(port) => write!(out, "close the port {port}"),
            Self::MoveApi => out.write_str("move the API's port"),
            Self::ChangeHosts => out.write_str("change the names of hosts"),
        }
    }
}

//! Finds the cluster that a command means.

use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, anyhow, ensure};
use dev_cluster::record::{DevCluster, DevNode};
use dev_cluster::{lifecycle, other_account};

pub const DEFAULT_NAME: &str = "dev";

/// The one rule of all commands: the given name, the cluster that kubectl uses, the only cluster, or the default.
pub fn name(given: Option<&str>) -> String {
    // A kubeconfig that cannot be read points at no cluster.
    let current = || lifecycle::current_cluster().ok().flatten();
    given.map_or_else(|| choose(current(), &dev_cluster::cluster_names()), str::to_owned)
}

fn choose(current: Option<String>, all: &[String]) -> String {
    match (current.filter(|name| all.contains(name)), all) {
        (Some(current), _) => current,
        (None, [only]) => only.clone(),
        (None, _) => DEFAULT_NAME.to_owned(),
    }
}

/// For a cluster of the caller's other account, the whole command starts again there.
pub fn find(name: &str) -> anyhow::Result<Option<DevCluster>> {
    const HANDED_OVER: &str = "CORACLE_DEV_HANDED_OVER";
    let found = DevCluster::find(name)?;
    if found.is_none()
        && std::env::var_os(HANDED_OVER).is_none()
        && other_account::cluster_names().iter().any(|other| other == name)
    {
        return Err(other_account::command()?.args(std::env::args_os().skip(1)).env(HANDED_OVER, "true").exec())
            .context("sudo");
    }
    Ok(found)
}

pub fn missing(name: &str) -> anyhow::Error {
    match &dev_cluster::cluster_names()[..] {
        [] => anyhow!("there is no cluster {name}; `coracle dev up` creates one"),
        _ if dev_cluster::node_names().iter().any(|node| node == name) => {
            anyhow!("{name} is a node, not a cluster; `logs` and `shell` take it as --node {name}")
        }
        names => anyhow!("there is no cluster {name}; name one of these: {}", names.join(", ")),
    }
}

pub fn not_running(cluster: &DevCluster) -> String {
    format!("the cluster {0} does not run; start it with `coracle dev start {0}`", cluster.name)
}

/// Fails if there is none.
pub async fn running_nodes(cluster: &DevCluster) -> anyhow::Result<Vec<DevNode>> {
    let (on, _) = cluster.nodes_by_power().await;
    ensure!(!on.is_empty(), not_running(cluster));
    Ok(on)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_of_kubectl_comes_first_and_then_the_only_one() {
        for (current, all, wanted) in [
            (Some("shop"), &["dev", "shop"][..], "shop"),
            (Some("gone"), &["shop"], "shop"),
            (None, &["shop"], "shop"),
            (None, &["shop", "blog"], "dev"),
            (Some("gone"), &[], "dev"),
        ] {
            let all: Vec<String> = all.iter().map(ToString::to_string).collect();
            assert_eq!(choose(current.map(str::to_owned), &all), wanted, "{current:?} {all:?}");
        }
    }
}

//! Creates, changes, starts, stops and removes clusters.

mod change;
mod jobs;
mod start;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use component_base::cleanup::remove_tree;
use config::dev::NodeAction;
use dev_description::ClusterRequest;
use futures::future::LocalBoxFuture;

pub use self::change::update;
pub use crate::readiness::ClusterReadiness;
use crate::record::{CONTEXT_PREFIX, DevCluster, DevNode};
use crate::{Progress, caller, contexts, driver, forwarder, host_ports, kubeconfig, other_account, readiness};

/// Only the logs remain of a cluster that cannot be created, unless the request retains it.
pub fn create<'a>(
    name: &'a str,
    request: &'a ClusterRequest,
    progress: Progress<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<(DevCluster, ClusterReadiness)>> {
    Box::pin(async move {
        contexts::check(&caller::kubeconfig()?, name, None)?;
        let chosen = driver::choose(&request.description).await?;
        start::create_directories(request).await?;
        remove_failed(name)?;
        let choose_ports = |cluster: &mut DevCluster| host_ports::settle(cluster, &[], request.expected_registry_port);
        let mut cluster = DevCluster::create(name, chosen, request.description.clone(), choose_ports).await?;
        let _turn = cluster.lock()?;

        let error = match start::bring_up(&cluster, true, request.wait, progress).await {
            Ok(readiness) => {
                return start::finish(&mut cluster, request, progress).await.map(|()| (cluster, readiness));
            }
            Err(error) => error,
        };
        ensure!(!request.is_retained, "{error:#}\nThe cluster stays; see `coracle dev logs {name}`");
        progress("removing the cluster again");
        Err(match keep_logs(&cluster).and(remove(&cluster).await) {
            Ok(()) => anyhow!("{error:#}\nThe logs stay in {}", caller::failed_directory(name)?.display()),
            Err(second) => anyhow!("{error:#}\n`coracle dev down {name}` must remove what is left: {second:#}"),
        })
    })
}

/// The logs get the names by which `coracle dev logs` knows every node.
fn keep_logs(cluster: &DevCluster) -> anyhow::Result<()> {
    let directory = caller::failed_directory(&cluster.name)?;
    fs::create_dir_all(&directory)?;
    let nodes = cluster.description.nodes.iter().map(|node| (node.name.as_str(), node.slot()));
    for (process, name) in nodes.chain([(crate::control::FORWARDER, crate::control::FORWARDER.to_owned())]) {
        if cluster.log_path(process).exists() {
            fs::copy(cluster.log_path(process), directory.join(format!("{name}.log")))?;
        }
    }
    Ok(())
}

/// Removes the logs of a cluster that could not be created. Returns whether there were any.
pub fn remove_failed(name: &str) -> anyhow::Result<bool> {
    let directory = caller::failed_directory(name)?;
    let exists = directory.exists();
    if exists {
        remove_directory(&directory)?;
    }
    Ok(exists)
}

pub fn remove_all_failed() -> anyhow::Result<()> {
    for entry in fs::read_dir(caller::clusters_directory()?).into_iter().flatten().flatten() {
        remove_failed(&entry.path().file_stem().unwrap_or_default().to_string_lossy())?;
    }
    Ok(())
}

pub fn stop(cluster: &DevCluster) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let _turn = cluster.lock()?;
        driver::authorize(cluster.driver).await?;
        jobs::suspend(cluster).await;
        driver::end(cluster, NodeAction::Stop, &cluster.nodes()).await?;
        forwarder::quit(cluster).await
    })
}

pub fn down(cluster: &DevCluster) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let _turn = cluster.lock()?;
        driver::authorize(cluster.driver).await?;
        remove(cluster).await
    })
}

/// The context that kubectl uses: that of the first file that names one.
pub fn current_context() -> anyhow::Result<Option<String>> {
    for file in kubeconfig_files()? {
        if let Some(context) = kubeconfig::current_context(&kubeconfig::read(&file)?) {
            return Ok(Some(context.to_owned()));
        }
    }
    Ok(None)
}

/// The name of the development cluster to which that context leads, if it seems to be one.
pub fn current_cluster() -> anyhow::Result<Option<String>> {
    let Some(context) = current_context()? else { return Ok(None) };
    for file in kubeconfig_files()? {
        if let Some(cluster) = kubeconfig::cluster_of(&kubeconfig::read(&file)?, &context) {
            return Ok(cluster.strip_prefix(CONTEXT_PREFIX).map(str::to_owned));
        }
    }
    Ok(None)
}

fn kubeconfig_files() -> anyhow::Result<Vec<PathBuf>> {
    let listed = caller::kubeconfig_variable().unwrap_or_default();
    Ok(std::iter::once(caller::kubeconfig()?).chain(std::env::split_paths(&listed)).collect())
}

/// The record goes last, so that a failed removal can be repeated.
async fn remove(cluster: &DevCluster) -> anyhow::Result<()> {
    forwarder::quit(cluster).await?;
    driver::end(cluster, NodeAction::Remove, &cluster.nodes()).await?;
    contexts::remove(cluster)?;
    other_account::withdraw(&cluster.name);
    remove_directory(&cluster.directory)
}

fn remove_directory(directory: &Path) -> anyhow::Result<()> {
    remove_tree(directory).with_context(|| directory.display().to_string())?;
    // These go only with the last cluster.
    let _ = fs::remove_dir(caller::clusters_directory()?);
    let _ = fs::remove_dir(caller::SYSTEM_DIRECTORY);
    Ok(())
}

/// Ends all processes of a node at once.
pub fn power_off<'a>(cluster: &'a DevCluster, node: &'a DevNode) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let _turn = cluster.lock()?;
        ensure!(cluster.is_on(node).await, "{} is off already", node.name);
        driver::authorize(cluster.driver).await?;
        driver::end(cluster, NodeAction::Kill, std::slice::from_ref(node)).await
    })
}

/// Does not wait for the node to be Ready, which may need other servers.
pub fn power_on<'a>(cluster: &'a DevCluster, node: &'a DevNode) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let _turn = cluster.lock()?;
        ensure!(!cluster.is_on(node).await, "{} is on already", node.name);
        driver::authorize(cluster.driver).await?;
        let nodes = std::slice::from_ref(node);
        start::switch_on(cluster, nodes, false).await?;
        readiness::wait_until_on(cluster, nodes).await
    })
}

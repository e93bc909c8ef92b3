//! Creates, starts, stops and removes clusters.

use std::fs;

use anyhow::{Context as _, bail, ensure};
use config::dev::{DevClusterOptions, NodeAction};
use futures::future::LocalBoxFuture;

use crate::record::{DevCluster, DevNode};
use crate::{Progress, caller, driver, forwarder, kubeconfig, readiness};

/// Creates the cluster, or starts it if it exists. A cluster that cannot be created is removed again.
pub fn up<'a>(
    name: &'a str,
    options: DevClusterOptions,
    progress: Progress<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<DevCluster>> {
    Box::pin(async move {
        if let Some(cluster) = DevCluster::find(name)? {
            ensure!(
                options == DevClusterOptions::default() || options == cluster.options,
                "the cluster {name} exists with other options; give another name, or its own options. `coracle dev down {name}` would delete it with its volumes"
            );
            return start(cluster, progress).await;
        }
        let file = caller::kubeconfig()?;
        ensure!(
            !kubeconfig::uses_name(&kubeconfig::read(&file)?, &format!("coracle-{name}")),
            "{} already has a cluster, a context or a user coracle-{name}; give the cluster another name",
            file.display()
        );
        kubeconfig::check_writable(&file)?;
        let chosen = driver::choose(&options).await?;
        let mut cluster = DevCluster::create(name, chosen, options).await?;
        let _turn = cluster.lock()?;
        if let Err(error) = bring_up(&mut cluster, true, progress).await {
            progress("removing the cluster again");
            return Err(match remove(&cluster).await {
                Ok(()) => error,
                Err(second) => {
                    error.context(format!("`coracle dev down {name}` must remove what is left ({second:#})"))
                }
            });
        }
        Ok(cluster)
    })
}

/// Starts whatever does not run, and makes the cluster's context the current one.
pub fn start(mut cluster: DevCluster, progress: Progress<'_>) -> LocalBoxFuture<'_, anyhow::Result<DevCluster>> {
    Box::pin(async move {
        let _turn = cluster.lock()?;
        bring_up(&mut cluster, false, progress).await?;
        Ok(cluster)
    })
}

async fn bring_up(cluster: &mut DevCluster, is_new: bool, progress: Progress<'_>) -> anyhow::Result<()> {
    let (_, off) = cluster.nodes_by_power().await;
    if !off.is_empty() {
        driver::authorize(cluster.driver).await?;
    }
    let begun = jiff::Timestamp::now();
    progress(&format!("starting the nodes ({})", cluster.driver.name()));
    forwarder::ensure_running(cluster).await?;
    // A signal must not abandon the driver's programs, or a removal would miss what they create afterwards.
    let mut interrupted = std::pin::pin!(host::service::wait_for_signal());
    let is_interrupted = futures::poll!(&mut interrupted).is_ready();
    ensure!(!is_interrupted, "interrupted");
    switch_on(cluster, &off, is_new).await?;
    tokio::select! {
        biased;
        _ = interrupted => bail!("interrupted"),
        ready = readiness::wait(cluster, &off, begun, progress) => ready?,
    }
    merge_kubeconfig(cluster)
}

async fn switch_on(cluster: &DevCluster, nodes: &[DevNode], is_new: bool) -> anyhow::Result<()> {
    for node in nodes {
        // The log belongs to the caller, and begins anew with each start.
        cluster.open_log(&node.name)?.set_len(0)?;
    }
    if nodes.is_empty() { Ok(()) } else { driver::start(cluster, nodes, is_new).await }
}

fn merge_kubeconfig(cluster: &mut DevCluster) -> anyhow::Result<()> {
    let name = cluster.context();
    let own = kubeconfig::read(&cluster.own_kubeconfig())?;
    let before = kubeconfig::read(&cluster.kubeconfig)?;
    if let Some(current) = kubeconfig::current_context(&before).filter(|current| *current != name) {
        // That cluster may be removed before this one.
        let other = DevCluster::all()?.into_iter().find(|other| other.context() == current);
        let earlier = other.into_iter().flat_map(|other| other.earlier_contexts).filter(|it| *it != name);
        cluster.earlier_contexts = std::iter::once(current.to_owned()).chain(earlier).collect();
        cluster.save()?;
    }
    kubeconfig::edit(&cluster.kubeconfig, |config| kubeconfig::add(config, &own, &name))
}

pub fn stop(cluster: &DevCluster) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let _turn = cluster.lock()?;
        driver::authorize(cluster.driver).await?;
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

/// The record goes last, so that a failed removal can be repeated.
async fn remove(cluster: &DevCluster) -> anyhow::Result<()> {
    forwarder::quit(cluster).await?;
    driver::end(cluster, NodeAction::Remove, &cluster.nodes()).await?;
    if cluster.kubeconfig.exists() {
        let remove = |config: &mut _| kubeconfig::remove(config, &cluster.context(), &cluster.earlier_contexts);
        kubeconfig::edit(&cluster.kubeconfig, remove)?;
    }
    fs::remove_dir_all(&cluster.directory).with_context(|| cluster.directory.display().to_string())?;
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
        forwarder::ensure_running(cluster).await?;
        let nodes = std::slice::from_ref(node);
        switch_on(cluster, nodes, false).await?;
        readiness::wait_until_on(cluster, nodes).await
    })
}

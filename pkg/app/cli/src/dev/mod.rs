//! `coracle dev`: development clusters on this machine.

mod choice;
mod images;
mod listings;
mod logs;
mod progress;
mod up;

use std::os::unix::process::CommandExt as _;

use anyhow::{Context as _, ensure};
use bytesize::ByteSize;
use config::dev::{DevClusterCommand, DevCommand};
use dev_cluster::record::{CONTEXT_PREFIX, DevCluster};
use dev_cluster::{lifecycle, other_account};
use futures::future::LocalBoxFuture;

pub fn run(command: DevCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            DevCommand::Up(options) => up::run(&options).await,
            DevCommand::Down { name, all: false } => down(name.as_deref()).await,
            DevCommand::Down { name, all: true } => {
                ensure!(name == std::env::var("CORACLE_DEV_CLUSTER").ok(), "give a name or --all, not both");
                down_all().await
            }
            DevCommand::List { output } => listings::clusters(output).await,
            DevCommand::OfCluster(command) => run_on_cluster(command).await,
        }
    })
}

/// Whether this is the name that kubeconfigs have for one of the caller's development clusters.
pub(crate) fn is_own(name_in_kubeconfig: &str) -> bool {
    let name = name_in_kubeconfig.strip_prefix(CONTEXT_PREFIX);
    dev_cluster::cluster_names().iter().any(|own| Some(own.as_str()) == name)
}

async fn run_on_cluster(command: DevClusterCommand) -> anyhow::Result<()> {
    let name = choice::name(command.cluster_name());
    let Some(cluster) = choice::find(&name)? else {
        let failed = dev_cluster::caller::failed_directory(&name)?;
        return match command {
            DevClusterCommand::Logs { target, .. } if failed.exists() => {
                logs::print(&failed.join(format!("{}.log", target.node)), false).await
            }
            _ => Err(choice::missing(&name)),
        };
    };

    match command {
        DevClusterCommand::Start(_) => up::start(&cluster).await?,
        DevClusterCommand::Stop(_) => {
            lifecycle::stop(&cluster).await?;
            println!("Stopped the cluster {name}. `coracle dev start {name}` starts it again.");
        }
        DevClusterCommand::Ports(listing) => listings::ports(&cluster, listing.output).await?,
        DevClusterCommand::Images(listing) => listings::images(&cluster, listing.output).await?,
        DevClusterCommand::Load { images, restart, .. } => images::load(&cluster, &images, restart).await?,
        DevClusterCommand::Prune(_) => {
            choice::running_nodes(&cluster).await?;
            println!("Freed {} in the cluster {name}.", ByteSize(dev_cluster::images::prune(&cluster).await?));
        }
        DevClusterCommand::Logs { target, follow } => {
            logs::print(&cluster.log_path(&cluster.node(&target.node)?.name), follow).await?
        }
        DevClusterCommand::Shell { target, command } => {
            let node = cluster.node(&target.node)?;
            ensure!(cluster.is_on(&node).await, "{} is off; `coracle dev start {name}` starts it", node.name);
            return Err(dev_cluster::shell(&cluster, &node, &command).exec()).context("cannot enter the node");
        }
        DevClusterCommand::Power { state, node, .. } => {
            let node = cluster.node(&node)?;
            match state.as_str() {
                "off" => lifecycle::power_off(&cluster, &node).await?,
                _ => lifecycle::power_on(&cluster, &node).await?,
            }
            println!("{} is {state} in the cluster {name}.", node.name);
        }
        DevClusterCommand::Config(_) => print!("{}", dev_description::to_yaml(&name, &cluster.description)?),
        DevClusterCommand::Kubeconfig(_) => {
            print!(
                "{}",
                std::fs::read_to_string(cluster.own_kubeconfig()).context("the cluster has never been ready")?
            );
        }
    }
    Ok(())
}

/// Scripts remove a cluster whether or not it came up. So a missing one is no error, and no other takes its place.
async fn down(given: Option<&str>) -> anyhow::Result<()> {
    let name = &choice::name(given);
    match choice::find(name)? {
        Some(cluster) => {
            // After a failed `up` or an earlier `down`, kubectl uses a cluster that has nothing to do with a script.
            ensure!(
                given.is_some()
                    || name == choice::DEFAULT_NAME
                    || crate::ask(&format!("Remove the cluster {name} with all its data?")),
                "nothing was removed: confirm it, or name the cluster: `coracle dev down {name}`"
            );
            remove(&cluster).await?;
            print_context();
        }
        None if lifecycle::remove_failed(name)? => println!("Removed the logs of the cluster {name}."),
        None => eprintln!("note: {}", choice::missing(name)),
    }
    Ok(())
}

async fn down_all() -> anyhow::Result<()> {
    let mut left = Vec::new();
    for cluster in DevCluster::all()? {
        if let Err(error) = remove(&cluster).await {
            eprintln!("warning: {error:#}");
            left.push(cluster.name);
        }
    }
    lifecycle::remove_all_failed()?;

    let others = other_account::cluster_names();
    if others.is_empty() {
        print_context();
    }
    for name in others {
        if !other_account::command()?.args(["dev", "down", &name]).status().context("sudo")?.success() {
            left.push(name);
        }
    }
    ensure!(left.is_empty(), "these clusters are left: {}", left.join(", "));
    Ok(())
}

async fn remove(cluster: &DevCluster) -> anyhow::Result<()> {
    lifecycle::down(cluster).await?;
    println!("Removed the cluster {}.", cluster.name);
    Ok(())
}

fn print_context() {
    match lifecycle::current_context() {
        Ok(Some(context)) => println!("kubectl now uses the context {context}."),
        Ok(None) => println!("kubectl now has no context."),
        Err(error) => eprintln!("warning: {error:#}"),
    }
}

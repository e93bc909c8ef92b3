//! `coracle dev up` and `start`.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, anyhow, ensure};
use config::dev::UpOptions;
use dev_cluster::lifecycle::{self, ClusterReadiness};
use dev_cluster::record::DevCluster;
use dev_cluster::{caller, forwarder};
use dev_description::plan::{self, ClusterChange};
use dev_description::{ClusterRequest, FileContext};

use super::choice::{self, DEFAULT_NAME};
use super::listings::host_address;
use super::progress::with_progress;

/// A range of ports would fill the screen.
const LINES_MAX: usize = 12;

pub async fn run(options: &UpOptions) -> anyhow::Result<()> {
    let begun = Instant::now();
    let read = |file: &Path| read_file(file, options).with_context(|| file.display().to_string());
    let of_file = options.config.as_deref().map(read).transpose()?;
    let given = options.name.as_deref().or_else(|| of_file.as_ref()?.name.as_deref());
    let name = choice::name(given);
    let present = choice::find(&name)?;
    if given.is_none() && !options.dry_run {
        confirm_unnamed(&name)?;
    }

    let mut request = of_file.or_else(|| present.as_ref().map(unchanged)).unwrap_or_default();
    dev_description::apply_flags(&mut request, options)?;
    for note in &request.notes {
        eprintln!("note: {note}");
    }

    if let Some(present) = &present {
        confirm_changes(present, &request, options)?;
    }
    if options.dry_run {
        print!("{}", dev_description::to_yaml(&name, &request.description)?);
        for manifest in &request.manifests {
            println!("# `up` would also apply {}.", manifest.name);
        }
        return Ok(());
    }

    let outcome = with_progress(async |progress| match &present {
        Some(present) => lifecycle::update(present, &request, progress).await,
        None => lifecycle::create(&name, &request, progress).await,
    });
    greet(outcome.await?, begun).await
}

/// kubectl may still use the cluster of another project, and a script goes on to work in whichever `up` has chosen.
fn confirm_unnamed(chosen: &str) -> anyhow::Result<()> {
    ensure!(
        chosen == DEFAULT_NAME || crate::ask(&format!("You have named no cluster. Use the cluster {chosen}?")),
        "nothing was changed: name the cluster. `coracle dev up {chosen}` uses that one, and \
         `coracle dev up {DEFAULT_NAME}` a separate one"
    );
    Ok(())
}

pub async fn start(cluster: &DevCluster) -> anyhow::Result<()> {
    let begun = Instant::now();
    greet(with_progress(async |progress| lifecycle::update(cluster, &unchanged(cluster), progress).await).await?, begun)
        .await
}

fn unchanged(cluster: &DevCluster) -> ClusterRequest {
    ClusterRequest { description: cluster.description.clone(), ..ClusterRequest::default() }
}

fn read_file(file: &Path, options: &UpOptions) -> anyhow::Result<ClusterRequest> {
    let as_text = |(name, value): (OsString, OsString)| name.into_string().ok().zip(value.into_string().ok());
    let working_directory = std::env::current_dir()?;
    let context = FileContext {
        // The nodes have the same names whether or not the default is spelt out.
        name: options.name.clone().filter(|name| name != DEFAULT_NAME),
        default_name: Some(choice::name(options.name.as_deref())).filter(|name| name != DEFAULT_NAME),
        file_directory: working_directory.join(file.parent().unwrap_or(file)),
        working_directory,
        volumes_directory: caller::volumes_directory()?,
        variables: std::env::vars_os().filter_map(as_text).collect(),
    };
    let text: Box<dyn std::io::Read> =
        if file == "-" { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(file)?) };
    Ok(dev_description::read_file(text, &context)?)
}

fn confirm_changes(cluster: &DevCluster, request: &ClusterRequest, options: &UpOptions) -> anyhow::Result<()> {
    let name = &cluster.name;
    let changes = plan::changes(&cluster.description, &request.description).map_err(|error| {
        anyhow!("{error}; give another name. `coracle dev down {name}` would delete it with its volumes")
    })?;
    if !changes.is_empty() {
        eprintln!("Changes to the cluster {name}:");
    }
    let (ports, others): (Vec<_>, Vec<_>) =
        changes.iter().partition(|change| matches!(change, ClusterChange::OpenPort(_) | ClusterChange::ClosePort(_)));
    for change in others.iter().chain(ports.iter().take(LINES_MAX)) {
        eprintln!("  {change}");
    }
    if ports.len() > LINES_MAX {
        eprintln!("  change {} more ports", ports.len() - LINES_MAX);
    }

    let loses_data = changes.iter().any(|change| matches!(change, ClusterChange::RemoveNode(_)));
    ensure!(
        !loses_data || options.yes || options.dry_run || crate::ask("Remove these nodes?"),
        "nothing was changed: confirm the removal of nodes, or give --yes"
    );
    Ok(())
}

async fn greet((cluster, readiness): (DevCluster, ClusterReadiness), begun: Instant) -> anyhow::Result<()> {
    let (state, rest) = match readiness {
        ClusterReadiness::Ready => ("is ready", ""),
        ClusterReadiness::Registered => ("answers", " Not all nodes are Ready yet."),
        ClusterReadiness::NeedsNetworkPlugin => {
            ("answers", " Its nodes are Ready once you have installed a network plugin.")
        }
    };
    println!("The cluster {} {state} after {:.1} s.{rest}", cluster.name, begun.elapsed().as_secs_f64());
    println!("  Context   {}, now current in {}", cluster.context(), cluster.kubeconfig.display());
    println!("  Registry  localhost:{}", cluster.registry_port);
    println!("  Logs      {}", cluster.directory.display());

    let ports = forwarder::ports(&cluster).await?;
    for (address, port) in ports.iter().take(LINES_MAX).filter_map(|port| Some((host_address(port)?, port))) {
        println!("  Port      {address} leads to {}/{}", port.port, port.protocol);
    }
    if ports.len() > LINES_MAX {
        println!("  `coracle dev ports {}` lists all {} ports.", cluster.name, ports.len());
    }

    let is_public = |address: Option<IpAddr>| address.is_some_and(|address| !address.is_loopback());
    if is_public(cluster.description.api_address) {
        eprintln!("note: other machines can reach the API's port {}", cluster.api_port);
    }
    if ports.iter().any(|port| is_public(port.address)) {
        eprintln!("note: other machines can reach the ports that are not on localhost");
    }
    Ok(())
}

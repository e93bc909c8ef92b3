//! The node's settings for permits, its questions about the cluster, and the start of the guard's process.

use std::path::PathBuf;

use admin_api::paths::CONFIG_PATH;
use anyhow::Context as _;
use client::{Client, Informers, raw};
use config::NodeOptions;
use futures::future::BoxFuture;
use join::protocol::ClusterInfoResponse;
use kubelet::followed_cluster::ClusterIdentity;
use kubelet::permits::{GuardAccess, PermitSettings};

pub fn settings(options: &NodeOptions, access: GuardAccess, namespaces: Informers) -> PermitSettings {
    PermitSettings {
        directory: options.run_dir.join("guard"),
        duration: options.permits.permit_duration,
        watchdog: options.permits.watchdog_device.clone(),
        access,
        count_voters,
        namespaces,
    }
}

fn count_voters(client: Client) -> BoxFuture<'static, kube::Result<usize>> {
    Box::pin(async move {
        let text = raw::get(&client, CONFIG_PATH).await?;
        Ok(apimachinery::json::from_str::<ClusterInfoResponse>(&text).map_err(kube::Error::SerdeError)?.voters)
    })
}

pub fn ask_cluster(client: Client) -> BoxFuture<'static, kube::Result<Option<ClusterIdentity>>> {
    Box::pin(async move {
        let Some(ClusterInfoResponse { timeline, .. }) = raw::get_object(&client, CONFIG_PATH).await? else {
            return Ok(None);
        };
        let is_restored = !timeline.earlier.is_empty();
        Ok(timeline.cluster.map(|id| ClusterIdentity { id: format!("{id:016x}"), is_restored }))
    })
}

/// `coracle guard`.
pub fn guard(directory: PathBuf) -> anyhow::Result<()> {
    component_base::logging::init("warn")?;
    host::host_names::use_no_modules();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(guard::process::run(guard::Directory(directory)));
    // A lookup of a server's name may hang.
    runtime.shutdown_background();
    outcome.context("the guard")
}

//! Takes CSI drivers in when they register, and out when they are gone.

use std::path::Path;
use std::time::Duration;

use client::WatchScope;
use k8s_openapi::api::storage::v1::CSIDriver;
use kubelet_base::warn_once;

use super::CsiHost;
use super::usual_directory::KubeletDirView;
use super::{RegisteredDriver, node_object};

/// The reason why a CSI driver is not registered. It gets the message, which is upstream's.
#[derive(Debug, thiserror::Error)]
pub enum CsiError {
    #[error("none of the CSI versions [{0}] reported by this driver are supported")]
    Versions(String),
    #[error("error during CSI NodeGetInfo() call: {0}")]
    NodeInfo(#[source] csi::Error),
    #[error("error adding CSI driver node info: nodeID must not be empty")]
    NoNodeId,
    #[error("error updating CSINode object with CSI driver node info: {0}")]
    NodeObject(#[source] kube::Error),
    #[error(transparent)]
    Call(#[from] csi::Error),
}

pub fn check(versions: &[String]) -> Result<(), CsiError> {
    let is_known = |version: &String| version.trim_start_matches('v').split('.').next() == Some("1");
    if versions.iter().any(is_known) { Ok(()) } else { Err(CsiError::Versions(versions.join(" "))) }
}

pub async fn install(host: &CsiHost, name: &str, endpoint: &Path, registration: &Path) -> Result<(), CsiError> {
    let node = csi::NodeServiceClient::new(endpoint);
    let place = node.info().await.map_err(CsiError::NodeInfo)?;
    let capabilities = node.capabilities().await?;
    if place.node_id.is_empty() {
        return Err(CsiError::NoNodeId);
    }
    node_object::install(host, name, &place).await.map_err(CsiError::NodeObject)?;
    let view = KubeletDirView::of(endpoint, &host.root_dir);
    host.drivers.add(name, RegisteredDriver { node, capabilities, view, registration: registration.to_owned() });
    Ok(())
}

/// Keeps the number of volumes that the node can take up to date, if the driver's CSIDriver asks for that.
pub async fn follow_limit(host: &CsiHost, name: &str) {
    let Some(informers) = &host.informers else { return };
    let objects = informers.get::<CSIDriver>(WatchScope::all());
    let mut changes = objects.subscribe();
    loop {
        let seconds =
            objects.store().get("", name).and_then(|object| object.spec.node_allocatable_update_period_seconds);
        let period = seconds.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs);
        let changed = async {
            while changes.next().await?.key.name != name {}
            Some(())
        };
        tokio::select! {
            changed = changed => if changed.is_some() { continue } else { return },
            () = tokio::time::sleep(period.unwrap_or_default()), if period.is_some() => {}
            () = host.drivers.limits_doubted.notified(), if period.is_some() => {}
        }
        let Ok(driver) = host.drivers.get(name) else { return };
        let update = async {
            let place = driver.node.info().await.map_err(CsiError::NodeInfo)?;
            node_object::install(host, name, &place).await.map_err(CsiError::NodeObject)
        };
        if let Err(error) = update.await {
            warn_once!(name, error, driver = name, "cannot update the node's limit of volumes");
        }
    }
}

/// Removes the driver that this socket registered, if it is one of CSI.
pub async fn forget(host: &CsiHost, registration: &Path, made_anew: bool) {
    let Some(name) = host.drivers.remove(registration) else { return };
    tracing::info!(driver = name, "CSI driver unregistered");
    // A restarting driver stays in the CSINode, so that pods can still be scheduled.
    if !made_anew && let Err(error) = node_object::uninstall(host, &name).await {
        tracing::warn!(driver = name, %error, "cannot remove the driver from CSINode");
    }
}

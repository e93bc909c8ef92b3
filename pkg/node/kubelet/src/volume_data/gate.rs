//! Lets a pod mount a local volume only if its directory has the data that the cluster expects.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubelet_base::warn_once;
use kubelet_volumes::volumes::{MountGate, VolumeError};
use volume_api::gate::{MountRefusal, check_compared, check_hand_written, check_new_mount, check_presence};
use volume_api::inventory::HeldData;
use volume_api::volume::{self, LocalVolume};
use volume_copy::holdings;

use crate::followed_cluster::ClusterError;
use crate::kubelet::Kubelet;

/// After this time from the kubelet's start, pods no longer wait for a controller or a bucket that may be down.
const COMPARISON_PATIENCE: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
enum GateError {
    #[error(transparent)]
    Refused(#[from] MountRefusal),
    #[error(transparent)]
    Record(#[from] volume::VolumeError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("cannot read the volume's directory: {0}")]
    Disk(#[from] io::Error),
}

/// The gate for the volumes of one pod.
pub struct PodGate<'a> {
    pub kubelet: &'a Kubelet,
    pub uid: &'a str,
    pub is_running: bool,
}

impl PodGate<'_> {
    async fn check(&self, object: &PersistentVolume, is_new: bool) -> Result<(), GateError> {
        let volume = match LocalVolume::of(object.clone()) {
            Err(volume::VolumeError::NotLocal(_)) => return Ok(()),
            Err(_) if !self.guards(object) => return Ok(()),
            volume => volume?,
        };
        if volume.is_hand_written() {
            if is_new {
                check_hand_written(&volume, self.cluster().await?.as_deref())?;
            }
            return Ok(());
        }

        let held = read_directory(self.kubelet, &volume).await?;
        if !is_new {
            check_presence(&volume, held.as_ref())?;
            return Ok(());
        }

        let cluster = self.cluster().await?;
        check_new_mount(&volume, held.as_ref(), &self.kubelet.config.node_name, cluster.as_deref())?;
        let disks = &self.kubelet.volume_disks;
        if disks.opened.elapsed() < COMPARISON_PATIENCE {
            check_compared(&volume, held.as_ref(), &disks.run)?;
        }
        disks.grown.notify_one();
        Ok(())
    }

    /// After a boot without a server, the node runs the pods that it had.
    async fn cluster(&self) -> Result<Option<String>, ClusterError> {
        let has_server = self.kubelet.bound.as_ref().is_some_and(client::Informer::is_synced);
        if has_server { self.kubelet.cluster.id().await } else { Ok(None) }
    }

    /// A new refusal makes the controller look at the disks.
    fn note(&self, volume: &PersistentVolume, refusal: Option<&String>) {
        let disks = &self.kubelet.volume_disks;
        let key = (self.uid.to_owned(), volume.metadata.name.clone().unwrap_or_default());
        let mut refusals = disks.refusals.lock();
        let before = refusals.remove(&key);
        refusals.retain(|(uid, _), _| self.kubelet.has_worker(uid));

        if let Some(refusal) = refusal {
            refusals.insert(key, refusal.clone());
            if before.as_ref() != Some(refusal) {
                disks.changed.notify_one();
            }
        }
    }
}

impl MountGate for PodGate<'_> {
    fn guards(&self, volume: &PersistentVolume) -> bool {
        volume::node_of(volume).is_some()
    }

    fn admit<'a>(&'a self, volume: &'a PersistentVolume, was_admitted: bool) -> BoxFuture<'a, Result<(), VolumeError>> {
        Box::pin(async move {
            let verdict = self.check(volume, !was_admitted && !self.is_running).await.map_err(|why| why.to_string());
            self.note(volume, verdict.as_ref().err());
            verdict.map_err(VolumeError::Refused)
        })
    }
}

/// Also ties the stamp to this node and directory again, after a person has copied or moved the disk.
async fn read_directory(kubelet: &Kubelet, volume: &LocalVolume) -> io::Result<Option<HeldData>> {
    let location = volume.location();
    let root = location.root.clone();
    if location.is_valid() {
        kubelet.volume_disks.remember(&root).await;
    }

    let node = kubelet.config.node_name.clone();
    let belongs_here = volume.node == node;
    let reading = kubelet.volume_disks.on_root(&root, move || {
        let Some(found) = holdings::live(&location)? else { return Ok(None) };
        if belongs_here
            && found.node.as_ref() != Some(&node)
            && let Some(stamp) = &found.held.stamp
            && let Err(error) = holdings::write_stamp(&location, &node, stamp)
        {
            warn_once!((), error, volume = location.volume, "cannot renew the stamp of a volume");
        }
        Ok(Some(found.held))
    });
    reading.await
}

/// Fails if the pods that have the volume must stop. It reads the disk only for a volume with a fault.
pub async fn check_running(kubelet: &Kubelet, volume: &LocalVolume) -> Result<(), MountRefusal> {
    if volume.record.fault.is_none() || volume.is_hand_written() {
        return Ok(());
    }
    let held = read_directory(kubelet, volume).await.unwrap_or_default();
    volume_api::gate::check_running(volume, held.as_ref())
}

/// Lets the pods that wait for this volume try again.
pub fn wake_pods(kubelet: &Kubelet, volume: &str) {
    for (uid, _) in kubelet.volume_disks.refusals.lock().keys().filter(|(_, name)| name == volume) {
        kubelet.notify(uid);
    }
}

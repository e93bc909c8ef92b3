//! Answers the requests for the data of local volumes that need no worker: the provisioner's, and those of
//! [`volume_api::inventory`]. They arrive through the API server's proxy, and all can be repeated.
//!
//! `PUT /localVolumes/<directory>?path=<root>&stamp=<JSON>` creates a directory, and `DELETE` removes it. The stamp says
//! what the sender knows of the volume. Controllers in a process of their own send none.
//! (local-path-provisioner runs a pod for each directory.)

use std::path::{Path, PathBuf};

use apimachinery::json;
use axum::response::{IntoResponse as _, Response};
use client::Api;
use http::{Method, StatusCode};
use k8s_openapi::api::core::v1::PersistentVolume;
use kubelet_base::failures::in_time;
use volume_api::inventory::{DataRole, HeldData, InventoryRequest, KEPT, NodeInventory, RemovalRequest, STAMPED};
use volume_api::location::VolumeLocation;
use volume_api::stamp::DataStamp;
use volume_api::volume::LocalVolume;
use volume_copy::holdings;

use super::context::ServerContext;
use super::local_volumes::{LocalVolumeError, RECORDS, VolumeDirectory, finish};
use super::query::QueryParameters;
use super::responses::text;
use crate::kubelet::Kubelet;
use crate::volume_data::report::held_data;

const DONE: &str = "ok";

type Result<T> = std::result::Result<T, LocalVolumeError>;

/// What became of a directory that was to be deleted.
#[derive(Debug, PartialEq)]
enum Deletion {
    Kept,
    /// With the record of the pending removal, if there was a directory.
    Begun(Option<PathBuf>),
}

impl axum::response::IntoResponse for LocalVolumeError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Parent(_) | Self::Name(_) | Self::Json(_) => StatusCode::BAD_REQUEST,
            Self::Mounted(_) | Self::Wanted(_) | Self::Changed | Self::Cluster(_) => StatusCode::CONFLICT,
            Self::Io(_) | Self::Copy(_) | Self::Server(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        text(status, &self.to_string())
    }
}

pub async fn inventory(kubelet: &Kubelet, body: &[u8]) -> Result<Response> {
    let request: InventoryRequest = json::from_slice(body)?;
    let cluster = kubelet.cluster.id().await?;
    Ok(axum::Json(NodeInventory { cluster, held: held_data(kubelet, &request).await? }).into_response())
}

pub async fn provisioner(
    kubelet: &Kubelet,
    method: &Method,
    directory: &[&str],
    query: &QueryParameters,
) -> Result<&'static str> {
    let place = VolumeDirectory::new(query.get("path").unwrap_or_default(), directory)?;
    let root = place.parent.clone();
    let stamp: Option<DataStamp> = query.get("stamp").map(json::from_str).transpose()?;
    if let Some(stamp) = &stamp {
        if !place.location(&stamp.volume).is_valid() {
            return Err(LocalVolumeError::Name(stamp.volume.clone()));
        }
        kubelet.cluster.check(&stamp.version.cluster).await?;
    }

    if *method != Method::DELETE {
        let node = kubelet.config.node_name.clone();
        let answer = kubelet.volume_disks.on_root(&root, move || create(&place, &node, stamp.as_ref())).await?;
        kubelet.volume_disks.remember(&root).await;
        return Ok(answer);
    }
    match stamp {
        Some(known) => delete_with(kubelet, &root, move |records| delete_volume(&place, &known, records)).await,
        None => delete_for_unknown_sender(kubelet, place).await,
    }
}

/// A restored cluster may provision a volume again. Its data then stays as it is, for the controller to compare.
fn create(place: &VolumeDirectory, node: &str, stamp: Option<&DataStamp>) -> Result<&'static str> {
    let Some(stamp) = stamp else { return place.make().map(|()| DONE) };
    let location = place.location(&stamp.volume);
    if !holdings::has_traces(&location)? {
        place.make()?;
        holdings::write_stamp(&location, node, stamp)?;
    }

    let found = holdings::live(&location)?.and_then(|found| found.held.stamp);
    Ok(if found.as_ref() == Some(stamp) { STAMPED } else { DONE })
}

async fn delete_with(
    kubelet: &Kubelet,
    root: &Path,
    delete: impl FnOnce(&Path) -> Result<Deletion> + Send + 'static,
) -> Result<&'static str> {
    let records = kubelet.config.root_dir.join(RECORDS);
    let shutdown = kubelet.shutdown.clone();
    let deleting = kubelet.volume_disks.on_root(root, move || {
        let Deletion::Begun(record) = delete(&records)? else { return Ok(KEPT) };
        if let Some(record) = record {
            shutdown.spawn(finish(record));
        }
        Ok(DONE)
    });
    deleting.await
}

fn delete_volume(place: &VolumeDirectory, known: &DataStamp, records: &Path) -> Result<Deletion> {
    let location = place.location(&known.volume);
    let stamp = holdings::live(&location)?.and_then(|found| found.held.stamp);
    // The stamp lags behind a change of the claim. Only a restored cluster can have missed one.
    let has_later_claim =
        |stamp: &DataStamp| stamp.claim != known.claim && stamp.version.cluster != known.version.cluster;
    if stamp.is_some_and(|stamp| has_later_claim(&stamp) || stamp.version.epoch > known.version.epoch) {
        return Ok(Deletion::Kept);
    }
    delete_unless_shared(place, &location, records)
}

fn delete_unless_shared(place: &VolumeDirectory, location: &VolumeLocation, records: &Path) -> Result<Deletion> {
    let is_shared =
        holdings::volumes_in(&place.parent, &place.directory)?.iter().any(|it| it.volume != location.volume);
    let deletion = if is_shared { Deletion::Kept } else { Deletion::Begun(place.retire(records)?) };
    holdings::forget_stamp(location, &DataRole::Live)?;
    Ok(deletion)
}

/// The sender may be a copy of the cluster, so the node asks its own server whether the volumes are still wanted.
async fn delete_for_unknown_sender(kubelet: &Kubelet, place: VolumeDirectory) -> Result<&'static str> {
    let root = place.parent.clone();
    let listed = place.clone();
    let stamped = kubelet.volume_disks.on_root(&root, move || holdings::volumes_in(&listed.parent, &listed.directory));
    let stamped = stamped.await?;

    let named = place.directory.to_str().and_then(|name| name.split_once('_')).map(|(volume, _)| volume);
    for volume in stamped.iter().map(|it| it.volume.as_str()).chain(named.filter(|name| !name.contains('/'))) {
        refuse_wanted(kubelet, volume).await?;
    }

    let delete = move |records: &Path| {
        let record = place.retire(records)?;
        for location in &stamped {
            holdings::forget_stamp(location, &DataRole::Live)?;
        }
        Ok(Deletion::Begun(record))
    };
    delete_with(kubelet, &root, delete).await
}

/// Fails if the node's own cluster keeps the volume here. A node may not read the volumes of other nodes.
async fn refuse_wanted(kubelet: &Kubelet, name: &str) -> Result<()> {
    let Some(client) = &kubelet.config.client else { return Ok(()) };
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let object = match in_time(volumes.get(name)).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => return Ok(()),
        object => object?,
    };
    match LocalVolume::of(object) {
        Ok(volume) if volume.node != kubelet.config.node_name || volume.is_ending() => Ok(()),
        Err(volume_api::volume::VolumeError::NotLocal(_)) => Ok(()),
        _ => Err(LocalVolumeError::Wanted(name.to_owned())),
    }
}

/// `coracle volume prune`.
pub async fn remove(context: &ServerContext, body: &[u8]) -> Result<&'static str> {
    let RemovalRequest { cluster, held } = json::from_slice(body)?;
    let location = held.location.clone();
    if !location.is_valid() || location.is_hand_written() && held.role == DataRole::Live {
        return Err(LocalVolumeError::Name(location.path().display().to_string()));
    }

    context.kubelet.cluster.check(&cluster).await?;
    if held.role == DataRole::Live {
        refuse_wanted(&context.kubelet, &location.volume).await?;
    } else if matches!(held.role, DataRole::Copy { .. }) && context.volume_jobs.works_on(&location.volume) {
        return Err(LocalVolumeError::Changed);
    }
    delete_with(&context.kubelet, &location.root, move |records| remove_held(&held, records)).await
}

fn remove_held(held: &HeldData, records: &Path) -> Result<Deletion> {
    let location = &held.location;
    let path = match &held.role {
        DataRole::Live => location.path(),
        DataRole::Copy { .. } => location.copies(),
        DataRole::SetAside { id, .. } => location.set_aside(id),
    };
    if !holdings::list(&location.root, std::slice::from_ref(location), false)?.iter().any(|it| it.held == *held) {
        let is_there = component_base::files::optional(&path, path.metadata())?.is_some_and(|found| found.is_dir());
        return if is_there { Err(LocalVolumeError::Changed) } else { Ok(Deletion::Begun(None)) };
    }

    let directory = path.strip_prefix(&location.root).map_err(std::io::Error::other)?;
    if held.role == DataRole::Live {
        let directory = directory.to_string_lossy();
        let parts: Vec<&str> = directory.split('/').collect();
        return delete_unless_shared(
            &VolumeDirectory::new(&location.root.to_string_lossy(), &parts)?,
            location,
            records,
        );
    }

    let record = VolumeDirectory { parent: location.root.clone(), directory: directory.to_owned() }.retire(records)?;
    holdings::forget_stamp(location, &held.role)?;
    if !holdings::has_traces(location)? {
        holdings::remove_placeholder(location)?;
    }
    Ok(Deletion::Begun(record))
}

#[cfg(test)]
mod tests {
    use volume_api::job::ClaimName;
    use volume_api::stamp::DataVersion;

    use super::*;

    fn stamp(volume: &str, claim: &str, epoch: u64) -> DataStamp {
        let claim = ClaimName { namespace: "shop".into(), name: claim.into() };
        DataStamp { volume: volume.into(), claim, version: DataVersion::after([], "c", epoch), ..DataStamp::default() }
    }

    /// The volume `v` of the claim `db`, at epoch 2.
    fn created() -> (tempfile::TempDir, VolumeDirectory) {
        let disk = tempfile::tempdir().unwrap();
        let place = VolumeDirectory::new(disk.path().join("storage").to_str().unwrap(), &["shop", "db"]).unwrap();
        for _ in 0..2 {
            assert_eq!(create(&place, "a", Some(&stamp("v", "db", 2))).unwrap(), STAMPED);
        }
        (disk, place)
    }

    #[test]
    fn a_second_creation_neither_stamps_nor_replaces_earlier_data() {
        let (_disk, place) = created();
        assert_eq!(create(&place, "a", Some(&stamp("v", "db", 0))).unwrap(), DONE);
        assert_eq!(holdings::live(&place.location("v")).unwrap().unwrap().held.stamp, Some(stamp("v", "db", 2)));

        std::fs::remove_dir(place.location("v").path()).unwrap();
        assert_eq!(create(&place, "a", Some(&stamp("v", "db", 0))).unwrap(), DONE);
        assert!(!place.location("v").path().exists());
    }

    #[test]
    fn a_deletion_spares_data_that_its_sender_does_not_know() {
        let (disk, place) = created();
        let mut restored = stamp("v", "other", 2);
        restored.version.cluster = "restored".into();
        for known in [stamp("v", "db", 0), restored, stamp("sharing", "db", 2)] {
            assert_eq!(delete_volume(&place, &known, disk.path()).unwrap(), Deletion::Kept, "{known:?}");
        }
        assert!(matches!(delete_volume(&place, &stamp("v", "other", 2), disk.path()), Ok(Deletion::Begun(Some(_)))));
        assert!(!holdings::has_traces(&place.location("v")).unwrap());
    }

    #[test]
    fn only_data_that_matches_its_report_is_pruned() {
        let (disk, place) = created();
        std::fs::create_dir(place.location("v").set_aside("x")).unwrap();
        let list = || holdings::list(&place.parent, &[place.location("v")], true).unwrap();
        assert_eq!(list().len(), 2);
        for found in list() {
            let other = HeldData { stamp: Some(stamp("v", "db", 0)), ..found.held.clone() };
            assert!(matches!(remove_held(&other, disk.path()), Err(LocalVolumeError::Changed)));
            assert!(matches!(remove_held(&found.held, disk.path()), Ok(Deletion::Begun(Some(_)))));
            assert_eq!(remove_held(&found.held, disk.path()).unwrap(), Deletion::Begun(None));
        }
        assert!(list().is_empty());
    }
}

//! Asks the nodes what their disks hold now. The records only have the controller's last look.

use std::path::PathBuf;
use std::time::Duration;

use client::{Api, Cached as _, Client, ObjectKey};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::volume::LocalVolume;
use volume_plan::disks::{self, DataVerdict};
use volume_plan::{ClusterFacts, NodeFacts, NodeReport, observe};

use super::cluster::local_volumes;
use super::operations;

/// For all nodes together. People ask for the status just when a machine has failed.
const REPORT_PATIENCE: Duration = Duration::from_secs(5);

/// The volumes, the running operations and the nodes with their reports. Also returns the errors of unreadable records.
pub async fn read(client: &Client) -> kube::Result<(ClusterFacts, Vec<String>)> {
    let (facts, unreadable) = read_once(client).await?;
    let is_wrong =
        |volume| !matches!(verdict(&facts, volume), None | Some(DataVerdict::Present | DataVerdict::Unknown));
    if facts.volumes.iter().any(|volume| is_wrong(volume) && volume.record.fault.is_none()) {
        // An operation or a deletion may have begun between the list and the reports.
        return read_once(client).await;
    }
    Ok((facts, unreadable))
}

async fn read_once(client: &Client) -> kube::Result<(ClusterFacts, Vec<String>)> {
    let (volumes, unreadable) = local_volumes(client).await?;
    let mut facts = ClusterFacts { now: Timestamp::now(), volumes, ..ClusterFacts::default() };
    if facts.volumes.iter().any(|volume| volume.operation().is_some()) {
        // They only add the progress, and the user may lack the right to list them.
        facts.operations = operations::running(client).await.unwrap_or_default();
    }

    let nodes = match Api::<Node>::all(client.clone()).list(&ListParams::default()).await {
        // A user who may list only volumes still gets the problems in their records.
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let named = facts.volumes.iter().flat_map(|it| it.record.copies_on.iter().chain([&it.node]));
            facts.nodes.extend(named.map(|name| (name.clone(), NodeFacts::default())));
            Vec::new()
        }
        listed => listed?.items,
    };
    for node in nodes {
        facts.nodes.insert(node.name().to_owned(), NodeFacts::of(&node, NodeReport::Silent));
    }
    let reachable = facts.nodes.keys().filter(|node| facts.is_reachable(node)).cloned().collect();
    // The nodes that are late stay silent.
    let _ = tokio::time::timeout(REPORT_PATIENCE, observe::read_reports(client, reachable, true, &mut facts)).await;
    Ok((facts, unreadable))
}

/// `None` while the controller changes the volume's directories.
pub fn verdict(facts: &ClusterFacts, volume: &LocalVolume) -> Option<DataVerdict> {
    let is_changing = volume.operation().is_some() || volume.record.operation.is_some() || volume.is_ending();
    (!is_changing).then(|| disks::verdict(facts, volume))
}

pub fn path_of(held: &HeldData) -> PathBuf {
    match &held.role {
        DataRole::Live => held.location.path(),
        DataRole::Copy { .. } => held.location.copies(),
        DataRole::SetAside { id, .. } => held.location.set_aside(id),
    }
}

/// Empty for data without a stamp and a volume.
pub fn claim_of(facts: &ClusterFacts, held: &HeldData) -> ObjectKey {
    let stamped = held.stamp.as_ref().map(|stamp| ObjectKey::new(&stamp.claim.namespace, &stamp.claim.name));
    facts.volume(&held.location.volume).map(|volume| volume.claim.clone()).or(stamped).unwrap_or_default()
}

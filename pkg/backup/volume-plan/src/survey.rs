//! Asks the nodes what their disks hold now. The records only have the controller's last look.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::{Api, Cached as _, Client};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::api::ListParams;
use volume_api::record::{DataFault, OldDirectory};
use volume_api::volume::{LocalVolume, VolumeError};
use volume_api::volume_operation::VolumeOperation;
use volume_api::{data_report, report};

use crate::disks::timelines;
use crate::disks::{self, DataVerdict, settled_verdict};
pub use crate::disks::{claim_of, path_of};
use crate::facts::{ClusterFacts, NodeFacts, NodeReport};
use crate::{observe, versions};

/// For all nodes together. People ask for the status just when a machine has failed.
const REPORT_PATIENCE: Duration = Duration::from_secs(5);

/// The volumes, the running operations and the nodes with their reports. Also returns the errors of unreadable records.
pub async fn read(client: &Client) -> kube::Result<(ClusterFacts, Vec<String>)> {
    let (facts, unreadable) = read_once(client).await?;
    let is_wrong =
        |volume| !matches!(settled_verdict(&facts, volume), None | Some(DataVerdict::Present | DataVerdict::Unknown));
    if facts.volumes.iter().any(|volume| is_wrong(volume) && volume.record.fault.is_none()) {
        // An operation or a deletion may have begun between the list and the reports.
        return read_once(client).await;
    }
    Ok((facts, unreadable))
}

async fn read_once(client: &Client) -> kube::Result<(ClusterFacts, Vec<String>)> {
    let (mut facts, unreadable) = read_records(client).await?;
    facts.cluster = match observe::cluster_id(client).await {
        // Such a user still gets the problems in the records.
        Err(kube::Error::Api(status)) if status.code == 403 => return Ok((facts, unreadable)),
        id => id?,
    };

    let reachable = facts.nodes.keys().filter(|node| facts.is_reachable(node)).cloned().collect();
    // The nodes that are late stay silent.
    let _ = tokio::time::timeout(REPORT_PATIENCE, observe::read_reports(client, reachable, true, &mut facts)).await;
    Ok((facts, unreadable))
}

/// Like [`read`], but asks no node.
pub async fn read_records(client: &Client) -> kube::Result<(ClusterFacts, Vec<String>)> {
    let (volumes, unreadable) = local_volumes(client).await?;
    let mut facts = ClusterFacts { now: Timestamp::now(), volumes, ..ClusterFacts::default() };
    if facts.volumes.iter().any(|volume| volume.operation().is_some()) {
        // They only add the progress, and the user may lack the right to list them.
        facts.operations = running_operations(client).await.unwrap_or_default();
    }

    let blank = facts.volumes.iter().filter(|volume| volume.is_bound() && volume.record.beginning.is_blank());
    for namespace in blank.map(|volume| &volume.claim.namespace).collect::<BTreeSet<_>>() {
        // They only improve the advice, and the user may lack the right to list them.
        if let Ok(workloads) = observe::Workloads::read(client, namespace).await {
            facts.applications.extend(workloads.applications());
        }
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
    Ok((facts, unreadable))
}

/// Also returns the errors of records that cannot be read.
pub async fn local_volumes(client: &Client) -> kube::Result<(Vec<LocalVolume>, Vec<String>)> {
    let mut volumes = Vec::new();
    let mut unreadable = Vec::new();
    for object in Api::<PersistentVolume>::all(client.clone()).list(&ListParams::default()).await? {
        match LocalVolume::of(object) {
            Ok(volume) => volumes.push(volume),
            Err(VolumeError::NotLocal(_)) => {}
            Err(error) => unreadable.push(error.to_string()),
        }
    }
    volumes.sort_by(|a, b| a.claim.cmp(&b.claim));
    Ok((volumes, unreadable))
}

/// The operations that have not ended. A server that lacks the kind has none.
pub async fn running_operations(client: &Client) -> kube::Result<Vec<VolumeOperation>> {
    match Api::<VolumeOperation>::all(client.clone()).list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        listed => Ok(listed?.into_iter().filter(|operation| !operation.status.step.has_ended()).collect()),
    }
}

/// The volume with the record that the nodes' reports justify.
pub fn observed(facts: &ClusterFacts, volume: &LocalVolume) -> LocalVolume {
    let mut observed = volume.clone();
    let Some(verdict) = settled_verdict(facts, volume) else { return observed };
    let record = &mut observed.record;
    timelines::observe(facts, volume, &verdict, record);
    match verdict {
        DataVerdict::Unknown => {}
        DataVerdict::Present => record.fault = None,
        DataVerdict::Missing | DataVerdict::WentBack | DataVerdict::Elsewhere(_) => {
            record.fault = Some(DataFault::Missing)
        }
        DataVerdict::Doubled(nodes) => record.fault = Some(DataFault::Doubled(nodes)),
    }

    if disks::standby_copy(facts, volume).is_none()
        && let Some(copy) = record.standby.last.take()
    {
        record.standby.fail(facts.now, &format!("node {} no longer has the copy", copy.node));
    }
    observed
}

/// Takes an [`observed`] volume.
pub fn problems(facts: &ClusterFacts, volume: &LocalVolume) -> Vec<String> {
    let mut problems = Vec::from_iter(began_empty(facts, volume));
    problems.extend(report::problems(volume, facts.now));
    if volume.is_bound() && volume.record.fault.is_none() && !facts.nodes.contains_key(&volume.node) {
        problems.push(format!(
            "PVC {}: its node {} no longer exists; `coracle recover` takes its newest copy",
            volume.claim, volume.node
        ));
    }
    problems.extend(volume.record.old_directories.iter().filter_map(|old| returned_writes(facts, volume, old)));
    problems
}

fn began_empty(facts: &ClusterFacts, volume: &LocalVolume) -> Option<String> {
    let claim = &volume.claim;
    let application = facts.applications.get(claim).cloned().unwrap_or_else(|| format!("pvc/{}", claim.name));
    let text = data_report::earlier_backup(volume, Some(&application)).filter(|_| volume.is_bound())?;
    Some(format!("PVC {claim}: {text}"))
}

/// Takes an [`observed`] volume.
pub fn has_gone_back(volume: &LocalVolume) -> bool {
    volume.is_bound() && volume.record.newer_data.is_some()
}

/// One text for each node whose disk has gone back, however many of these [`observed`] volumes it has.
pub fn nodes_that_went_back(volumes: &[LocalVolume]) -> Vec<(&str, String)> {
    let mut by_node = BTreeMap::<&str, Vec<&LocalVolume>>::new();
    for volume in volumes.iter().filter(|volume| has_gone_back(volume)) {
        by_node.entry(&volume.node).or_default().push(volume);
    }
    by_node.into_iter().filter_map(|(node, volumes)| Some((node, data_report::went_back(&volumes)?))).collect()
}

/// `None` unless its node has reported the directory.
pub fn version_id(facts: &ClusterFacts, volume: &LocalVolume, old: &OldDirectory) -> Option<String> {
    let (node, held) = facts.held(&volume.name).find(|(node, held)| *node == old.node && path_of(held) == old.path)?;
    Some(versions::id_of(facts, node, held))
}

fn returned_writes(facts: &ClusterFacts, volume: &LocalVolume, old: &OldDirectory) -> Option<String> {
    if !(old.was_passed_over && old.is_set_aside && volume.is_bound() && facts.nodes.contains_key(&old.node)) {
        return None;
    }

    let claim = &volume.claim;
    let remedy = match version_id(facts, volume, old) {
        Some(id) => format!("`{}` takes it", data_report::restore_command(claim, &id)),
        None => data_report::choice(claim),
    };
    Some(format!(
        "PVC {claim}: node {} has returned with a directory that may have writes that the PVC lacks; {remedy}; \
         `coracle volume acknowledge -n {} {}` keeps the PVC as it is",
        old.node, claim.namespace, claim.name
    ))
}

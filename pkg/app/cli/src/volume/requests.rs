//! Backups on request, moves and promotions.

use std::collections::HashMap;

use anyhow::{Context as _, bail, ensure};
use apimachinery::time::format;
use client::ObjectKey;
use config::volumes::ClaimSelection;
use indicatif::HumanBytes;
use jiff::Timestamp;
use sorting::Sort as _;
use volume_api::job::CopyMethod;
use volume_api::operation::{Operation, OperationKind, OperationResult};
use volume_api::standby::common_instant;
use volume_api::volume::{self, LocalVolume};

use super::cluster::{VolumeCluster, claims_of};
use super::follow::{self, RequestEnd};

fn named<'a>(cluster: &'a VolumeCluster, claims: &[String]) -> anyhow::Result<Vec<&'a LocalVolume>> {
    claims.iter().map(|claim| cluster.volume_of(&cluster.key(claim))).collect()
}

fn names(volumes: &[&LocalVolume]) -> Vec<String> {
    volumes.iter().map(|volume| volume.name.clone()).collect()
}

pub async fn back_up(cluster: &VolumeCluster, selection: &ClaimSelection) -> anyhow::Result<()> {
    let is_chosen =
        |it: &&LocalVolume| selection.all_namespaces || selection.all && it.claim.namespace == cluster.namespace();
    let mut volumes = named(cluster, &selection.claims)?;
    volumes.extend(cluster.volumes.iter().filter(|volume| volume.is_bound()).filter(is_chosen));
    let mut names = names(&volumes);
    names.sort_stable();
    names.dedup();
    if names.is_empty() {
        eprintln!("No claim has a local volume.");
    }
    let id = Operation::new_id(Timestamp::now());
    for name in &names {
        volume::update(&cluster.client, name, |volume| volume.record.backup_request = Some(id.clone())).await?;
    }
    let end = |volume: &LocalVolume| {
        let record = &volume.record;
        let (has_failed, message) = match (&record.backup.failure, &record.backup.last) {
            _ if record.backup_request.is_some() => return None,
            _ if !volume.is_bound() => (true, "the claim is gone".to_owned()),
            _ if record.is_excluded => (!selection.claims.is_empty(), "it has opted out of backups".to_owned()),
            (Some(failure), _) => (true, failure.message.clone()),
            (None, copy) => {
                let copy = copy.as_ref()?;
                let how = match copy.method {
                    CopyMethod::Frozen => format!("its pods paused for {} ms", copy.pause_millis),
                    CopyMethod::Live => "its pods ran meanwhile".to_owned(),
                };
                (false, format!("backed up {} as of {}; {how}", HumanBytes(copy.bytes), format(copy.time)))
            }
        };
        Some(RequestEnd { has_failed, message })
    };
    follow::until_ended(cluster, names, end).await
}

/// A volume with all others on its node that share a pod with it, except those that end with the pod.
async fn with_those_of_its_pods<'a>(
    cluster: &'a VolumeCluster,
    first: &'a LocalVolume,
) -> anyhow::Result<Vec<&'a LocalVolume>> {
    let mut group = vec![first];
    let mut visited = 0;
    while let Some(volume) = group.get(visited).copied() {
        visited += 1;
        for claim in cluster.pods_of(volume).await?.iter().flat_map(claims_of) {
            let other = cluster.volume_of(&ObjectKey::new(&volume.claim.namespace, &claim)).ok();
            let is_new = |other: &&LocalVolume| other.node == first.node && !group.contains(other);
            group.extend(other.filter(is_new).filter(|other| !cluster.is_ephemeral(other)));
        }
    }
    Ok(group)
}

pub async fn move_to(cluster: &VolumeCluster, claims: &[String], from: Option<&str>, to: &str) -> anyhow::Result<()> {
    cluster.require_reachable(to)?;
    let mut wanted = named(cluster, claims)?;
    if let Some(from) = from {
        cluster.require_reachable(from)?;
        let lasting = cluster.volumes.iter().filter(|volume| !volume.is_ending() && !cluster.is_ephemeral(volume));
        wanted.extend(lasting.filter(|volume| volume.node == from));
        if wanted.is_empty() {
            println!("Node {from} has no local volume.");
        }
    }
    let mut groups: Vec<Vec<&LocalVolume>> = Vec::new();
    for volume in wanted {
        if volume.node == to {
            println!("{}: it is on {to} already", volume.claim);
        } else if !groups.iter().flatten().any(|known| known.name == volume.name) {
            groups.push(with_those_of_its_pods(cluster, volume).await?);
        }
    }
    for volume in groups.iter().flatten() {
        follow::require_at_rest(volume)?;
        ensure!(!cluster.is_ephemeral(volume), "{} is an ephemeral volume, which ends with its pod", volume.claim);
        cluster.require_own_directory(volume)?;
        let LocalVolume { claim, node, .. } = volume;
        ensure!(
            cluster.is_reachable(node),
            "node {node} of {claim} is lost; use `coracle volume restore` or `promote`"
        );
        cluster.require_controllers(volume).await?;
    }
    let mut ids = HashMap::new();
    for names in groups.iter().map(|group| names(group)) {
        let now = Timestamp::now();
        let operation = Operation::new(Operation::new_id(now), OperationKind::Move, to, now);
        follow::request(cluster, &names, &operation).await?;
        ids.extend(names.into_iter().map(|name| (name, operation.id.clone())));
    }
    follow::operations(cluster, ids, OperationResult::Done).await
}

pub async fn promote(cluster: &VolumeCluster, claims: &[String], machine_is_off: bool) -> anyhow::Result<()> {
    let mut requests: Vec<(Vec<String>, Operation)> = Vec::new();
    for volume in named(cluster, claims)? {
        if requests.iter().any(|(names, _)| names.contains(&volume.name)) {
            continue;
        }
        let LocalVolume { claim, node, .. } = volume;
        ensure!(
            !cluster.is_reachable(node),
            "node {node} of {claim} is not lost yet; wait a few seconds if it has just failed, or use `coracle volume move`"
        );
        let copy = volume.record.standby.last.as_ref();
        let copy =
            copy.with_context(|| format!("{claim} has no standby copy; `coracle volume restore` takes a backup"))?;
        cluster
            .require_reachable(&copy.node)
            .with_context(|| format!("the standby copy of {claim} is out of reach"))?;
        let others = cluster.volumes.iter().filter(|other| other.shares_standby_with(volume));
        let group: Vec<&LocalVolume> = std::iter::once(volume).chain(others).collect();
        if let Some(stays) = with_those_of_its_pods(cluster, volume).await?.iter().find(|it| !group.contains(it)) {
            bail!(
                "the pod also needs {}, which has no such copy; first restore that on {}, or delete it",
                stays.claim,
                copy.node
            );
        }
        let time = common_instant(group.iter().filter_map(|it| it.record.standby.last.as_ref())).unwrap_or(copy.time);
        let operation = Operation::new(Operation::new_id(Timestamp::now()), OperationKind::Promote, &copy.node, time);
        requests.push((names(&group), Operation { machine_is_off, ..operation }));
    }
    let mut ids = HashMap::new();
    for (names, operation) in requests {
        follow::request(cluster, &names, &operation).await?;
        ids.extend(names.into_iter().map(|name| (name, operation.id.clone())));
    }
    follow::operations(cluster, ids, OperationResult::Done).await
}

/// The other volumes of the operation follow by themselves.
pub async fn cancel(cluster: &VolumeCluster, claim: &str) -> anyhow::Result<()> {
    let volume = cluster.volume_of(&cluster.key(claim))?;
    let turn = |volume: &mut LocalVolume| {
        volume.roll_back(Some("it was cancelled"));
        volume.record.operation.as_ref().map(|operation| operation.id.clone())
    };
    let id = volume::update(&cluster.client, &volume.name, turn).await?;
    let id = id.with_context(|| format!("no move, restore or promotion of {} is under way", volume.claim))?;
    follow::operations(cluster, [(volume.name.clone(), id)].into(), OperationResult::Failed).await
}

pub async fn acknowledge(cluster: &VolumeCluster, claim: &str) -> anyhow::Result<()> {
    let volume = cluster.volume_of(&cluster.key(claim))?;
    let clear = |volume: &mut LocalVolume| {
        let is_checked = volume.expected_birth().is_some();
        let record = &mut volume.record;
        let kept = record.old_directories.extract_if(.., |old| old.is_set_aside && old.remove_at.is_none());
        let kept = kept.map(|old| format!("{} on {} stays until you remove it", old.path.display(), old.node));
        let is_failing = record.backup.failure.is_some() || record.standby.failure.is_some();
        let directory = record.directory_born.take_if(|_| is_checked && is_failing);
        let directory = directory.map(|_| "the next copy takes the directory as it is".to_owned());
        record.writes_lost.take().into_iter().chain(kept).chain(directory).collect::<Vec<_>>()
    };
    let facts = volume::update(&cluster.client, &volume.name, clear).await?;
    if facts.is_empty() {
        println!("{}: there is nothing to acknowledge", volume.claim);
    }
    facts.iter().for_each(|fact| println!("{}: acknowledged: {fact}", volume.claim));
    Ok(())
}

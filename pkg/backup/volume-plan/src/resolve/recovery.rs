//! Plans restores and recoveries. A restore takes backups, and a recovery the newest source of any kind.

use client::ObjectKey;
use jiff::Timestamp;
use volume_api::catalogue::BackupEntry;
use volume_api::copy_rules::wants_backups;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::record::Beginning;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationAction, OperationSpec};

use super::target::{self, RestoreTarget};
use super::{Refusal, backups, common_standby, nodes, settled_verdict};
use crate::disks::timelines;
use crate::disks::{self, DataVerdict, StandbyCopy};
use crate::facts::ClusterFacts;
use crate::recency::Recency;

/// The options of one claim.
struct ClaimOptions<'a> {
    key: ObjectKey,
    /// Its source works on any node, unless it is `Unchanged` or `Directory`. Its node is the preferred one.
    plan: ClaimPlan,
    /// Better sources, each on one node.
    local: Vec<LocalSource<'a>>,
}

struct LocalSource<'a> {
    node: &'a str,
    source: DataSource,
    recency: Recency<'a>,
}

fn newest<'a>(all: impl Iterator<Item = &'a LocalSource<'a>>) -> Option<&'a LocalSource<'a>> {
    all.max_by(|a, b| a.recency.compare(&b.recency))
}

fn source_of(backup: &BackupEntry) -> DataSource {
    DataSource::Backup { repository: backup.repository.to_string(), time: backup.time }
}

pub fn plan_group(facts: &ClusterFacts, claims: &[ObjectKey], spec: &OperationSpec) -> Result<Vec<ClaimPlan>, Refusal> {
    let mut spec = spec.clone();
    let mut all = Vec::new();
    for claim in claims {
        let options = options_of(facts, claim, &spec)?;
        // The partners follow the named claim to the instant of its volume.
        if spec.from_volume.is_some() && all.is_empty() {
            spec.time = options.plan.source.time().or(spec.time);
        }
        all.push(options);
    }

    let is_filled = |it: &&ClaimOptions<'_>| it.plan.has_work() && it.plan.source != DataSource::Directory;
    let Some(filled) = all.iter().find(is_filled) else {
        return Ok(all.into_iter().map(|options| options.plan).collect());
    };

    let node = choose_node(facts, &all, &filled.plan.node, &spec)?;
    let plans = all.into_iter().map(|options| place(options, &node)).collect::<Result<Vec<_>, _>>()?;
    if !spec.alone {
        require_one_instant(facts, claims, &plans)?;
    }
    Ok(plans)
}

/// Fails if one claim would go back to an instant, and another of that instant would keep its later data.
pub fn require_one_instant(facts: &ClusterFacts, claims: &[ObjectKey], plans: &[ClaimPlan]) -> Result<(), Refusal> {
    let has_copy = |claim: &ObjectKey, time| {
        let standby = facts.volume_of(claim).and_then(|volume| common_standby(facts, volume));
        standby.is_some_and(|copy| copy.time == time)
            || facts.backups.entries.iter().any(|entry| entry.repository.claim == *claim && entry.time == time)
    };
    let stays =
        |plan: &ClaimPlan| matches!(plan.source, DataSource::Unchanged | DataSource::Moved | DataSource::Directory);

    for (claim, plan) in claims.iter().zip(plans) {
        let Some(time) = plan.source.time() else { continue };
        if let Some((ahead, _)) = claims.iter().zip(plans).find(|(other, plan)| stays(plan) && has_copy(other, time)) {
            return Err(match plan.source {
                DataSource::Standby { .. } => Refusal::SplitStandby(ahead.clone(), claim.clone()),
                _ => Refusal::Split(ahead.clone(), claim.clone()),
            });
        }
    }
    Ok(())
}

fn choose_node(
    facts: &ClusterFacts,
    all: &[ClaimOptions<'_>],
    old: &str,
    spec: &OperationSpec,
) -> Result<String, Refusal> {
    let claims: Vec<_> = all.iter().map(|options| options.key.clone()).collect();
    let with_source = |source| all.iter().find(|it| it.plan.source == source).map(|it| it.plan.node.as_str());
    let best = newest(all.iter().filter_map(|options| newest(options.local.iter())));
    let given =
        with_source(DataSource::Directory).or(best.map(|best| best.node)).or(with_source(DataSource::Unchanged));
    nodes::for_restore(facts, &claims, spec.node.as_deref(), given, old)
}

fn place(options: ClaimOptions<'_>, node: &str) -> Result<ClaimPlan, Refusal> {
    let ClaimOptions { key, mut plan, local } = options;
    let best = newest(local.iter().filter(|it| it.node == node));
    let standby = local.iter().find(|it| matches!(it.source, DataSource::Standby { .. }));
    match (&plan.source, best, standby) {
        (DataSource::Directory, ..) => return Ok(plan),
        (DataSource::Unchanged, ..) if plan.node != node => plan.source = DataSource::Moved,
        (_, Some(best), _) => plan.source = best.source.clone(),
        (_, None, Some(copy)) => return Err(Refusal::NewerStandby(key, copy.node.to_owned())),
        _ => {}
    }
    Ok(ClaimPlan { node: node.to_owned(), ..plan })
}

fn no_backup(claim: &ObjectKey, spec: &OperationSpec) -> Refusal {
    if let Some(volume) = backups::wanted_volume(claim, spec) {
        return Refusal::NoBackupOfVolume(claim.clone(), volume.to_owned());
    }
    if spec.time.is_some() { Refusal::NoBackupInTime(claim.clone()) } else { Refusal::NoBackup(claim.clone()) }
}

fn options_of<'a>(
    facts: &'a ClusterFacts,
    original: &ObjectKey,
    spec: &OperationSpec,
) -> Result<ClaimOptions<'a>, Refusal> {
    let key =
        spec.new_claim.as_ref().map_or_else(|| original.clone(), |name| ObjectKey::new(&original.namespace, name));
    let target = target::find(facts, &key, spec)?;
    let mut plan = ClaimPlan { claim: key.name.to_string(), ..ClaimPlan::default() };
    let mut local = Vec::new();

    match target {
        RestoreTarget::Bound(volume) | RestoreTarget::Retained(volume) => {
            plan.rebinds = matches!(target, RestoreTarget::Retained(_));
            plan.volume.clone_from(&volume.name);
            plan.node.clone_from(&volume.node);
            match settled_verdict(facts, volume)? {
                // A restore that has failed leaves a volume that never had data.
                _ if spec.new_claim.is_some() && !spec.replace && volume.record.version.is_some() => {
                    return Err(Refusal::NameTaken(key));
                }
                DataVerdict::Doubled(_) => return Err(Refusal::Doubled(key)),
                DataVerdict::Elsewhere(_) if spec.replace => return Err(Refusal::Unsettled(key)),
                DataVerdict::Elsewhere(node) => (plan.source, plan.node) = (DataSource::Directory, node),
                DataVerdict::Present => plan.source = replacement(facts, volume, original, spec)?,
                DataVerdict::WentBack
                    if spec.action == OperationAction::Recover && spec.time.is_none() && spec.from_volume.is_none() =>
                {
                    (plan.source, local) = catch_up(facts, volume, original, spec)?;
                }
                DataVerdict::WentBack if !spec.replace => return Err(Refusal::WentBack(key)),
                DataVerdict::Missing | DataVerdict::Unknown | DataVerdict::WentBack => {
                    target::refuse_forgotten(facts, volume, spec)?;
                    (plan.source, local) = refill(facts, volume, original, spec)?
                }
            }
        }
        RestoreTarget::Orphan(node, held) => {
            let volume = held.location.volume.clone();
            plan = ClaimPlan { volume, node: node.to_owned(), source: DataSource::Directory, is_new: true, ..plan };
        }
        RestoreTarget::New(name) => match backups::choose(facts, original, spec)? {
            Some(backup) => {
                let source = source_of(backup);
                plan = ClaimPlan {
                    volume: name.to_owned(),
                    node: backup.description.node.clone(),
                    source,
                    is_new: true,
                    ..plan
                };
            }
            // The provisioner gives the claim its volume.
            None if spec.action == OperationAction::Recover && name.is_empty() && spec.new_claim.is_none() => {
                plan.source = DataSource::Empty;
            }
            None => return Err(no_backup(original, spec)),
        },
    }
    Ok(ClaimOptions { key, plan, local })
}

/// The backup that goes into an existing volume.
fn backup_for<'a>(
    facts: &'a ClusterFacts,
    volume: &LocalVolume,
    original: &ObjectKey,
    spec: &OperationSpec,
) -> Result<Option<&'a BackupEntry>, Refusal> {
    let Some(backup) = backups::choose(facts, original, spec)? else { return Ok(None) };
    let is_open = spec.time.is_none() && spec.from_volume.is_none() && spec.new_claim.is_none();
    if let Some(other) = facts.volume(&backup.repository.volume).filter(|other| other.name != volume.name)
        && is_open
        && target::is_retained(facts, other)
        && disks::verdict(facts, other) == DataVerdict::Present
    {
        return Err(Refusal::Retained(original.clone(), other.name.clone()));
    }
    Ok(Some(backup))
}

pub(crate) fn is_empty(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    disks::directory_on(facts, volume, &volume.node).is_some_and(|it| it.is_empty)
}

/// The source for a volume that has its directory.
fn replacement(
    facts: &ClusterFacts,
    volume: &LocalVolume,
    original: &ObjectKey,
    spec: &OperationSpec,
) -> Result<DataSource, Refusal> {
    let is_restore = spec.action == OperationAction::Restore;
    let earlier = match &volume.record.beginning {
        Beginning::Unchecked if !facts.backups.entries.is_empty() => {
            return Err(Refusal::Unsettled(volume.claim.clone()));
        }
        Beginning::Blank { volume, .. } => Some(volume),
        _ => None,
    };

    let is_filled = spec.replace || is_empty(facts, volume) && (is_restore || earlier.is_some());
    if !is_filled {
        return match earlier {
            _ if spec.new_claim.is_some() => Err(Refusal::NameTaken(volume.claim.clone())),
            Some(earlier) => Err(Refusal::BeganBlank(volume.claim.clone(), earlier.clone())),
            None => Ok(DataSource::Unchanged),
        };
    }

    // If the earlier backups are gone, a recovery has nothing to offer to a volume that began empty.
    let wants_earlier = earlier.is_some() && !is_restore && spec.time.is_none() && spec.from_volume.is_none();
    let backup = backup_for(facts, volume, original, spec)?;
    match backup.filter(|backup| !wants_earlier || backup.repository.volume != volume.name) {
        Some(backup) => Ok(source_of(backup)),
        None if is_restore && spec.claims.iter().any(|name| *name == original.name) => Err(no_backup(original, spec)),
        None => Ok(DataSource::Unchanged),
    }
}

pub(crate) fn has_opted_out(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    facts.claim_of(volume).is_some_and(|claim| !wants_backups(claim))
}

/// A backup gets its counter at its start. So the times decide about a standby copy that began while the last backup ran.
fn is_later_than(volume: &LocalVolume, copy: &StandbyCopy<'_>, backup: &BackupEntry) -> bool {
    let last = volume.record.backup.last.as_ref().filter(|last| last.time == backup.time);
    let is_overtaken = last.is_some_and(|last| last.counter >= Some(copy.recency.counter)) && copy.time < backup.time;
    copy.recency.compare(&Recency::of_backup(backup)).is_gt() && !is_overtaken
}

/// The sources for a directory that has gone back, as [`ClaimOptions`] has them. Only the copies that it lacks count.
fn catch_up<'a>(
    facts: &'a ClusterFacts,
    volume: &'a LocalVolume,
    original: &ObjectKey,
    spec: &OperationSpec,
) -> Result<(DataSource, Vec<LocalSource<'a>>), Refusal> {
    let claim = volume.claim.clone();
    let backup = timelines::missed_backup(facts, volume);
    let missed = timelines::missed_standby(facts, volume);
    // The partners of the volume may have only the instant before.
    let common = common_standby(facts, volume).filter(|common| missed.is_some_and(|copy| copy.node == common.node));
    let standby = common.or(missed).filter(|copy| backup.is_none_or(|backup| is_later_than(volume, copy, backup)));
    let local = Vec::from_iter(standby.map(|StandbyCopy { node, time, recency }| LocalSource {
        node,
        source: DataSource::Standby { time },
        recency,
    }));

    match (backup, timelines::silent_holder(facts, volume)) {
        (_, Some(node)) if missed.is_none() && !spec.replace => Err(Refusal::CopyOutOfReach(claim, node.to_owned())),
        (Some(backup), _) => Ok((source_of(backup), local)),
        (None, _) if missed.is_some() => Ok((DataSource::Empty, local)),
        // Either the backups cannot be read, or the upkeep is about to go on with the directory.
        (None, _) => backups::choose(facts, original, spec).and(Err(Refusal::Unsettled(claim))),
    }
}

/// The sources for a volume whose directory is missing or out of reach, as [`ClaimOptions`] has them.
fn refill<'a>(
    facts: &'a ClusterFacts,
    volume: &'a LocalVolume,
    original: &ObjectKey,
    spec: &OperationSpec,
) -> Result<(DataSource, Vec<LocalSource<'a>>), Refusal> {
    let claim = || volume.claim.clone();
    let mut away = disks::unheard(facts, volume).into_iter().chain([volume.node.clone()]);
    if let (Some(node), false) = (away.rfind(|node| facts.is_lost(node)), spec.replace || spec.machine_is_off) {
        return Err(Refusal::MayReturn(claim(), node));
    }

    let is_restore = spec.action == OperationAction::Restore;
    let standby = common_standby(facts, volume);
    let (backup, trouble) = match backup_for(facts, volume, original, spec) {
        Ok(backup) => (backup, None),
        Err(refusal) => (None, Some(refusal)),
    };
    // A later copy with an earlier time is from a wrong clock.
    let is_in_time =
        |time: Timestamp| spec.time.is_none_or(|limit| time <= limit && backup.is_none_or(|it| it.time < time));

    let mut local =
        if is_restore { Vec::new() } else { old_directories(facts, volume, backup.is_none() && standby.is_none()) };
    local.retain(|it| backup.is_none_or(|backup| it.recency.compare(&Recency::of_backup(backup)).is_gt()));
    local.retain(|it| it.source.time().is_none_or(is_in_time));
    match standby.filter(|copy| backup.is_none_or(|backup| is_later_than(volume, copy, backup))) {
        Some(StandbyCopy { node, time, recency }) if !is_restore && is_in_time(time) && facts.is_reachable(node) => {
            local.push(LocalSource { node, source: DataSource::Standby { time }, recency });
        }
        Some(StandbyCopy { node, .. }) if !spec.replace && facts.is_reachable(node) => {
            return Err(Refusal::NewerStandby(claim(), node.to_owned()));
        }
        Some(StandbyCopy { node, .. }) if !spec.replace => {
            return Err(Refusal::CopyOutOfReach(claim(), node.to_owned()));
        }
        _ => {}
    }

    // A disk has returned after a restore in its place, and may have more than the backup.
    let own = disks::directory_on(facts, volume, &volume.node);
    let has_returned =
        own.is_some_and(|own| !own.is_empty && !disks::is_undone(volume, own) && !is_earlier_copy(own, backup));
    if has_returned && !is_restore && !spec.replace && local.is_empty() {
        return Err(Refusal::EarlierDirectory(claim(), volume.node.clone()));
    }

    // A wrong bucket or key must not end in an empty volume.
    let recorded = volume.record.backup.last.as_ref().map(|copy| copy.counter());
    let has_newer = local.iter().any(|it| it.source.time().is_some() && Some(it.recency.counter) >= recorded);
    let expects_backup = is_restore || recorded.is_some() || spec.time.is_some() || spec.from_volume.is_some();
    match (backup, trouble) {
        (Some(backup), _) => Ok((source_of(backup), local)),
        (None, Some(refusal)) if !has_newer => Err(refusal),
        (None, None) if expects_backup && !has_newer && !has_opted_out(facts, volume) => Err(no_backup(original, spec)),
        (None, _) => Ok((DataSource::Empty, local)),
    }
}

/// Whether the directory was made from a standby copy, so that no pod has written to it, and the backup is later.
fn is_earlier_copy(held: &HeldData, backup: Option<&BackupEntry>) -> bool {
    let own = Recency::of_held(held);
    held.stamp.as_ref().is_some_and(|stamp| stamp.counter.is_some())
        && backup.is_some_and(|backup| own.compare(&Recency::of_backup(backup)).is_lt())
}

/// The earlier directories of a volume. Only a move sets its directory aside at the moment of the last write; all others may be
/// much older than their time, and count only as a last resort.
fn old_directories<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume, is_last_resort: bool) -> Vec<LocalSource<'a>> {
    let known = disks::known_version(facts, volume);
    let mut found = Vec::new();
    for (node, held) in facts.held(&volume.name).filter(|(_, held)| !held.is_empty) {
        let recency = Recency::of_held(held);
        match &held.role {
            DataRole::SetAside { id, time } => {
                let is_original =
                    volume.record.old_directories.iter().any(|old| old.id == *id && old.remove_at.is_some());
                let is_continued = disks::version_of(held).zip(known).is_some_and(|(own, known)| known.continues(own));
                if is_original || is_continued && !disks::is_undone(volume, held) || is_last_resort {
                    found.push(LocalSource {
                        node,
                        source: DataSource::SetAside { id: id.clone(), time: *time },
                        recency,
                    });
                }
            }
            DataRole::Live if is_last_resort => {
                found.push(LocalSource { node, source: DataSource::Directory, recency })
            }
            _ => {}
        }
    }
    found
}

//! Chooses among the backups of a claim.

use client::ObjectKey;
use jiff::Timestamp;
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::counter::credible_times;
use volume_api::record::Beginning;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationAction, OperationSpec};

use super::Refusal;
use crate::facts::ClusterFacts;

/// `fromVolume` concerns the named claim, and not its partners.
pub fn wanted_volume<'a>(claim: &ObjectKey, spec: &'a OperationSpec) -> Option<&'a str> {
    if spec.claims.iter().any(|name| *name == claim.name) { spec.from_volume.as_deref() } else { None }
}

/// The number of backups that were surely made up to the limit. A time that the list shows means that backup.
fn count_up_to(all: &[&BackupEntry], limit: Timestamp, now: Timestamp) -> usize {
    // Lists show whole seconds.
    let is_named =
        |time: &Timestamp| *time == limit || time.as_second() == limit.as_second() && limit.subsec_nanosecond() == 0;
    let times: Vec<_> = all.iter().map(|entry| entry.time).collect();
    // The limit has passed, even if the clock is still slow.
    let credible =
        || credible_times(&times, now.max(limit)).iter().rposition(|time| time.is_some_and(|time| time <= limit));
    times.iter().rposition(is_named).or_else(credible).map_or(0, |index| index + 1)
}

/// Keeps the backups with this property, unless there is none.
fn prefer(all: &mut Vec<&BackupEntry>, is_better: &dyn Fn(&BackupEntry) -> bool) {
    if all.iter().any(|entry| is_better(entry)) {
        all.retain(|entry| is_better(entry));
    }
}

/// The backups that the spec allows, the oldest first.
pub fn candidates<'a>(facts: &'a ClusterFacts, claim: &ObjectKey, spec: &OperationSpec) -> Vec<&'a BackupEntry> {
    let is_allowed = |entry: &&BackupEntry| {
        entry.repository.claim == *claim
            && entry.origin != BackupOrigin::Dropped
            && wanted_volume(claim, spec).is_none_or(|volume| entry.repository.volume == volume)
    };
    let mut all: Vec<_> = facts.backups.entries.iter().filter(is_allowed).collect();
    if spec.time.is_none() && spec.from_volume.is_none() {
        prefer(&mut all, &|entry| !entry.description.is_fallback);
    }
    all.sort_by_key(|entry| entry.counter());
    if let Some(limit) = spec.time {
        all.truncate(count_up_to(&all, limit, facts.now));
    }
    all
}

/// A job commits its backups one after the other, so a crash can leave an instant that a partner lacks.
pub fn is_whole(facts: &ClusterFacts, entry: &BackupEntry) -> bool {
    entry.description.with.iter().all(|name| {
        let partner = ObjectKey::new(&entry.repository.claim.namespace, name);
        let mut theirs = facts.backups.entries.iter().filter(|other| other.repository.claim == partner).peekable();
        theirs.peek().is_none() || theirs.any(|other| other.time == entry.time && !other.is_damaged)
    })
}

/// The earlier volume of the claim, if the backup's volume began empty in its place and nobody has accepted that.
fn passed_over<'a>(facts: &'a ClusterFacts, entry: &'a BackupEntry) -> Option<&'a str> {
    let record = facts.volume(&entry.repository.volume).map(|volume| &volume.record);
    let is_accepted = record.is_some_and(|it| it.beginning == Beginning::Settled && it.backup.last.is_some());
    match &entry.description.beginning {
        Beginning::Blank { volume, .. } if !is_accepted => Some(volume),
        _ => None,
    }
}

/// After a restore of the store, a claim can go on with an earlier volume or directory. The backups between are not of its data.
fn is_left_behind(volume: &LocalVolume, entry: &BackupEntry) -> bool {
    let record = &volume.record;
    let Some(last) = &record.backup.last else { return false };
    let versions = record.version.as_ref().zip(entry.description.version.as_ref());
    let is_continued =
        entry.repository.volume == volume.name && versions.is_none_or(|(own, saved)| own.continues(saved));
    let is_earlier = match (&record.version, &entry.timeline, entry.description.counter) {
        (Some(own), Some(timeline), Some(_)) => !timeline.includes(&own.cluster),
        _ => Some(entry.time) < record.version_time,
    };
    !is_continued && is_earlier && entry.time != last.time && entry.counter() >= last.counter()
}

/// `None` if the claim has no backup.
pub fn choose<'a>(
    facts: &'a ClusterFacts,
    claim: &ObjectKey,
    spec: &OperationSpec,
) -> Result<Option<&'a BackupEntry>, Refusal> {
    let own = facts.volume_of(claim).map(|volume| volume.name.as_str());
    let is_open = spec.time.is_none() && spec.from_volume.is_none();
    let every = candidates(facts, claim, spec);
    let mut all = every.clone();
    prefer(&mut all, &|entry| entry.origin == BackupOrigin::Own);
    if is_open && let Some(volume) = facts.volume_of(claim) {
        prefer(&mut all, &|entry| !is_left_behind(volume, entry));
    }
    if !spec.salvage {
        prefer(&mut all, &|entry| !entry.is_damaged);
        prefer(&mut all, &|entry| is_whole(facts, entry));
    }

    // A repository that does not open may have the newest backup.
    let is_own = |entry: &&BackupEntry| Some(entry.repository.volume.as_str()) == own;
    let is_certain = all.last().is_some_and(|entry| is_own(entry) || spec.from_volume.is_some());
    if let Some((_, why)) = facts.backups.unreadable.iter().find(|(name, _)| name.claim == *claim && !is_certain) {
        return Err(Refusal::Unreadable(claim.clone(), why.clone()));
    }

    let Some(newest) = all.last().copied() else { return Ok(None) };
    let has_backups = |volume: &&str| every.iter().any(|entry| entry.repository.volume == *volume);
    if is_open && let Some(earlier) = passed_over(facts, newest).filter(has_backups) {
        // The recovery of a volume continues that volume.
        let continued = all.iter().copied().rfind(|entry| is_own(entry) && spec.action == OperationAction::Recover);
        let volumes = [earlier.to_owned(), newest.repository.volume.clone()];
        return continued.map(Some).ok_or(Refusal::SeveralVolumes { claim: claim.clone(), volumes });
    }
    Ok(Some(newest))
}

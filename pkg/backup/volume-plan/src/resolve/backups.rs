//! Chooses among the backups of a claim.

use client::ObjectKey;
use jiff::Timestamp;
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::counter::credible_times;
use volume_api::record::Beginning;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::OperationSpec;

use super::Refusal;
use crate::disks::{self, DataVerdict};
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
    all.sort_by_key(|entry| entry.counter());
    if spec.time.is_none() && spec.from_volume.is_none() {
        prefer(&mut all, &|entry| !entry.description.is_fallback);
        pass_over_blank_volumes(facts, &mut all);
    }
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
fn displaced_by<'a>(facts: &ClusterFacts, entry: &'a BackupEntry) -> Option<&'a str> {
    let Beginning::Blank { volume: earlier, .. } = &entry.description.beginning else { return None };
    let counts = facts.volume(&entry.repository.volume).is_some_and(|volume| match volume.record.beginning {
        // What a volume has lost with its disk returns from its own backups.
        Beginning::Blank { .. } => volume.is_bound() && disks::verdict(facts, volume) != DataVerdict::Present,
        _ => volume.record.backup.last.is_some(),
    });
    (!counts).then_some(earlier)
}

/// The backups of a volume that began empty hide none of the volume before it, which may have begun empty too.
fn pass_over_blank_volumes(facts: &ClusterFacts, oldest_first: &mut Vec<&BackupEntry>) {
    while let Some(&newest) = oldest_first.last()
        && let Some(earlier) = displaced_by(facts, newest)
        && oldest_first.iter().any(|entry| entry.repository.volume == earlier)
    {
        oldest_first.retain(|entry| entry.repository.volume != newest.repository.volume);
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
    let mut all = candidates(facts, claim, spec);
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
    Ok(all.last().copied())
}

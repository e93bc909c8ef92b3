//! Keeps a volume's record in line with the disks, tidies the disks, and starts the operations that need no person.

mod automatic;
mod chores;
mod record;
mod standby;
mod went_back;

use std::time::Duration;

use volume_api::catalogue::BackupEntry;
use volume_api::counter::CopyCounter;
use volume_api::record::Beginning;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::OperationSpec;

pub use self::automatic::{address, awaits_scheduler};
pub use self::standby::{CHOSEN_NODE, may_copy, standby_node};
use crate::disks::{self, DataVerdict};
use crate::effect::Effect;
use crate::facts::ClusterFacts;
use crate::operation::endings;
use crate::resolve::backups;

/// The end of the controller's start brings no event.
const START_RECHECK: Duration = Duration::from_secs(5);

/// The facts need the volume's partners, and the operations of its namespace and of `kube-system`.
pub fn next(facts: &ClusterFacts, volume: &LocalVolume) -> Vec<Effect> {
    if let Some(key) = volume.operation_key() {
        // A restore of the store, or the removal of its finalizer, has ended the operation without a rollback.
        if facts.operation(&key).is_none_or(|operation| operation.status.step.has_ended()) {
            return vec![Effect::change(volume, |volume| endings::release(facts, volume, None))];
        }
        return Vec::new();
    }

    // After a restore, the kubelets mount nothing until the directory has the new cluster's stamp.
    let verdict = disks::verdict(facts, volume);
    let is_confirmed = disks::known_version(facts, volume).is_some_and(|known| known.cluster == facts.cluster);
    let is_new = volume.record.beginning == Beginning::AwaitsRestore;
    if facts.awaited_node().is_some() && !is_confirmed && !is_new && !matches!(verdict, DataVerdict::Elsewhere(_)) {
        return vec![Effect::Wait(START_RECHECK)];
    }

    let observed = record::observed(facts, volume, &verdict);
    if observed != *volume {
        let events = record::events(volume, &observed, &verdict);
        return [vec![Effect::WriteVolume(Box::new(observed))], events].concat();
    }

    if verdict == DataVerdict::WentBack && !volume.is_ending() && volume.record.put_back.is_none() {
        let steps = went_back::next(facts, volume);
        if !steps.is_empty() {
            return steps;
        }
    }

    let mut effects = automatic::next(facts, volume, &verdict);
    if !effects.iter().any(|effect| matches!(effect, Effect::WriteOperation(_))) {
        effects.extend(chores::next(facts, volume, &verdict));
    }
    effects
}

/// Whether the record may lack the counters of some backups: the store was restored, or the volume is new to its claim.
pub fn needs_recount(cluster: &str, volume: &LocalVolume) -> bool {
    volume.record.counted_for != counting_scope(cluster, volume)
}

fn counting_scope(cluster: &str, volume: &LocalVolume) -> String {
    let claim = volume.object.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.as_deref());
    format!("{cluster}/{}", claim.unwrap_or_default())
}

/// The counter of the next copy of these volumes. For a backup, the facts need the backups of those that [`needs_recount`].
pub fn next_counter(facts: &ClusterFacts, volumes: &[LocalVolume]) -> CopyCounter {
    let recorded = volumes.iter().filter_map(|volume| volume.record.counter);
    let stamped = facts.all_held().filter_map(|(_, held)| held.stamp.as_ref()?.counter);
    let listed = facts.backups.entries.iter().map(BackupEntry::counter);
    CopyCounter::after(recorded.chain(stamped).chain(listed), facts.now)
}

/// The record gets the counter before the backup begins, because a crash may follow its commit.
pub fn reserve_counter(facts: &ClusterFacts, volume: &mut LocalVolume, counter: CopyCounter) {
    volume.record.counter = volume.record.counter.max(Some(counter));
    if facts.backups.unreadable.iter().all(|(name, _)| name.claim != volume.claim) {
        volume.record.counted_for = counting_scope(&facts.cluster, volume);
    }
}

/// The beginning of a volume that the provisioner has created empty. The facts need the backups of its claim.
pub fn beginning(facts: &ClusterFacts, volume: &LocalVolume) -> Beginning {
    let readable = backups::candidates(facts, &volume.claim, &OperationSpec::default()).into_iter();
    let locked = facts.backups.unreadable.iter().filter(|(name, _)| name.claim == volume.claim);
    let mut all =
        locked.map(|(name, _)| (name, Default::default())).chain(readable.map(|it| (&it.repository, it.time)));

    match all.rfind(|(name, _)| name.volume != volume.name) {
        Some((name, time)) => Beginning::Blank { volume: name.volume.clone(), time },
        None => Beginning::Settled,
    }
}

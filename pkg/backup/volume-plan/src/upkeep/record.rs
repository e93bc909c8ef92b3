//! The changes of a volume's record that follow from the facts alone.

use apimachinery::stored_time::is_in_future;
use volume_api::data_report;
use volume_api::inventory::DataRole;
use volume_api::record::{Beginning, CompleteCopy, CopyState, DataFault, NodeLoss, OldDirectory, VolumeRecord};
use volume_api::volume::LocalVolume;

use crate::disks::timelines;
use crate::disks::{self, DataVerdict, StandbyCopy};
use crate::effect::Effect;
use crate::facts::ClusterFacts;
use crate::operation::endings::{ORIGINAL_KEPT, old_directory, release};

pub fn observed(facts: &ClusterFacts, volume: &LocalVolume, verdict: &DataVerdict) -> LocalVolume {
    let mut observed = volume.clone();
    let record = &mut observed.record;
    disks::learn_version(facts, volume, record);
    let has_same_version = record.version == volume.record.version;

    match verdict {
        _ if volume.is_ending() => {}
        DataVerdict::Unknown => drop(record.fault.take_if(|fault| *fault != DataFault::Missing)),
        DataVerdict::Missing if record.put_back.is_some() || record.beginning == Beginning::AwaitsRestore => {}
        DataVerdict::Missing | DataVerdict::WentBack | DataVerdict::Elsewhere(_) => {
            record.fault = Some(DataFault::Missing)
        }
        DataVerdict::Doubled(nodes) => record.fault = Some(DataFault::Doubled(nodes.clone())),
        DataVerdict::Present => record.fault = None,
    }
    timelines::observe(facts, volume, verdict, record);
    if record.beginning == Beginning::AwaitsRestore && record.version.is_some() {
        record.beginning = Beginning::Settled;
    }
    if facts.pods_of(volume).iter().any(|pod| pod.has_started && !pod.is_deleting && pod.node == volume.node) {
        record.follows_pod = false;
    }
    if !volume.is_bound() {
        record.end_backup_requests(false);
        record.awaits_objects = false;
    }

    // The backups of a claim that had the volume before are in another repository.
    let stamp = disks::directory_on(facts, volume, &volume.node).and_then(|own| own.stamp.as_ref());
    if volume.is_bound()
        && stamp.is_some_and(|stamp| stamp.claim != volume.claim_name())
        && record.backup.last.is_some()
    {
        record.forget_backup();
    }

    if has_same_version {
        observe_standby(facts, volume, record);
        record.loss = observed_loss(facts, volume, verdict);
    }
    observe_old_directories(facts, volume, record);

    // The operation ended while the volume's Node did not exist. A volume with a grant still waits for its operation.
    if volume.is_closed() && record.granted.is_none() {
        release(facts, &mut observed, None);
    }
    hold_while_needed(facts, &mut observed);
    observed
}

fn observe_standby(facts: &ClusterFacts, volume: &LocalVolume, record: &mut VolumeRecord) {
    let copies = facts.held(&volume.name).filter(|(_, held)| matches!(held.role, DataRole::Copy { .. }));
    record.copies_on.extend(copies.map(|(node, _)| node.to_owned()));
    if volume.standby_settings().is_none() {
        record.standby = CopyState::default();
        record.standby_node = None;
        return;
    }

    match (disks::standby_copy(facts, volume), record.standby.last.take()) {
        (Some(StandbyCopy { node, time, recency }), last) => {
            let counter = Some(recency.counter);
            // The copy's node has gone back. The next copy is due at once, and a promotion has to see the true age.
            if last.as_ref().is_some_and(|last| last.counter() > recency.counter) {
                record.standby.attempted = None;
            }
            record.counter = record.counter.max(counter);
            record.standby.last =
                Some(CompleteCopy { node: node.to_owned(), time, counter, ..last.unwrap_or_default() });
            record.standby_node.get_or_insert_with(|| node.to_owned());
        }
        (None, Some(last)) => record.standby.fail(facts.now, &format!("node {} no longer has the copy", last.node)),
        (None, None) => {}
    }
}

/// A pod without a grace period leaves the API while it may still run. So the permits are noted while the node still
/// lists them; they stay there for at least 30 s after the loss.
fn observed_loss(facts: &ClusterFacts, volume: &LocalVolume, verdict: &DataVerdict) -> Option<NodeLoss> {
    // A clock that was fast must not put off the promotion.
    let mut recorded = volume.record.loss.clone();
    if let Some(loss) = recorded.as_mut().filter(|loss| is_in_future(loss.since, facts.now)) {
        loss.since = facts.now;
    }
    if volume.standby_settings().is_none() || volume.record.beginning == Beginning::AwaitsRestore {
        return None;
    }
    if facts.is_reachable(&volume.node) {
        // The disk is dead, and the kubelet can stop the pods.
        let since = recorded.map_or(facts.now, |loss| loss.since);
        let is_dead = *verdict == DataVerdict::Missing && volume.record.put_back.is_none();
        return is_dead.then(|| NodeLoss { since, permits: Vec::new(), was_unused: true });
    }

    recorded.or_else(|| {
        let node = facts.nodes.get(&volume.node);
        let (waiting, bound): (Vec<_>, Vec<_>) = facts.pods_of(volume).into_iter().partition(|pod| pod.node.is_empty());
        let is_listed = |uid| node.is_some_and(|node| node.are_permits_current && node.permits.contains(uid));
        let are_covered = bound.iter().all(|pod| pod.asks_for_permit && is_listed(&pod.uid));
        let permits = if are_covered { bound.iter().map(|pod| pod.uid.clone()).collect() } else { Vec::new() };

        // Without a drain, a waiting pod may be the successor of one that was deleted by force.
        let was_unused = bound.is_empty() && (waiting.is_empty() || node.is_some_and(|node| node.is_cordoned));
        Some(NodeLoss { since: facts.now, permits, was_unused })
    })
}

fn observe_old_directories(facts: &ClusterFacts, volume: &LocalVolume, record: &mut VolumeRecord) {
    let is_aside = |old: &OldDirectory| {
        let mut held = facts.held(&volume.name).filter(|(node, _)| *node == old.node);
        held.any(|(_, held)| matches!(&held.role, DataRole::SetAside { id, .. } if *id == old.id))
    };
    let has_outdated = |node: &str| {
        node != volume.node
            && disks::directory_on(facts, volume, node)
                .is_some_and(|held| disks::is_outdated(facts, volume, node, held))
    };

    // A clock that was fast must not keep the original of a move.
    let latest = facts.now.checked_add(ORIGINAL_KEPT).unwrap_or(facts.now);
    record.old_directories.retain_mut(|old| {
        old.remove_at = old.remove_at.map(|time| if is_in_future(time, latest) { latest } else { time });
        if !facts.has_reported(&old.node) {
            return true;
        }
        let is_waiting = !old.is_set_aside && has_outdated(&old.node);
        old.is_set_aside = is_aside(old);
        old.is_set_aside || is_waiting
    });

    for (node, held) in disks::directories(facts, volume).filter(|(node, _)| has_outdated(node)) {
        // Two volumes can have one path on different nodes, so only a stamp proves whose directory it is.
        let is_listed = record.old_directories.iter().any(|old| old.node == node && !old.is_set_aside);
        if let (Some(version), false) = (disks::version_of(held), is_listed) {
            let end = if disks::is_undone(volume, held) { disks::UNDONE } else { "" };
            let id = format!("{}{}{}{end}", facts.now.strftime(disks::ID_FORMAT), disks::RETURNED, version.epoch);
            let is_continued = disks::known_version(facts, volume).is_some_and(|known| known.continues(version));
            let counter = held.stamp.as_ref().and_then(|stamp| stamp.counter);
            let is_told = record.writes_lost.is_some() || counter.is_some() && counter == record.considered_copy;
            let was_passed_over = !is_continued && end.is_empty() && !held.is_empty && !is_told;
            record.old_directories.push(OldDirectory { was_passed_over, ..old_directory(volume, node, id) });
        }
    }
}

fn hold_while_needed(facts: &ClusterFacts, volume: &mut LocalVolume) {
    let record = &volume.record;
    let old = record.old_directories.iter().filter(|old| !old.is_set_aside || old.remove_at.is_some());
    let has_work = record.copies_on.iter().chain(old.map(|old| &old.node)).any(|node| facts.nodes.contains_key(node));
    volume.set_finalizer(has_work);
}

pub fn events(before: &LocalVolume, now: &LocalVolume, verdict: &DataVerdict) -> Vec<Effect> {
    let is_news = before.record.fault != now.record.fault && !matches!(verdict, DataVerdict::Elsewhere(_));
    match data_report::fault(now) {
        Some((reason, text)) if is_news && now.record.granted.is_none() => vec![Effect::warning(now, reason, text)],
        _ => Vec::new(),
    }
}

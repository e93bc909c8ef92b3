//! Work on nodes for which no operation waits.

use volume_api::data_report::list_command;
use volume_api::inventory::DataRole;
use volume_api::job::{Task, UnpackTask};
use volume_api::record::OldDirectory;
use volume_api::stamp::{DataStamp, DataVersion};
use volume_api::volume::LocalVolume;

use crate::disks::{self, DataVerdict, ID_FORMAT};
use crate::effect::Effect;
use crate::facts::ClusterFacts;

pub fn next(facts: &ClusterFacts, volume: &LocalVolume, verdict: &DataVerdict) -> Vec<Effect> {
    let chore = put_back(facts, volume, verdict)
        .or_else(|| rescue_rival(facts, volume, verdict))
        .or_else(|| stamp(facts, volume, verdict))
        .or_else(|| set_aside(facts, volume));

    match chore {
        Some(effects) => effects,
        None if volume.is_ending() => remove(facts, volume),
        // While the volume's own directory is in doubt, a copy may be the only data left.
        None if *verdict == DataVerdict::Present => {
            facts.nodes.keys().find_map(|node| rescue(facts, volume, node)).unwrap_or_else(|| remove(facts, volume))
        }
        None if disks::has_stranded_copy_at_home(facts, volume) => {
            rescue(facts, volume, &volume.node).unwrap_or_default()
        }
        None => remove_remains(facts, volume),
    }
}

/// Removes what a failed restore has unpacked. A node reports every copy that is whole.
fn remove_remains(facts: &ClusterFacts, volume: &LocalVolume) -> Vec<Effect> {
    let record = &volume.record;
    let has_copy = |node: &str| {
        facts.held(&volume.name).any(|(it, held)| it == node && matches!(held.role, DataRole::Copy { .. }))
    };
    let is_useless = |node: &&String| facts.has_reported(node) && !has_copy(node) && record.standby_node.is_none();
    record.copies_on.iter().find(is_useless).map_or(Vec::new(), |node| remove_copies(volume, node))
}

fn remove_copies(volume: &LocalVolume, node: &str) -> Vec<Effect> {
    let done = Effect::change(volume, |volume| volume.record.copies_on.retain(|other| other != node));
    vec![Effect::job(volume, node, Task::RemoveCopies(volume.location())), done]
}

fn answers(facts: &ClusterFacts, node: &str) -> bool {
    facts.is_reachable(node) && facts.has_reported(node)
}

/// Finishes a rollback on the volume's node.
fn put_back(facts: &ClusterFacts, volume: &LocalVolume, verdict: &DataVerdict) -> Option<Vec<Effect>> {
    let id = volume.record.put_back.as_ref()?;
    if !answers(facts, &volume.node) {
        return None;
    }
    let job = Effect::job(volume, &volume.node, Task::PutBack { location: volume.location(), id: id.clone() });
    let done = Effect::change(volume, |volume| volume.record.put_back = None);

    let aside = facts.held(&volume.name).find(|(node, held)| {
        *node == volume.node && matches!(&held.role, DataRole::SetAside { id: own, .. } if own == id)
    });
    let is_waiting = aside.is_some_and(|(node, held)| !disks::is_outdated(facts, volume, node, held));
    match verdict {
        // No report tells whose files a mount point has.
        _ if volume.is_hand_written() && aside.is_none() => Some(vec![job, done]),
        // The job changes no object, so nothing else would bring the next sync.
        _ if is_waiting => Some(vec![job, Effect::Wait(std::time::Duration::ZERO)]),
        // Pods wait until the directory outranks the copy that was rolled back.
        DataVerdict::Present if !volume.record.undone.is_empty() && !volume.is_ending() => None,
        _ => Some(vec![done]),
    }
}

/// Gives the directory the stamp with which kubelets mount it.
fn stamp(facts: &ClusterFacts, volume: &LocalVolume, verdict: &DataVerdict) -> Option<Vec<Effect>> {
    if *verdict != DataVerdict::Present || volume.is_ending() {
        return None;
    }

    let record = &volume.record;
    let mut replaced: Vec<_> = record.undone.iter().collect();
    if record.version.is_none() {
        replaced.extend(facts.held(&volume.name).filter_map(|(_, held)| disks::version_of(held)));
    }
    // A person has put the directory there. It begins a timeline, so it must not answer for the copies of its predecessor.
    let stamped = disks::directory_on(facts, volume, &volume.node)?.stamp.as_ref();
    if stamped.is_none() {
        replaced.extend(&record.version);
    }
    let own = record.version.as_ref().map_or(volume.epoch(), |version| version.epoch);
    let epoch = replaced.iter().map(|version| version.epoch.saturating_add(1)).fold(own, u64::max);
    let since = record.version.as_ref().map_or(epoch, |version| version.since);
    let version = DataVersion::after(replaced.into_iter().chain(&record.version), &facts.cluster, epoch);
    let stamp = volume.stamp(DataVersion { since, ..version });

    if stamped.map(DataStamp::without_timeline).as_ref() == Some(&stamp) && record.undone.is_empty() {
        return None;
    }
    let done = Effect::change(volume, |volume| {
        volume.record.version = Some(stamp.version.clone());
        volume.record.version_time = Some(facts.now);
        volume.record.undone.clear();
        volume.record.put_back = None;
    });
    Some(vec![
        Effect::job(volume, &volume.node, Task::Stamp { location: volume.location(), stamp, creates: false }),
        done,
    ])
}

fn set_aside(facts: &ClusterFacts, volume: &LocalVolume) -> Option<Vec<Effect>> {
    let is_due = |old: &OldDirectory| !old.is_set_aside && old.node != volume.node && answers(facts, &old.node);
    let index = volume.record.old_directories.iter().position(is_due)?;
    let OldDirectory { node, id, path, .. } = &volume.record.old_directories[index];

    let text =
        format!("The old directory on {node} is now {}. `{}` lists it", path.display(), list_command(&volume.claim));
    Some(vec![
        Effect::job(
            volume,
            node,
            Task::SetAside { location: volume.location(), id: id.clone(), claim: volume.claim_name() },
        ),
        Effect::warning(volume, "VolumeSetAside", text),
        Effect::change(volume, |volume| volume.record.old_directories[index].is_set_aside = true),
    ])
}

/// Makes a directory of a stranded copy, before the next copy replaces it. Its stamp then has it set aside, or shown as a rival.
fn rescue(facts: &ClusterFacts, volume: &LocalVolume, node: &str) -> Option<Vec<Effect>> {
    let (stamp, time) = disks::stranded_copy(facts, volume, node)?;
    let unpack = UnpackTask { location: volume.location(), time, salvages: true, ..UnpackTask::default() };
    let id = format!("{}-displaced", facts.now.strftime(ID_FORMAT));
    let activate = Task::Activate { location: volume.location(), id, time, stamp: Some(stamp.clone()) };
    Some(vec![Effect::job(volume, node, Task::Unpack(unpack)), Effect::job(volume, node, activate)])
}

/// A restored cluster shows the copy of a history that it does not know before its stamp lets pods start. That order holds only
/// during the controller's start, so that a copy which cannot be unpacked keeps no pod waiting.
fn rescue_rival(facts: &ClusterFacts, volume: &LocalVolume, verdict: &DataVerdict) -> Option<Vec<Effect>> {
    if !facts.is_starting || *verdict != DataVerdict::Present || volume.is_ending() {
        return None;
    }
    let known = disks::known_version(facts, volume).filter(|known| known.cluster != facts.cluster)?;
    let has_rival =
        |node: &&String| disks::stranded_copy(facts, volume, node).is_some_and(|(it, _)| !known.covers(&it.version));
    rescue(facts, volume, facts.nodes.keys().find(has_rival)?)
}

fn remove(facts: &ClusterFacts, volume: &LocalVolume) -> Vec<Effect> {
    let record = &volume.record;
    let is_needed = |node: &String| {
        let has_last = record.standby.last.as_ref().is_some_and(|copy| copy.node == *node);
        !volume.is_ending() && (has_last || record.standby_node.as_ref() == Some(node))
    };
    if let Some(node) = record.copies_on.iter().find(|node| !is_needed(node) && answers(facts, node)) {
        return remove_copies(volume, node);
    }

    let originals = record.old_directories.iter().filter(|old| old.is_set_aside && answers(facts, &old.node));
    let Some((time, old)) = originals.filter_map(|old| Some((old.remove_at?, old))).min_by_key(|(time, _)| *time)
    else {
        return Vec::new();
    };
    if time > facts.now && !volume.is_ending() {
        return vec![Effect::Wait(time.duration_since(facts.now).unsigned_abs())];
    }
    vec![
        Effect::job(volume, &old.node, Task::RemoveSetAside { location: volume.location(), id: old.id.clone() }),
        Effect::change(volume, |volume| volume.record.old_directories.retain(|other| other != old)),
    ]
}

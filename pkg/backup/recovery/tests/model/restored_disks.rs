//! Disks that return from older images, the nodes' part in noticing that, and the rule that no copy replaces newer data.

use std::collections::BTreeMap;
use std::rc::Rc;

use jiff::Timestamp;
use rand::seq::IndexedRandom as _;
use volume_api::catalogue::BackupOrigin;
use volume_api::inventory::DataRole;
use volume_api::job::SavePurpose;
use volume_api::stamp::timeline::{NewerData, TimelinePoint};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::OperationStatus;
use volume_plan::ClusterFacts;
use volume_plan::disks::timelines;

use crate::machine::{Machine, Writes};
use crate::world::{PlantedBug, Store, World};

/// The disks of all machines at one instant.
pub struct DiskImages {
    machines: BTreeMap<String, Machine>,
    store: Store,
}

impl World {
    pub fn take_images(&mut self) {
        self.images.push(Rc::new(DiskImages { machines: self.machines.clone(), store: self.store.clone() }));
    }

    pub fn restore_any_images(&mut self, nodes: &[&str], with_store: bool) {
        let images = self.images.choose(&mut self.random).unwrap().clone();
        self.restore_images(&images, nodes, with_store);
    }

    /// Unlike a snapshot, the image of a server brings the store back under the cluster's old ID.
    pub fn restore_images(&mut self, images: &DiskImages, nodes: &[&str], with_store: bool) {
        self.pass(1);
        for node in nodes {
            let run = self.next_id();
            let Machine { is_off, skew, directories, .. } = std::mem::take(self.machine(node));
            for directory in directories.into_iter().filter(|it| it.role == DataRole::Live) {
                let name = directory.location.volume;
                let kept = images.machines[*node].read(&name, None).unwrap_or_default();
                let lost = directory.writes.into_iter().filter(|write| !kept.contains(write));
                self.taken_back.entry(name).or_default().extend(lost);
            }

            // The disk may have been lost in between.
            for directory in
                images.machines[*node].directories.iter().filter(|it| !matches!(it.role, DataRole::Copy { .. }))
            {
                let Some((latest, version)) = self.latest.get(&directory.location.volume) else { continue };
                if directory.stamp.as_ref().is_some_and(|stamp| stamp.version.is_same_data(version)) {
                    let lost = latest.iter().filter(|write| !directory.writes.contains(write));
                    self.taken_back.entry(directory.location.volume.clone()).or_default().extend(lost);
                }
            }

            let machine = self.machine(node);
            machine.clone_from(&images.machines[*node]);
            (machine.is_off, machine.skew, machine.run) = (is_off, skew, run);
            self.running.take_if(|(pod, _)| pod.node == *node);
        }

        // A store from before a restore of a snapshot is another cluster, which the servers deal with.
        if with_store && images.store.timeline.id == self.store.timeline.id {
            let is_kept = |now: &LocalVolume| {
                images
                    .store
                    .volumes
                    .iter()
                    .any(|then| then.name == now.name && then.record.version == now.record.version)
            };
            self.has_forgotten |= !self.store.volumes.iter().all(is_kept);
            self.store = images.store.clone();
            self.store.lost.retain(|node| self.machines[node].is_off);
            self.controller_started = self.now;
        }
    }

    /// The node notes a copy before it commits it.
    pub fn advance_timeline(&mut self, volume: &LocalVolume, time: Timestamp) -> Option<TimelinePoint> {
        if self.bug == Some(PlantedBug::KeepsNoTimeline) {
            return None;
        }
        let stamp = self.machine(&volume.node).live(&volume.name)?.stamp.as_mut()?;
        Some(TimelinePoint { version: stamp.version.clone(), position: stamp.timeline.advance(time) })
    }

    /// Whether the worker finds that the volume's directory has gone back.
    pub fn node_refuses(&self, volume: &LocalVolume, purpose: &SavePurpose) -> bool {
        let backups = self.backups.iter().filter(|it| {
            matches!(purpose, SavePurpose::Backup { .. })
                && it.entry.repository == volume.repository()
                && it.dated.is_intact_in(&self.store.timeline)
        });
        let points: Vec<_> = backups.filter_map(|it| it.entry.description.point.clone()).collect();
        let stamp = self.machines[&volume.node].stamp_of(&volume.name, None);
        stamp.is_some_and(|stamp| volume.to_send().has_gone_back(purpose, stamp, &points))
    }

    pub fn compare_timelines(&mut self) {
        let is_due = |it: &LocalVolume| {
            it.record.newer_data.is_some()
                || self.machines.get(&it.node).is_some_and(|node| it.awaits_comparison(&node.run.to_string()))
        };
        if !self.store.volumes.iter().any(is_due) {
            return;
        }

        let mut facts = ClusterFacts { backups: self.listing(), ..self.facts() };
        if self.is_bucket_busy {
            facts.backups.entries.clear();
            facts.backups.unreadable = facts.volumes.iter().map(|it| (it.repository(), "busy".to_owned())).collect();
        }
        for volume in facts.volumes.iter().filter(|volume| timelines::needs_comparison(&facts, volume)) {
            if let Some(compared) = timelines::compare(&facts, volume).filter(|compared| compared != volume) {
                self.write_volume(compared);
            }
        }
    }

    pub fn note_finding(&mut self, volume: &LocalVolume) {
        self.seen.extend(volume.record.newer_data.as_ref().map(|newer| match newer {
            NewerData { standby_node: Some(_), .. } => "newer standby copy",
            NewerData { is_in_backups: true, .. } => "newer backup",
            _ => "only older data",
        }));
    }

    /// An operation that gives a volume other data says so, and the retention then goes on.
    pub fn note_decision(&mut self, status: &OperationStatus) {
        for plan in
            status.claims.iter().filter(|plan| plan.has_work() && plan.state.version.since == plan.state.version.epoch)
        {
            self.taken_back.remove(&plan.volume);
        }
    }

    /// The writes that a restored disk has taken back, and that a copy still has. The rule: no work of the cluster deletes
    /// their last copy.
    pub fn newer_data(&self, volume: &LocalVolume) -> Vec<u64> {
        let Some(taken_back) = self.taken_back.get(&volume.name) else { return Vec::new() };
        let all = self.on_disks(&volume.name).chain(self.in_bucket(&volume.name));
        all.filter_map(|writes| writes.last().copied()).filter(|write| taken_back.contains(write)).collect()
    }

    /// Whether a restored disk has taken back writes of the application, of which no copy within reach tells.
    pub fn hides_restored_disk(&self, volume: &LocalVolume, writes: &Writes, latest: &Writes) -> bool {
        let taken_back = self.taken_back.get(&volume.name).cloned().unwrap_or_default();
        let is_missed = |write: &u64| taken_back.contains(write) && !writes.contains(write);

        let machines = self.machines.iter().filter(|(name, _)| self.answers(name));
        let mut copies = machines
            .flat_map(|(_, machine)| &machine.directories)
            .filter(|it| it.location.volume == volume.name && matches!(it.role, DataRole::Copy { .. }));
        let listing = self.listing();
        let mut backups = listing.entries.iter().filter(|it| {
            it.repository == volume.repository() && it.origin == BackupOrigin::Own && !self.is_bucket_busy
        });
        (self.has_forgotten || latest.iter().any(is_missed))
            && !copies.any(|copy| copy.writes.iter().any(is_missed))
            && !backups.any(|it| self.read_backup(&it.repository, it.time).is_some_and(|it| it.iter().any(is_missed)))
    }
}

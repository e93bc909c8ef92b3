//! Backups and standby copies. A crash can end either between two volumes.

use std::rc::Rc;

use jiff::Timestamp;
use rand::RngExt as _;
use volume_api::catalogue::{BackupEntry, BackupListing, BackupOrigin};
use volume_api::copy_rules::{CopyObstacle, wants_backups};
use volume_api::counter::CopyCounter;
use volume_api::files::RepositoryName;
use volume_api::job::SavePurpose;
use volume_api::record::{BackupDescription, Beginning, CompleteCopy};
use volume_api::retention::Retention;
use volume_api::stamp::DataStamp;
use volume_api::timelines::{BackupLabel, DatedBackup};
use volume_api::volume::LocalVolume;
use volume_plan::{ClusterFacts, last_backup, upkeep};

use crate::machine::Writes;
use crate::world::{Backup, CLAIMS, PlantedBug, World};

fn backup() -> SavePurpose {
    SavePurpose::backup(Default::default())
}

fn others<'a>(all: &'a [LocalVolume], own: &'a LocalVolume) -> impl Iterator<Item = &'a LocalVolume> {
    all.iter().filter(|volume| volume.name != own.name)
}

impl World {
    pub fn listing(&self) -> BackupListing {
        let mut listing = BackupListing::default();
        for claim in CLAIMS {
            let backups: Vec<_> = self.backups.iter().filter(|it| it.entry.repository.claim.name == claim).collect();
            let origins = self.timelines().origins(&backups.iter().map(|it| it.dated.clone()).collect::<Vec<_>>());
            for (backup, origin) in backups.into_iter().zip(origins) {
                listing.entries.push(BackupEntry {
                    origin,
                    is_damaged: backup.dated.is_damaged,
                    ..(*backup.entry).clone()
                });
            }
        }
        listing
    }

    pub fn read_backup(&self, repository: &RepositoryName, time: Timestamp) -> Option<Writes> {
        let backup = self.backups.iter().find(|it| it.entry.repository == *repository && it.entry.time == time)?;
        (!backup.is_damaged).then(|| backup.writes.clone())
    }

    /// The volumes of the first one's node that may be copied now, with their data.
    fn ready_group(&mut self) -> Option<(Vec<LocalVolume>, Vec<Writes>)> {
        let mut volumes = self.bound()?;
        volumes.retain(|it| {
            CopyObstacle::of(it, &self.store.timeline.id).is_none() && it.record.beginning != Beginning::Unchecked
        });
        let node = volumes.first().map(|volume| volume.node.clone()).filter(|node| self.answers(node))?;
        volumes.retain(|volume| volume.node == node);

        self.pass(1);
        let writes = volumes.iter().map(|it| self.machines[&node].read(&it.name, None).ok()).collect::<Option<_>>()?;
        Some((volumes, writes))
    }

    pub fn back_up(&mut self, crashes: f64) {
        let Some((volumes, writes)) = self.ready_group() else { return };
        let is_wanted = |volume: &LocalVolume| {
            self.store.claims.iter().any(|claim| volume.belongs_to(claim) && wants_backups(claim))
        };
        let (volumes, writes): (Vec<_>, Vec<_>) = volumes.into_iter().zip(writes).filter(|it| is_wanted(&it.0)).unzip();
        self.save(&volumes, writes, crashes);
    }

    fn save(&mut self, volumes: &[LocalVolume], writes: Vec<Writes>, crashes: f64) {
        let Some(node) = volumes.first().map(|volume| &volume.node) else { return };
        let (begun, time) = (self.leader_clock(), self.clock(node));
        if self.is_bucket_busy || self.machines[node].is_full {
            for volume in volumes {
                self.change_volume(&volume.name, |it| it.record.backup.fail(begun, "try again"));
            }
            return;
        }

        if volumes.iter().any(|volume| self.node_refuses(volume, &backup())) {
            for volume in volumes {
                self.change_volume(&volume.name, |it| {
                    it.record.backup.fail(begun, "the directory has gone back");
                    it.record.compared_in.clear();
                });
            }
            return;
        }

        let mut points = Vec::new();
        let counter = (self.bug != Some(PlantedBug::OrdersByTime)).then(|| self.count_backup(volumes));
        let label = BackupLabel {
            timeline: self.store.timeline.clone(),
            epoch: 0,
            counter,
            is_requested: self.random.random_bool(0.15),
            occasion: None,
        };
        let label = (self.bug != Some(PlantedBug::IgnoresLines)).then_some(label);
        for (volume, writes) in volumes.iter().zip(writes) {
            self.trace(format_args!("  backup of {} at {time}, {counter:?}: {writes:?}", volume.name));
            let dated = DatedBackup { time, label: label.clone(), is_damaged: false };
            let mut entry = self.entry(volume, volumes, &dated);
            entry.description.point = self.advance_timeline(volume, time);
            points.push(entry.description.point.clone());
            let backup = Backup { entry: Rc::new(entry), dated, writes, is_damaged: false, key: self.key };
            self.ever_saved.push(Rc::new(backup.clone()));
            self.backups.push(backup);
            if self.random.random_bool(crashes) {
                return;
            }
        }

        let key = self.key;
        for (volume, point) in volumes.iter().zip(points) {
            self.guarded(volume, |world| world.check_and_prune(&volume.repository(), time));
            self.change_volume(&volume.name, |it| {
                it.record.note_point(point.as_ref());
                it.record.note_backup(begun, CompleteCopy { time, ..Default::default() });
                it.record.backup.destination = Some(key.to_string());
                it.record.backup.is_expected = it.is_bound();
            });
        }
    }

    fn count_backup(&mut self, volumes: &[LocalVolume]) -> CopyCounter {
        let mut facts = ClusterFacts {
            now: self.leader_clock(),
            cluster: self.store.timeline.id.clone(),
            ..ClusterFacts::default()
        };
        if volumes.iter().any(|volume| upkeep::needs_recount(&facts.cluster, volume)) {
            facts.backups = self.listing();
        }

        let counter = upkeep::next_counter(&facts, volumes);
        for volume in volumes {
            self.change_volume(&volume.name, |it| upkeep::reserve_counter(&facts, it, counter));
        }
        counter
    }

    /// Backs up the volumes of deleted claims, those of one pod at a time.
    pub fn make_last_backups(&mut self) {
        let awaiting: Vec<_> = self.store.volumes.iter().filter(|it| it.awaits_last_backup()).cloned().collect();
        let (mut volumes, mut writes) = (Vec::<LocalVolume>::new(), Vec::new());
        for volume in awaiting {
            let is_refused = self.answers(&volume.node) && self.node_refuses(&volume, &backup());
            let machine = self.machines.get(&volume.node);
            let data = machine.and_then(|machine| machine.read(&volume.name, None).ok()).unwrap_or_default();
            let is_possible = self.answers(&volume.node)
                && !self.is_bucket_busy
                && !is_refused
                && machine.is_some_and(|machine| !machine.is_full)
                && CopyObstacle::of(&volume, &self.store.timeline.id).is_none();

            if !last_backup::is_needed(&volume, Some("bucket"), machine.is_some()) || is_possible && data.is_empty() {
                self.change_volume(&volume.name, |it| it.record.backup.is_expected = false);
            } else if is_possible
                && volumes.iter().all(|other| other.node == volume.node && other.claim != volume.claim)
            {
                volumes.push(volume);
                writes.push(data);
            }
        }

        if !volumes.is_empty() {
            self.pass(1);
            self.save(&volumes, writes, 0.0);
        }
    }

    fn entry(&mut self, volume: &LocalVolume, all: &[LocalVolume], dated: &DatedBackup) -> BackupEntry {
        let claim = self.store.claims.iter().find(|claim| volume.belongs_to(claim)).cloned();
        let facts = || ClusterFacts { backups: self.listing(), ..self.facts() };
        let description = BackupDescription {
            born: None,
            point: None,
            node: volume.node.clone(),
            location: volume.location(),
            volume: volume.object.clone(),
            is_last: claim.is_none(),
            is_fallback: claim.is_none() && last_backup::is_fallback(&facts(), volume),
            claim: claim.unwrap_or_else(|| last_backup::deleted_claim(&facts(), volume)),
            with: others(all, volume).map(|other| other.claim.name.to_string()).collect(),
            version: volume.record.version.clone(),
            beginning: volume.record.beginning.clone(),
            run: None,
            label: None,
            objects: None,
            occasion: None,
            counter: dated.label.as_ref().and_then(|label| label.counter),
        };
        BackupEntry {
            repository: volume.repository(),
            id: format!("{:08x}", self.next_id()),
            time: dated.time,
            bytes: 0,
            timeline: dated.timeline().cloned(),
            origin: BackupOrigin::Own,
            is_damaged: false,
            description,
        }
    }

    fn check_and_prune(&mut self, repository: &RepositoryName, own: Timestamp) {
        let mut dated = Vec::new();
        for backup in self.backups.iter_mut().filter(|backup| backup.entry.repository == *repository) {
            backup.dated.is_damaged = backup.is_damaged;
            dated.push(backup.dated.clone());
        }

        let expired = Retention::Newest(2).expired(&self.timelines(), &dated, own);
        self.backups.retain(|backup| backup.entry.repository != *repository || !expired.contains(&&backup.dated));
    }

    pub fn copy_to_standby(&mut self, crashes: f64) {
        let Some((volumes, writes)) = self.ready_group() else { return };
        let facts = self.facts();
        let is_ready = |it: &LocalVolume| it.standby_settings().is_some() && upkeep::may_copy(&facts, it).is_ok();
        let Some(node) = upkeep::standby_node(&facts, &volumes, &[]).ok().filter(|node| self.answers(node)) else {
            return;
        };
        if !volumes.iter().all(|volume| volume.record.fault.is_none() && is_ready(volume)) {
            return;
        }

        if self.machines[&node].is_full || volumes.iter().any(|volume| self.node_refuses(volume, &SavePurpose::Standby))
        {
            for volume in &volumes {
                self.change_volume(&volume.name, |it| it.record.standby.fail(facts.now, "a node refuses"));
            }
            return;
        }

        let time = self.clock(&volumes[0].node);
        let counter = Some(upkeep::next_counter(&facts, &volumes));
        let keep: Vec<_> = volumes.iter().filter_map(|it| Some(it.record.standby.last.as_ref()?.time)).collect();
        for (volume, writes) in volumes.iter().zip(&writes) {
            self.change_volume(&volume.name, |volume| {
                volume.record.standby_node = Some(node.clone());
                volume.record.copies_on.insert(node.clone());
            });
            self.machine(&node).prune(&volume.name, &keep);
            self.machine(&node).repositories.insert((volume.name.clone(), time), writes.clone());
        }

        let points: Vec<_> = volumes.iter().map(|volume| self.advance_timeline(volume, time)).collect();
        for ((volume, writes), point) in volumes.iter().zip(writes).zip(points.clone()) {
            self.trace(format_args!("  copy of {} on {node}: {writes:?}", volume.name));
            let stamp =
                volume.record.version.clone().map(|version| DataStamp { counter, point, ..volume.stamp(version) });
            self.guarded(volume, |world| world.machine(&node).unpack(&volume.location(), time, writes, stamp));
            if self.random.random_bool(crashes) {
                return;
            }
        }
        for (volume, point) in volumes.iter().zip(points) {
            let with = others(&volumes, volume).map(|other| other.name.clone()).collect();
            let copy = CompleteCopy { time, counter, node: node.clone(), with, ..CompleteCopy::default() };
            self.change_volume(&volume.name, |volume| {
                volume.record.note_standby(facts.now, copy);
                volume.record.note_point(point.as_ref());
            });
        }
    }
}

//! Backups and standby copies. A crash can end either between two volumes.

use std::rc::Rc;

use jiff::Timestamp;
use rand::Rng as _;
use volume_api::catalogue::{BackupEntry, BackupListing, BackupOrigin};
use volume_api::copy_rules::CopyObstacle;
use volume_api::files::RepositoryName;
use volume_api::lines::{BackupLabel, DatedBackup};
use volume_api::record::{BackupDescription, Beginning, CompleteCopy};
use volume_api::retention::Retention;
use volume_api::volume::LocalVolume;
use volume_plan::upkeep;

use crate::machine::Writes;
use crate::world::{Backup, CLAIMS, PlantedBug, World};

fn others<'a>(all: &'a [LocalVolume], own: &'a LocalVolume) -> impl Iterator<Item = &'a LocalVolume> {
    all.iter().filter(|volume| volume.name != own.name)
}

impl World {
    pub fn listing(&self) -> BackupListing {
        let mut listing = BackupListing::default();
        for claim in CLAIMS {
            let backups: Vec<_> = self.backups.iter().filter(|it| it.entry.repository.claim.name == claim).collect();
            let origins = self.lines().origins(&backups.iter().map(|it| it.dated.clone()).collect::<Vec<_>>());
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
            CopyObstacle::of(it, &self.store.line.id).is_none() && it.record.beginning != Beginning::Unchecked
        });
        let node = volumes.first().map(|volume| volume.node.clone()).filter(|node| self.answers(node))?;
        volumes.retain(|volume| volume.node == node);

        self.pass(1);
        let writes = volumes.iter().map(|it| self.machines[&node].read(&it.name, None).ok()).collect::<Option<_>>()?;
        Some((volumes, writes))
    }

    pub fn back_up(&mut self, crashes: f64) {
        let Some((volumes, writes)) = self.ready_group() else { return };
        let time = self.now;
        let label =
            BackupLabel { line: self.store.line.clone(), epoch: 0, is_requested: self.random.random_bool(0.15) };
        let label = (self.bug != Some(PlantedBug::IgnoresLines)).then_some(label);

        for (volume, writes) in volumes.iter().zip(writes) {
            self.trace(format_args!("  backup of {}: {writes:?}", volume.name));
            let dated = DatedBackup { time, label: label.clone(), is_damaged: false };
            self.backups.push(Backup {
                entry: Rc::new(self.entry(volume, &volumes)),
                dated,
                writes,
                is_damaged: false,
            });
            if self.random.random_bool(crashes) {
                return;
            }
        }
        for volume in &volumes {
            self.guarded(volume, |world| world.check_and_prune(&volume.repository()));
            self.change_volume(&volume.name, |it| {
                it.record.backup.succeed(time, CompleteCopy { time, ..Default::default() })
            });
        }
    }

    fn entry(&self, volume: &LocalVolume, all: &[LocalVolume]) -> BackupEntry {
        let description = BackupDescription {
            node: volume.node.clone(),
            location: volume.location(),
            volume: volume.object.clone(),
            claim: self.store.claims.iter().find(|claim| volume.belongs_to(claim)).unwrap().clone(),
            with: others(all, volume).map(|other| other.claim.name.to_string()).collect(),
            version: volume.record.version.clone(),
            beginning: volume.record.beginning.clone(),
            neighbours: None,
        };
        BackupEntry {
            repository: volume.repository(),
            time: self.now,
            origin: BackupOrigin::Own,
            is_damaged: false,
            description,
        }
    }

    fn check_and_prune(&mut self, repository: &RepositoryName) {
        let mut dated = Vec::new();
        for backup in self.backups.iter_mut().filter(|backup| backup.entry.repository == *repository) {
            backup.dated.is_damaged = backup.is_damaged;
            dated.push(backup.dated.clone());
        }

        let expired = Retention::Newest(2).expired(&self.lines(), &dated, self.now);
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

        let time = self.now;
        let keep: Vec<_> = volumes.iter().filter_map(|it| Some(it.record.standby.last.as_ref()?.time)).collect();
        for (volume, writes) in volumes.iter().zip(&writes) {
            self.change_volume(&volume.name, |volume| {
                volume.record.standby_node = Some(node.clone());
                volume.record.copies_on.insert(node.clone());
            });
            self.machine(&node).prune(&volume.name, &keep);
            self.machine(&node).repositories.insert((volume.name.clone(), time), writes.clone());
        }

        for (volume, writes) in volumes.iter().zip(writes) {
            self.trace(format_args!("  copy of {} on {node}: {writes:?}", volume.name));
            let stamp = volume.record.version.clone().map(|version| volume.stamp(version));
            self.guarded(volume, |world| world.machine(&node).unpack(&volume.location(), time, writes, stamp));
            if self.random.random_bool(crashes) {
                return;
            }
        }
        for volume in &volumes {
            let with = others(&volumes, volume).map(|other| other.name.clone()).collect();
            let copy = CompleteCopy { time, node: node.clone(), with, ..CompleteCopy::default() };
            self.change_volume(&volume.name, |volume| volume.record.standby.succeed(time, copy));
        }
    }
}

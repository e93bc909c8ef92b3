//! The first three rules. They judge by the contents of disks and bucket, and by the texts that users see.

use volume_api::catalogue::BackupOrigin;
use volume_api::copy_rules::has_stale_destination;
use volume_api::inventory::DataRole;
use volume_api::record::Beginning;
use volume_api::report;
use volume_api::stamp::DataVersion;
use volume_api::volume::LocalVolume;
use volume_plan::disks::timelines;
use volume_plan::disks::{self, DataVerdict};

use crate::machine::{Directory, Writes};
use crate::world::{PlantedBug, Rule, World};

const NOTICES: [&str; 4] = ["WritesLost", "Restored", "DataInDoubt", "BackupAvailable"];

fn has_notice(volume: &LocalVolume) -> bool {
    report::conditions(volume, Default::default()).iter().any(|condition| NOTICES.contains(&&*condition.type_))
}

impl World {
    fn directories<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = &'a Directory> {
        self.machines.values().flat_map(|machine| &machine.directories).filter(move |it| it.location.volume == volume)
    }

    /// The data of a volume on the disks. A standby copy counts only if the other claim has one of the same instant.
    pub fn on_disks<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = &'a Writes> {
        let is_whole = |own: &&Directory| {
            let all = self.machines.values().flat_map(|machine| &machine.directories);
            !matches!(own.role, DataRole::Copy { .. }) || all.filter(|other| other.role == own.role).count() > 1
        };
        self.directories(volume).filter(is_whole).map(|directory| &directory.writes)
    }

    pub fn in_bucket<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = &'a Writes> {
        self.backups
            .iter()
            .filter(move |it| it.entry.repository.volume == volume && !it.is_damaged)
            .map(|it| &it.writes)
    }

    /// Rule 1: no work of the cluster deletes the last copy of writes, unless a person has deleted the claim or replaced
    /// these writes. The retention may delete backups of data that the application has left behind.
    pub fn guarded<T>(&mut self, volume: &LocalVolume, work: impl FnOnce(&mut Self) -> T) -> T {
        let name = &volume.name;
        let is_current = |writes: &&Writes| self.latest.get(name).is_some_and(|(latest, _)| latest.starts_with(writes));
        let all = self.on_disks(name).chain(self.in_bucket(name).filter(is_current));
        let before: Vec<u64> = all.filter_map(|writes| writes.last().copied()).collect();
        let newer = self.newer_data(volume);
        let result = work(self);

        let remains = |write| {
            self.directories(name).map(|it| &it.writes).chain(self.in_bucket(name)).any(|it| it.contains(write))
        };
        let replaced = newer.iter().find(|write| !remains(write)).copied();
        let gone = before.iter().find(|write| **write > self.replaced_until && !remains(write)).copied();
        if let (Some(write), false) = (replaced, volume.is_ending()) {
            self.fail(Rule::NoCopyReplacesNewerData, format!("older data of {name} has replaced the write {write}"));
        }
        if let (Some(write), false) = (gone, volume.is_ending()) {
            self.fail(Rule::NewestDataStays, format!("{name} has lost its last copy of the write {write}"));
        }
        result
    }

    /// A claim that is created again stands for the data of its last backup.
    pub fn expect_backup_in(&mut self, volume: &LocalVolume) {
        let listing = self.listing();
        let last =
            listing.entries.iter().rfind(|it| it.repository.claim == volume.claim && it.origin == BackupOrigin::Own);
        let writes = last.and_then(|entry| self.read_backup(&entry.repository, entry.time)).unwrap_or_default();
        self.latest.entry(volume.name.clone()).or_insert((writes, DataVersion::default()));
    }

    /// Whether a store that was restored, and the loss of disks, have erased every trace of a version.
    fn is_traceless(&self, volume: &LocalVolume, version: &DataVersion) -> bool {
        let stamps = self.directories(&volume.name).filter_map(|it| Some(&it.stamp.as_ref()?.version));
        !version.cluster.is_empty() && !stamps.chain(&volume.record.version).any(|known| known.covers(version))
    }

    /// Rule 2: no pod starts on older or blank data, unless its claim says so.
    pub fn check_start(&mut self, volumes: &[LocalVolume]) {
        for volume in volumes {
            let writes = self.machine(&volume.node).read(&volume.name, None).unwrap();
            self.trace(format_args!("  the pod starts on {} with {writes:?}", volume.node));

            let (latest, version) = self.latest.get(&volume.name).cloned().unwrap_or_default();
            let is_unknowable =
                self.is_traceless(volume, &version) || self.hides_restored_disk(volume, &writes, &latest);
            if !writes.starts_with(&latest) && !has_notice(volume) && !is_unknowable {
                self.fail(Rule::ClaimTellsOfOlderData, format!("{} has {writes:?} after {latest:?}", volume.name));
            }

            // A person acknowledges at once, so that an old notice excuses no later loss.
            self.change_volume(&volume.name, |volume| {
                (volume.record.writes_lost, volume.record.restored) = (None, None);
                if volume.record.beginning != Beginning::Unchecked {
                    volume.record.beginning = Beginning::Settled;
                }
            });
        }
    }

    /// The volumes, if `coracle status` would find nothing.
    pub fn green(&self) -> Option<Vec<LocalVolume>> {
        let facts = self.facts();
        let is_green = |volume: &LocalVolume| {
            let has_old_key = has_stale_destination(&volume.record.backup, &self.key.to_string());
            (volume.record.backup.last.is_some() || volume.record.is_excluded)
                && (!has_old_key || self.bug == Some(PlantedBug::OverlooksNewKey))
                && volume.operation().is_none()
                && report::problems(volume, facts.now).is_empty()
                && disks::verdict(&facts, volume) == DataVerdict::Present
                && !timelines::needs_comparison(&facts, volume)
                && volume.is_confirmed_by(&facts.cluster)
        };
        self.bound().filter(|volumes| volumes.iter().all(is_green))
    }

    /// The data of the backup that the status shows. In a restored store, that may be one which has expired since.
    pub fn promised_data(&self, volume: &LocalVolume) -> Option<Writes> {
        let time = volume.record.backup.last.as_ref()?.time;
        let found =
            self.ever_saved.iter().find(|it| it.entry.repository == volume.repository() && it.entry.time == time);
        Some(found.unwrap().writes.clone())
    }

    /// Rule 3: under a green status, a recovery returns at least the data of the last backup, and nothing foreign.
    pub fn check_green(&mut self) {
        // Only the next backup finds damage.
        let has_hidden_damage = self.backups.iter().any(|backup| backup.is_damaged && !backup.dated.is_damaged);
        let is_busy = self.store.operations.iter().any(|operation| !operation.status.step.has_ended());
        let (Some(volumes), false) = (self.green(), has_hidden_damage || is_busy) else { return };
        self.seen.insert("green");

        let recovered = if self.counter.is_multiple_of(2) {
            self.recovered_on_blank_machine()
        } else {
            self.recovered_without(&volumes[0].node)
        };
        for volume in volumes.iter().filter(|volume| !volume.record.is_excluded) {
            let newest = self.backups.iter().rfind(|backup| backup.entry.repository == volume.repository());
            if newest.is_some_and(|backup| backup.key != self.key) {
                self.fail(
                    Rule::GreenIsRecoverable,
                    format!("the recovery key does not open the backups of {}", volume.name),
                );
            }

            let present = self.machine(&volume.node).read(&volume.name, None).unwrap();
            let promised = self.promised_data(volume).unwrap();
            let returned = recovered.data_of(&volume.name);
            let is_right = |writes: &Writes| present.starts_with(writes) && writes.starts_with(&promised);

            // The recovered application has written again.
            let returned =
                returned.map(|writes| writes.iter().copied().filter(|write| *write <= self.counter).collect());
            if !returned.as_ref().is_some_and(is_right) {
                let text = format!(
                    "{} returns as {returned:?}, with {present:?} on its disk and {promised:?} in its backup",
                    volume.name
                );
                self.fail(Rule::GreenIsRecoverable, text);
            }
        }
    }

    /// A copy of the world after a recovery from the loss of this machine, and of those that are off.
    fn recovered_without(&self, node: &str) -> Self {
        let mut world = self.clone();
        world.trace(format_args!("<<< without {node}"));
        world.switch_off(node);
        world.end_shortages();
        world.machines.retain(|_, machine| !machine.is_off);
        world.machines.entry("spare".into()).or_default();

        world.settle();
        world.recover();
        world.settle();
        world.trace(format_args!(">>>"));
        world
    }

    pub fn data_of(&self, name: &str) -> Option<&Writes> {
        let volume = self.store.volumes.iter().find(|volume| volume.name == name && volume.record.fault.is_none())?;
        let directories = &self.machines.get(&volume.node)?.directories;
        directories.iter().find(|it| it.location.volume == name && it.role == DataRole::Live).map(|it| &it.writes)
    }
}

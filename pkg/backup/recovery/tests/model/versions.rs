//! Restores of named versions, and the rule that each can be undone.

use client::ObjectKey;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationAction, OperationSpec};
use volume_plan::ClusterFacts;
use volume_plan::disks::{self, DataVerdict};
use volume_plan::versions::{self, ClaimVersion, VersionData, VersionKind};

use crate::machine::Writes;
use crate::world::{CLAIMS, NAMESPACE, Rule, World};

/// A version as a person sees it, with its true contents. A damaged one has none.
#[derive(Clone, Debug)]
pub struct ListedVersion {
    pub id: String,
    pub kind: VersionKind,
    pub writes: Option<Writes>,
}

impl World {
    pub fn versions(&self, claim: &str) -> Vec<ListedVersion> {
        let facts = ClusterFacts { backups: self.listing(), ..self.facts() };
        let listed = |version: ClaimVersion<'_>| ListedVersion {
            writes: self.contents(&version),
            id: version.id,
            kind: version.kind,
        };
        versions::list(&facts, &ObjectKey::new(NAMESPACE, claim)).into_iter().map(listed).collect()
    }

    fn contents(&self, version: &ClaimVersion<'_>) -> Option<Writes> {
        match (version.data, version.kind) {
            (VersionData::Backup(entry), _) => self.read_backup(&entry.repository, entry.time),
            (_, VersionKind::Standby) => {
                self.machines[version.node].repositories.get(&(version.volume.to_owned(), version.time?)).cloned()
            }
            _ => self.machines[version.node].read(version.volume, version.set_aside_as()).ok(),
        }
    }

    pub fn restore_version(&mut self, claim: &str, id: &str, change: impl FnOnce(&mut OperationSpec)) {
        self.request(OperationAction::Restore, |spec| {
            *spec = OperationSpec::of_version(claim, id);
            change(spec);
        });
    }

    pub fn restore_any_version(&mut self, node: &str) {
        let Some(version) = self.versions(CLAIMS[0]).choose(&mut self.random).cloned() else { return };
        self.trace(format_args!("  {version:?}"));
        let node = self.random.random_bool(0.2).then(|| node.to_owned());
        self.restore_version(CLAIMS[0], &version.id, |spec| (spec.alone, spec.node) = (false, node));
    }

    /// Rule 4: a claim can get each of its versions, and then again the data that it had before.
    pub fn check_way_back(&mut self) {
        let mut world = self.clone();
        world.trace(format_args!("<<< there and back"));
        world.end_shortages();
        world.pass(150);
        world.settle();
        let outcome = world.go_there_and_back();
        world.trace(format_args!(">>>"));

        match outcome {
            Ok(kind) => self.seen.extend(kind.map(VersionKind::as_str)),
            Err(text) => self.fail(Rule::RestoreCanBeUndone, text),
        }
    }

    /// Returns the kind of the version, unless the claim has no data or no other version.
    fn go_there_and_back(&mut self) -> Result<Option<VersionKind>, String> {
        let facts = self.facts();
        let is_idle = self.store.operations.iter().all(|operation| operation.status.step.has_ended());
        let has_data =
            |it: &LocalVolume| matches!(disks::verdict(&facts, it), DataVerdict::Present | DataVerdict::Doubled(_));
        let Some(volumes) = self.bound().filter(|all| is_idle && all.iter().all(has_data)) else { return Ok(None) };
        let volume = volumes.choose(&mut self.random).unwrap();

        let mut all = self.versions(&volume.claim.name);
        all.retain(|version| version.writes.is_some());
        let before = all.pop_if(|version| version.kind == VersionKind::Current);
        let (Some(before), Some(chosen)) = (before, all.choose(&mut self.random)) else { return Ok(None) };

        let last_write = self.counter;
        for version in [chosen, &before] {
            self.restore_version(&volume.claim.name, &version.id, |_| ());
            for _ in 0..10 {
                self.round(0.1);
            }
            self.settle();

            let found = self
                .data_of(&volume.name)
                .map(|all| all.iter().copied().filter(|write| *write <= last_write).collect());
            if found != version.writes {
                return Err(format!("{} has {found:?} after the restore of {version:?}", volume.claim));
            }
        }
        Ok(Some(chosen.kind))
    }
}

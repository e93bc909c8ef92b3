//! The backups of a namespace. Each has one ID, the objects of the namespace, and the data of its PVCs.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use volume_api::backup_objects::BackupOccasion;
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::volume_operation::DataSource;

use super::application::{Application, claims_by_application};
use super::objects::{CLAIM, ObjectName, ObjectSet, StatePoint, annotation, listed};
use super::promise::PromisedData;

/// A file with the objects of a namespace, in the repository of one of its volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectsFile {
    pub claim: String,
    pub volume: String,
    pub file: String,
}

impl ObjectsFile {
    /// `None` for a backup without objects.
    pub fn of(entry: &BackupEntry) -> Option<Self> {
        let (claim, volume) = (entry.repository.claim.name.to_string(), entry.repository.volume.clone());
        Some(Self { claim, volume, file: entry.description.objects.clone()? })
    }
}

/// The objects of a namespace in a backup, a snapshot or the log.
#[derive(Default)]
pub struct SavedObjects {
    pub point: StatePoint,
    pub objects: ObjectSet,
    /// Its time and its place, for people.
    pub description: String,
    /// An upgrade began while the backup ran, so the data may be of either version.
    pub has_changed_meanwhile: bool,
    /// The resources that could not be saved.
    pub unlisted: Vec<String>,
}

pub struct Backup<'a> {
    /// One for each PVC, and never empty.
    pub entries: Vec<&'a BackupEntry>,
}

/// A row of the list from which the user chooses.
pub struct BackupRow {
    pub id: String,
    /// The writes after this time would be lost.
    pub time: Timestamp,
    pub revisions: String,
    pub images: String,
    pub note: String,
}

fn claim_of(entry: &BackupEntry) -> ObjectName {
    ObjectName::new(&entry.repository.claim.namespace, CLAIM, &entry.repository.claim.name)
}

/// The backups with these entries, the oldest first.
pub fn all(entries: &[BackupEntry]) -> Vec<Backup<'_>> {
    let mut entries = Vec::from_iter(entries.iter().filter(|entry| entry.origin != BackupOrigin::Dropped));
    entries.sort_by_key(|entry| entry.counter());

    let mut all = Vec::<Backup<'_>>::new();
    for entry in entries {
        // The entries of an old backup have IDs of their own, and name the other PVCs of their instant.
        let is_partner = |other: &&BackupEntry| {
            other.time == entry.time && entry.description.with.iter().any(|it| *it == other.repository.claim.name)
        };
        match all.iter_mut().rfind(|backup| backup.has_id(&entry.id) || backup.entries.iter().any(is_partner)) {
            Some(backup) => backup.entries.push(entry),
            None => all.push(Backup { entries: vec![entry] }),
        }
    }
    all
}

impl Backup<'_> {
    pub fn id(&self) -> &str {
        &self.entries[0].id
    }

    pub fn has_id(&self, id: &str) -> bool {
        self.entries.iter().any(|entry| entry.id == id)
    }

    pub fn has(&self, claim: &ObjectName) -> bool {
        self.entries.iter().any(|entry| claim_of(entry) == *claim)
    }

    /// The instant of each PVC, by its name. Within a repository, that names the data.
    pub fn instants(&self) -> BTreeMap<String, Timestamp> {
        self.entries.iter().map(|entry| (entry.repository.claim.name.to_string(), entry.time)).collect()
    }

    /// The first whole second that no part of it is later than.
    pub fn end(&self) -> Timestamp {
        let last = self.entries.iter().map(|entry| entry.time.as_second()).max().unwrap_or_default();
        Timestamp::from_second(last + 1).unwrap_or(Timestamp::MAX)
    }

    /// The files with its objects, those of the application's PVCs first. They differ only if a PVC has outlived its
    /// workload, because such a PVC keeps the objects that last used it.
    pub fn files(&self, present: Option<&Application>) -> Vec<ObjectsFile> {
        let mut entries = self.entries.clone();
        entries.sort_by_key(|entry| present.is_none_or(|present| !present.own.contains(&claim_of(entry))));
        entries.into_iter().filter_map(ObjectsFile::of).collect()
    }

    /// The PVCs of the `saved` application that get backups, and have no part in this one.
    pub fn lacks(&self, saved: &Application, all: &[BackupEntry]) -> Vec<ObjectName> {
        let gets_backups = |claim: &&ObjectName| {
            saved.objects.get(claim).is_some_and(|it| annotation(it, volume_api::volume::BACKUP_CHOICE) != "none")
                && all.iter().any(|entry| claim_of(entry) == **claim)
        };
        saved.own_claims().filter(|claim| !self.has(claim)).filter(gets_backups).cloned().collect()
    }

    /// `saved` are its objects, with the application among them.
    pub fn row(
        &self,
        saved: Option<(&SavedObjects, &Application)>,
        present: Option<&Application>,
        all: &[BackupEntry],
    ) -> BackupRow {
        let is_own = |entry: &&&BackupEntry| saved.is_some_and(|(_, it)| it.own.contains(&claim_of(entry)));
        let own = self.entries.iter().filter(is_own).min_by_key(|entry| entry.time).unwrap_or(&self.entries[0]);
        let lacking = saved.map(|(_, application)| self.lacks(application, all)).unwrap_or_default();
        // Without Helm's revision, only the objects tell a backup before a change from one after it.
        let plain = saved.map(|(_, application)| application).filter(|it| it.revisions().is_empty());
        let changed = listed(plain.zip(present).into_iter().flat_map(|(then, now)| then.changed_in(now)));
        let notes = [
            self.entries.iter().any(|entry| entry.is_damaged).then(|| "damaged".to_owned()),
            (!lacking.is_empty()).then(|| format!("lacks {}", listed(&lacking))),
            saved.map_or(Some("has no objects"), |(objects, it)| defect(objects, it)).map(str::to_owned),
            own.description.is_last.then(|| "after the deletion".to_owned()),
            own.description.occasion.map(BackupOccasion::describe).map(str::to_owned),
            (!changed.is_empty()).then(|| format!("sets back {changed}")),
        ];
        BackupRow {
            id: self.id().to_owned(),
            time: own.time,
            revisions: saved.map(|(_, application)| application.revisions()).unwrap_or_default(),
            images: saved.map(|(_, application)| application.images().join(",")).unwrap_or_default(),
            note: Vec::from_iter(notes.into_iter().flatten()).join(", "),
        }
    }
}

/// The reason why an application may not work as it was saved.
pub fn defect(saved: &SavedObjects, application: &Application) -> Option<&'static str> {
    if application.has_failed_upgrade() {
        return Some("failed upgrade");
    }
    (application.is_being_upgraded() || saved.has_changed_meanwhile).then_some("during an upgrade")
}

/// An application of which a PVC gets a backup.
pub struct ReturningData<'a> {
    pub application: ObjectName,
    /// The newest of the backups that its PVCs get.
    pub backup: &'a BackupEntry,
    /// Another of its PVCs has newer data, which may not work with the objects of the backup.
    pub has_newer_data: bool,
}

/// The applications among `objects` whose PVCs get backups. Each has to run with the objects of its newest data.
pub fn returning_data<'a>(
    objects: &ObjectSet,
    namespace: &str,
    promised: &[PromisedData],
    entries: &'a [BackupEntry],
) -> Vec<ReturningData<'a>> {
    let sources = BTreeMap::from_iter(promised.iter().map(|data| (data.claim.as_str(), &data.source)));
    let mut all = Vec::new();
    for (application, claims) in claims_by_application(objects, namespace) {
        let mut backups = Vec::new();
        let mut has_newer_data = false;
        for claim in claims {
            match sources.get(&*format!("{namespace}/{}", claim.name)) {
                Some(DataSource::Backup { repository, time }) => {
                    backups
                        .extend(entries.iter().find(|it| it.time == *time && it.repository.to_string() == *repository));
                }
                Some(DataSource::Empty) => {}
                _ => has_newer_data = true,
            }
        }
        let newest = backups.into_iter().max_by_key(|entry| entry.counter());
        all.extend(newest.map(|backup| ReturningData { application, backup, has_newer_data }));
    }
    all
}

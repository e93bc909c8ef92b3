//! Finds the applications that will run on data from an earlier version of themselves.
//!
//! After a loss, the objects are seconds old and the data may be hours old. If an upgrade has migrated the database or
//! changed its password in between, the application fails, although every step of the recovery has worked.

use std::fmt;

use apimachinery::meta::ObjectExt as _;
use export::controller_of;
use jiff::Timestamp;
use volume_api::backup_objects::BackupOccasion;
use volume_api::catalogue::BackupEntry;
use volume_api::volume_operation::DataSource;

use super::application::Application;
use super::backups::ClaimBackups;
use super::objects::{CLAIM, ObjectName, ObjectSet, command_for, created, has_same_pods, listed};
use super::promise::PromisedData;

/// Applications whose objects are newer than the data that one PVC gets.
pub struct Mismatch {
    pub applications: Vec<ObjectName>,
    data: PromisedData,
    /// The command that takes the objects and the data of one backup.
    pub command: String,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the objects of {} are newer than the data in {} ({}), which may lack a migration or have an older password. \
             `{}` takes the objects that fit",
            listed(&self.applications),
            self.data.claim,
            self.data.origin(),
            self.command
        )
    }
}

/// The backup that a PVC gets. A directory that a restore has set aside has the data of the backup before that restore.
pub fn backup_of<'a>(data: &PromisedData, entries: &'a [BackupEntry]) -> Option<&'a BackupEntry> {
    match &data.source {
        DataSource::Backup { repository, time } => {
            entries.iter().find(|entry| entry.time == *time && entry.repository.to_string() == *repository)
        }
        DataSource::SetAside { .. } => last_backup_before(data, entries)
            .filter(|it| it.description.occasion == Some(BackupOccasion::BeforeRestore)),
        _ => None,
    }
}

fn last_backup_before<'a>(data: &PromisedData, entries: &'a [BackupEntry]) -> Option<&'a BackupEntry> {
    let (claim, time) = (data.key()?, data.source.time()?);
    let earlier = entries.iter().filter(|it| it.repository.claim == claim && it.time.as_second() <= time.as_second());
    earlier.max_by_key(|entry| entry.counter())
}

/// `objects` are those that the cluster has after the recovery.
pub fn find(objects: &ObjectSet, promised: &[PromisedData], backups: &ClaimBackups) -> Vec<Mismatch> {
    let mut found = Vec::<Mismatch>::new();
    for mismatch in promised.iter().filter_map(|data| of_claim(objects, data, backups)) {
        if found.iter().all(|other| other.applications != mismatch.applications) {
            found.push(mismatch);
        }
    }
    found
}

fn of_claim(objects: &ObjectSet, data: &PromisedData, backups: &ClaimBackups) -> Option<Mismatch> {
    let key = data.key()?;
    let backup = backup_of(data, &backups.entries);
    // No pod can have written after the last backup of a deleted PVC.
    let time = data.source.time().filter(|_| !data.has_all_writes)?;
    let saved = backup.and_then(|entry| backups.objects_of(entry)).map(|saved| &saved.objects);

    let claim = ObjectName::new(&key.namespace, CLAIM, &key.name);
    let all = Application::all_in(objects, &key.namespace);
    let (users, others): (Vec<_>, Vec<_>) = all.iter().partition(|application| application.objects.has(&claim));
    let clients = others.into_iter().filter(|other| users.iter().any(|user| other.mentions_service_of(user)));

    let mut applications = Vec::new();
    let mut names = Vec::from_iter(users.iter().map(|user| user.name.clone()));
    for application in users.iter().copied().chain(clients) {
        let then = saved.and_then(|saved| Application::find(saved, &application.name));
        let secrets = then.as_ref().map(|then| changed_secrets(application, then)).unwrap_or_default();
        let is_upgraded = match &then {
            Some(then) => !application.has_version_of(then),
            None => {
                saved.is_none()
                    && last_upgrade(application, objects).is_some_and(|at| at.as_second() > time.as_second())
            }
        };
        if is_upgraded || !secrets.is_empty() {
            applications.push(application.name.clone());
            let shared = secrets.into_iter().filter(|secret| !application.own.contains(secret));
            for name in shared.chain([application.name.clone()]) {
                names.extend((!names.contains(&name)).then_some(name));
            }
        }
    }

    let fitting = backup.or_else(|| last_backup_before(data, &backups.entries));
    let version = fitting.map(|entry| format!(" --version {}", entry.id)).unwrap_or_default();
    let command = command_for(&names) + &version;
    (!applications.is_empty()).then(|| Mismatch { applications, data: data.clone(), command })
}

/// The Secrets whose values differ. Certificates, tokens and Helm's records have types of their own, and open no data.
fn changed_secrets(now: &Application, then: &Application) -> Vec<ObjectName> {
    let mut changed = Vec::new();
    for (name, saved) in now.objects.all().filter(|(name, _)| name.kind == "secret") {
        let has_passwords = ["", "Opaque", "kubernetes.io/basic-auth"].contains(&saved.object.str_at("type"));
        if has_passwords && then.objects.get(name).is_some_and(|old| old["data"] != saved.object["data"]) {
            changed.push(name.clone());
        }
    }
    changed
}

/// When the application got its present version. This has to do for a standby copy, which has no objects.
fn last_upgrade(application: &Application, objects: &ObjectSet) -> Option<Timestamp> {
    let mut times = Vec::from_iter(application.records().filter_map(|(_, record)| created(record)));
    for (_, workload) in application.workloads() {
        for (name, revision) in objects.within(workload.namespace()) {
            let is_present = match name.kind.as_str() {
                "replicaset" => has_same_pods(revision, workload),
                _ => name.name == workload.str_at("status/updateRevision"),
            };
            let is_its = controller_of(revision).is_some_and(|owner| owner["uid"] == workload.uid());
            times.extend(created(revision).filter(|_| is_its && is_present));
        }
    }
    times.into_iter().max()
}

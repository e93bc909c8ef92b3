//! Finds the sources for what the user has asked for, and lists the backups from which the user can pick.

use apimachinery::meta::ObjectExt as _;
use futures::future::LocalBoxFuture;
use serde_json::Value;
use volume_api::files::FileError;

use super::planner::UndoPlanner;
use super::{UndoRequest, Wanted};
use crate::context::{RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::facts::states::SavedState;
use crate::plan::application::{Application, anchor};
use crate::plan::backups::{self, Backup, BackupRow, ObjectsFile, ReturningData, SavedObjects};
use crate::plan::choice::{Choice, ChosenPart, ObjectSource};
use crate::plan::data::DataTarget;
use crate::plan::hold::volumes_in;
use crate::plan::objects::{NAMESPACE, ObjectName, ObjectSet, command_for, listed, operator_of};
use crate::plan::promise::PromisedData;

/// The list has only the newest backups, because each row needs a download.
const ROWS_MAX: usize = 40;

/// The backups to which an application can go back.
pub struct BackupList {
    /// The oldest comes first.
    pub rows: Vec<BackupRow>,
    /// The commands that set only the objects back.
    pub helm_rollbacks: Vec<String>,
}

impl BackupList {
    pub fn of<'a>(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        request: &'a UndoRequest,
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let planner = UndoPlanner::new(context, running, request).await?;
            let present = Application::find_existing(&planner.live, &request.names);
            let entries = &planner.backups.entries;
            let mut rows = Vec::new();
            for backup in planner.backups_of(present.as_ref()).iter().rev().take(ROWS_MAX) {
                match planner.find_in(backup, present.as_ref()).await? {
                    Some(found) => {
                        rows.push(backup.row(Some((&found.saved, &found.application)), present.as_ref(), entries))
                    }
                    None if backup.files(None).is_empty() => rows.push(backup.row(None, None, entries)),
                    None => {}
                }
            }
            rows.reverse();
            // Backups can overlap, so the order of their starts is not always that of their data.
            rows.sort_by_key(|row| row.time);
            Ok(Self { rows, helm_rollbacks: present.iter().flat_map(Application::helm_rollbacks).collect() })
        })
    }
}

/// Some applications, and the objects of a backup that has them.
struct FoundInBackup {
    file: ObjectsFile,
    saved: SavedObjects,
    application: Application,
}

impl UndoPlanner<'_> {
    pub(super) async fn choose(&mut self) -> Result<Choice, RecoveryError> {
        let request = self.request;
        let names = &request.names[..];
        self.refuse_operated()?;
        match &request.wanted {
            Wanted::Version(id) if request.is_only_data() => self.of_claims(DataTarget::Version(id.clone())).await,
            Wanted::Version(id) => self.of_backup(id).await,
            Wanted::Moment(time, None) => self.of_claims(DataTarget::Before(*time)).await,
            Wanted::Moment(time, Some(state)) => {
                Ok(Choice::picked(names, self.keep_state(state)?, DataTarget::Before(*time)))
            }
            Wanted::Snapshot(_, state) => Ok(Choice::of_missing(vec![ChosenPart::new(names, self.keep_state(state)?)])),
            Wanted::Missing | Wanted::Latest if names[0].kind == NAMESPACE => self.of_namespace().await,
            Wanted::Missing | Wanted::Latest if request.is_only_data() => self.of_claims(DataTarget::Newest).await,
            Wanted::Missing | Wanted::Latest => match self.newest_backup_for_copy().await? {
                Some(choice) => Ok(choice),
                None => self.of_missing_applications().await,
            },
        }
    }

    /// Refuses a workload that an operator makes, because the operator would set it forward again.
    fn refuse_operated(&self) -> Result<(), RecoveryError> {
        let names = &self.request.names;
        for name in names.iter().filter(|name| name.is_workload() && self.request.into.is_none()) {
            let owner = self.live.get(name).and_then(operator_of).filter(|it| self.live.has(it) && !names.contains(it));
            if let Some(owner) = owner {
                let command = owner.command();
                return Err(RecoveryError::Operated { name: name.to_string(), owner: owner.to_string(), command });
            }
        }
        Ok(())
    }

    fn keep_state(&mut self, state: &SavedState) -> Result<ObjectSource, RecoveryError> {
        let saved = self.read_state(state)?;
        Ok(self.keep(ObjectSource::State(saved.point), saved))
    }

    /// Only a deleted PVC needs an earlier state, for its object. If none has it, its backups describe it.
    async fn of_claims(&mut self, data: DataTarget) -> Result<Choice, RecoveryError> {
        let mut parts = vec![ChosenPart::new(&self.request.names, ObjectSource::Present)];
        let missing = self.missing_names();
        if !missing.is_empty() && self.request.placement.new_claim.is_none() {
            let found = self.last_with(&missing).await?;
            let is_claim_of =
                |name: &ObjectName| self.backups.entries.iter().any(|it| it.repository.claim.name == name.name);
            let has_volume = |name: &ObjectName| self.live.within("").any(|(_, it)| is_volume_of(it, name));
            if found.is_empty()
                && !missing.iter().all(|name| is_claim_of(name) || has_volume(name))
                && data == DataTarget::Newest
            {
                return Err(self.unknown(&missing));
            }
            parts.extend(found);
        }
        Ok(Choice { data, ..Choice::of_missing(parts) })
    }

    fn missing_names(&self) -> Vec<ObjectName> {
        self.request.names.iter().filter(|name| anchor(&self.live, name).is_none()).cloned().collect()
    }

    fn unknown(&self, names: &[ObjectName]) -> RecoveryError {
        RecoveryError::UnknownApplication { namespace: self.request.namespace().to_owned(), name: listed(names) }
    }

    /// The deleted applications return as they last were. The others get the objects that they have lost.
    async fn of_missing_applications(&mut self) -> Result<Choice, RecoveryError> {
        let mut parts = Vec::new();
        if let Some(present) = Application::find_existing(&self.live, &self.request.names) {
            let names = Vec::from_iter(present.names().cloned());
            parts.push(ChosenPart::new(&names, ObjectSource::Present));
            parts.extend(self.last_of_same_version(&present).await?.map(|source| ChosenPart::new(&names, source)));
        }
        // Each may have been deleted at another time.
        for name in self.missing_names() {
            let found = self.last_with(std::slice::from_ref(&name)).await?;
            if found.is_empty() {
                return Err(self.unknown(&[name]));
            }
            parts.extend(found);
        }
        Ok(Choice::of_missing(parts))
    }

    /// The newest snapshot or backup, if it has the application as it runs now. An upgrade may remove objects on purpose.
    async fn last_of_same_version(&mut self, present: &Application) -> Result<Option<ObjectSource>, RecoveryError> {
        let names = Vec::from_iter(present.names().cloned());
        let Some(namespace) = self.live.get(&ObjectName::new("", NAMESPACE, present.namespace())) else {
            return Ok(None);
        };
        let snapshot =
            self.states().last_snapshot(namespace).await?.map(|state| self.read_state(&state)).transpose()?;
        let is_same = |saved: &SavedObjects| {
            let then = Application::find_all(&saved.objects, &names);
            then.is_some_and(|then| then.has_version_of(present) && then.revisions() == present.revisions())
        };
        let newest = self.newer_of(snapshot, &|_| true, 1).await?;
        Ok(newest.filter(|(_, saved)| is_same(saved)).map(|(source, saved)| self.keep(source, saved)))
    }

    /// The last states with these deleted applications. It is empty if no snapshot, log or backup has them.
    async fn last_with(&mut self, names: &[ObjectName]) -> Result<Vec<ChosenPart>, RecoveryError> {
        let mut states = self.states().last_with(names).await?.into_iter();
        let last = states.next().map(|state| self.read_state(&state)).transpose()?;
        let has_them = |objects: &ObjectSet| names.iter().all(|name| anchor(objects, name).is_some());
        let Some((source, saved)) = self.newer_of(last, &has_them, usize::MAX).await? else { return Ok(Vec::new()) };

        let step_before = states.next().filter(|_| matches!(source, ObjectSource::State(_)));
        let mut sources = vec![self.keep(source, saved)];
        sources.extend(step_before.map(|state| self.keep_state(&state)).transpose()?);
        Ok(sources.into_iter().map(|source| ChosenPart::new(names, source)).collect())
    }

    async fn of_namespace(&mut self) -> Result<Choice, RecoveryError> {
        let name = &self.request.names[0];
        let present = self.live.get(name).cloned();
        if present.as_ref().is_some_and(Value::is_deleting) {
            return Err(RecoveryError::Deleting(format!("namespace {}", name.name)));
        }

        let own = match &present {
            Some(present) => self.states().last_snapshot(present).await?,
            None => None,
        };
        let source = match own {
            Some(snapshot) => Some(self.keep_state(&snapshot)?),
            None => self.before_deletion(name, present.as_ref()).await?,
        };
        let parts = match (source, present) {
            (Some(source), _) => vec![source, ObjectSource::Present],
            (None, Some(_)) => vec![ObjectSource::Present],
            (None, None) => {
                let directory = self.context.snapshots.clone();
                return Err(RecoveryError::UnknownNamespace { name: name.name.clone(), directory });
            }
        };
        Ok(Choice::of_missing(parts.into_iter().map(|source| ChosenPart::new(&self.request.names, source)).collect()))
    }

    /// The last state of a deleted namespace. `present` has taken its place.
    async fn before_deletion(
        &mut self,
        name: &ObjectName,
        present: Option<&Value>,
    ) -> Result<Option<ObjectSource>, RecoveryError> {
        let last = self.states().before_deletion(present).await?.map(|state| self.read_state(&state)).transpose()?;
        let is_earlier =
            |objects: &ObjectSet| anchor(objects, name).is_some_and(|it| Some(it.uid()) != present.map(Value::uid));
        let newest = self.newer_of(last, &is_earlier, usize::MAX).await?;
        Ok(newest.map(|(source, saved)| self.keep(source, saved)))
    }

    /// The `state`, or newer objects that were saved with a PVC and are wanted. It tries at most `count` files. Those are
    /// saved more often than snapshots, and stay long after the snapshots have expired.
    async fn newer_of(
        &self,
        state: Option<SavedObjects>,
        is_wanted: &dyn Fn(&ObjectSet) -> bool,
        count: usize,
    ) -> Result<Option<(ObjectSource, SavedObjects)>, RecoveryError> {
        // After an upgrade, the objects are saved at once, and the data may follow much later.
        let of_volumes = volumes_in(&self.live, self.request.namespace()).into_iter().filter_map(|volume| {
            Some(ObjectsFile {
                file: volume.record.objects?,
                claim: volume.claim.name.to_string(),
                volume: volume.name,
            })
        });
        let since = state.as_ref().map(|state| state.point.time);
        let all = backups::all(&self.backups.entries);
        let of_backups =
            all.iter().rev().filter(|backup| Some(backup.end()) > since).flat_map(|backup| backup.files(None));

        let mut newest = state.map(|saved| (ObjectSource::State(saved.point), saved));
        for files in [Vec::from_iter(of_volumes), of_backups.collect()] {
            for file in files.into_iter().take(count) {
                let Some(saved) = self.read_file(&file).await?.filter(|saved| is_wanted(&saved.objects)) else {
                    continue;
                };
                if newest.as_ref().is_none_or(|(_, other)| other.point.revision < saved.point.revision) {
                    newest = Some((ObjectSource::Backup(file), saved));
                }
                break;
            }
        }
        Ok(newest)
    }

    /// A damaged file leaves its backup without objects, and hides no other.
    async fn read_file(&self, file: &ObjectsFile) -> Result<Option<SavedObjects>, RecoveryError> {
        match self.backups.objects(file).await {
            Err(error @ RecoveryError::Backups(FileError::Unavailable(_))) => Err(error),
            Err(error) => {
                self.context
                    .observer
                    .warn(&format!("the objects of a backup of {} cannot be read: {error}", file.claim));
                Ok(None)
            }
            Ok(saved) => Ok(Some(saved)),
        }
    }

    /// The backups with data of the application, or all if it has no such data. The oldest comes first.
    fn backups_of(&self, present: Option<&Application>) -> Vec<Backup<'_>> {
        let has_its_data =
            |backup: &Backup<'_>| present.is_some_and(|it| it.own_claims().any(|claim| backup.has(claim)));
        let mut all = backups::all(&self.backups.entries);
        if all.iter().any(has_its_data) {
            all.retain(has_its_data);
        }
        all
    }

    async fn find_in(
        &self,
        backup: &Backup<'_>,
        present: Option<&Application>,
    ) -> Result<Option<FoundInBackup>, RecoveryError> {
        for file in backup.files(present) {
            if let Some(saved) = self.read_file(&file).await?
                && let Some(application) = Application::find_all(&saved.objects, &self.request.names)
            {
                return Ok(Some(FoundInBackup { file, saved, application }));
            }
        }
        Ok(None)
    }

    async fn of_backup(&mut self, id: &str) -> Result<Choice, RecoveryError> {
        let names = &self.request.names;
        let all = backups::all(&self.backups.entries);
        let Some(backup) = all.iter().find(|backup| backup.has_id(id)) else {
            return Err(RecoveryError::UnknownVersion {
                namespace: self.request.namespace().to_owned(),
                id: id.to_owned(),
            });
        };
        let lacks = |lacking: String| RecoveryError::PartialBackup {
            id: id.to_owned(),
            lacking,
            command: command_for(names),
            end: backup.end(),
        };

        let present = Application::find_existing(&self.live, names);
        let found = self.find_in(backup, present.as_ref()).await?;
        let found = found.ok_or_else(|| lacks(format!("the objects of {}", listed(names))))?;
        let lacking = backup.lacks(&found.application, &self.backups.entries);
        if !lacking.is_empty() {
            return Err(lacks(format!("the data of {}", listed(&lacking))));
        }
        let data = DataTarget::Backup(backup.instants());
        Ok(Choice::picked(names, self.keep(ObjectSource::Backup(found.file), found.saved), data))
    }

    /// A copy of a running application is made from its newest whole backup.
    async fn newest_backup_for_copy(&mut self) -> Result<Option<Choice>, RecoveryError> {
        let names = &self.request.names;
        let wants_it = self.request.into.is_some() && matches!(self.request.wanted, Wanted::Missing);
        let Some(present) = Application::find_all(&self.live, names).filter(|_| wants_it) else { return Ok(None) };
        let is_whole = |backup: &Backup<'_>| {
            present.own_claims().any(|claim| backup.has(claim))
                && backup.lacks(&present, &self.backups.entries).is_empty()
        };
        let Some(backup) = self.backups_of(Some(&present)).into_iter().rfind(is_whole) else { return Ok(None) };
        let data = DataTarget::Backup(backup.instants());
        let found = self.find_in(&backup, Some(&present)).await?;
        Ok(found.map(|found| Choice::picked(names, self.keep(ObjectSource::Backup(found.file), found.saved), data)))
    }

    /// The applications among `objects` that must go back with the data that their PVCs get.
    pub(super) async fn objects_of_data(
        &mut self,
        objects: &ObjectSet,
        promised: &[PromisedData],
    ) -> Result<Vec<ChosenPart>, RecoveryError> {
        let entries = self.backups.entries.clone();
        let mut all = backups::returning_data(objects, self.request.namespace(), promised, &entries);
        for ReturningData { application, backup, .. } in all.extract_if(.., |it| it.has_newer_data) {
            self.notes.extend((!backup.description.is_last).then(|| {
                format!(
                    "{application} keeps its objects, because another of its PVCs has newer data than the backup. `{} --version {}` takes all back",
                    application.command(),
                    backup.id
                )
            }));
        }

        all.sort_by_key(|returning| &returning.backup.id);
        let mut parts = Vec::new();
        for same in all.chunk_by(|one, other| one.backup.id == other.backup.id) {
            let Some(file) = ObjectsFile::of(same[0].backup) else { continue };
            let Some(saved) = self.read_file(&file).await? else { continue };
            let mut names = Vec::from_iter(same.iter().map(|returning| returning.application.clone()));
            names.retain(|name| anchor(&saved.objects, name).is_some());
            // The backup after a deletion has all writes, so it fits any later form of the same installation.
            let is_last = same.iter().all(|returning| returning.backup.description.is_last);
            let found = Application::find_all(&saved.objects, &names);
            if found.is_some_and(|found| !is_last || !found.is_installation_of(objects)) {
                parts.push(ChosenPart::new(&names, self.keep(ObjectSource::Backup(file), saved)));
            }
        }
        Ok(parts)
    }
}

fn is_volume_of(volume: &Value, claim: &ObjectName) -> bool {
    (volume.str_at("spec/claimRef/namespace"), volume.str_at("spec/claimRef/name")) == (&claim.namespace, &claim.name)
}

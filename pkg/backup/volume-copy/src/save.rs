//! Saves volumes into their repositories: as they run, or [`frozen`] at one instant.

pub(crate) mod frozen;

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use rustic_core::repofile::SnapshotFile;
use volume_api::files::{FileAction, FileKind};
use volume_api::job::{
    BackupPolicy, ClaimName, CopyMethod, JobOutcome, KubeletCall, PRUNE_FAILED, SavePurpose, SaveTask, VolumeToSave,
};
use volume_api::room::RoomNeed;
use volume_api::timelines::BackupLabel;

use crate::archive::{ArchiveRun, ContentSource};
use crate::backend::RepositoryFiles;
use crate::error::{Error, Result, name_some};
use crate::manifest::{Manifest, ManifestWriter};
use crate::mend::{MendReport, mend};
use crate::meter::Meter;
use crate::repository::{ALLOCATED, VolumeRepository};
use crate::share::CheckedShare;
use crate::staging::Stage;
use crate::timeline;
use crate::upkeep::checked_tag;
use crate::walk::SourceTree;

/// Above the coarsest times of Linux' file systems.
pub(crate) const HOT_FOR: Duration = Duration::from_secs(2);

/// What a job can reach outside of its process.
pub(crate) struct JobContext<'a> {
    pub files: Arc<dyn RepositoryFiles>,
    pub kubelet: &'a dyn Fn(KubeletCall) -> Result<Vec<PathBuf>>,
    pub meter: Meter,
    /// [`HOT_FOR`], except in tests.
    pub hot_for: Duration,
    /// The node's own directory for stages.
    pub scratch: PathBuf,
    /// Turns a time of this node into one of the server, whose clock dates all copies.
    pub clock_offset: SignedDuration,
}

struct VolumeSave<'a> {
    volume: &'a VolumeToSave,
    tree: Arc<SourceTree>,
    repository: VolumeRepository,
    /// An earlier copy, whose unchanged files are not read again.
    parent: Option<SnapshotFile>,
    /// Empty for a standby copy, whose repository is checked by its own node.
    check: MendReport,
    /// The size of the volume on its disk, at the last listing.
    room: Cell<RoomNeed>,
    /// The repository's node will also unpack the copy.
    is_for_node: bool,
    stage: &'a Stage,
    context: &'a JobContext<'a>,
}

/// A snapshot that is not committed, and the list from which it was made.
struct StoredList {
    manifest: Manifest,
    snapshot: SnapshotFile,
}

/// One snapshot for each volume.
struct SavedInstant {
    time: Timestamp,
    pause: Duration,
    snapshots: Vec<SnapshotFile>,
}

pub(crate) fn save(task: &SaveTask, context: &JobContext<'_>) -> Result<JobOutcome> {
    let first = &task.volumes.first().ok_or(Error::InvalidJob("it has no volume"))?.location;
    let trees = task.volumes.iter().map(|volume| open_tree(volume, &task.purpose)).collect::<Result<Vec<_>>>()?;
    let purpose = match task.purpose {
        SavePurpose::Backup { .. } => "backup",
        SavePurpose::Standby => "standby",
        SavePurpose::Move { .. } => "move",
    };
    let stage = Stage::new(first, purpose, &context.scratch)?;

    let begun = Timestamp::now();
    let policy = match &task.purpose {
        SavePurpose::Backup { policy, .. } => Some(&**policy),
        SavePurpose::Standby | SavePurpose::Move { .. } => None,
    };
    let mut volumes = Vec::new();
    for (volume, tree) in task.volumes.iter().zip(trees) {
        let files = context.files.clone();
        let repository = VolumeRepository::open_or_create(files, &volume.repository, &volume.password, &context.meter)?;
        let backups = policy.map(|policy| timeline::points_of_backups(&repository, policy)).transpose()?;
        timeline::require_newest(volume, &task.purpose, &backups.unwrap_or_default())?;

        let mut check = MendReport::default();
        if let Some(policy) = policy {
            check = repository.check(policy.reads_all, &context.meter)?;
            repository.ensure_key_file(&volume.password)?;
        } else if task.purpose == (SavePurpose::Move { set_aside: None }) {
            // A move builds on the standby copy, whose files it hashes anyway. So it needs only intact trees.
            check = mend(repository.raw(), CheckedShare::NOTHING, &context.meter)?;
        }
        let parent = repository.parent(policy.map(|policy| policy.timelines.own.id.as_str()))?;
        volumes.push(VolumeSave {
            volume,
            tree: Arc::new(tree),
            repository,
            parent,
            check,
            room: Cell::default(),
            is_for_node: policy.is_none(),
            stage: &stage,
            context,
        });
    }

    let instant = match task.method {
        CopyMethod::Frozen => frozen::save(task, &volumes, &stage, context),
        CopyMethod::Live => with_hooks(task, context, || save_live(&volumes)),
    };
    let on_server = |time: Timestamp| time.checked_add(context.clock_offset).unwrap_or(time);
    let instant = instant.map(|instant| SavedInstant { time: on_server(instant.time), ..instant });
    let committed = instant.and_then(|instant| commit(task, &volumes, instant, begun));
    let mut outcome = committed.inspect_err(|error| tidy_after_failure(&volumes, error))?;
    // The checks may take long. Dropping the stage tries again.
    let _ = stage.clear();

    if let SavePurpose::Move { set_aside: Some(id) } = &task.purpose {
        outcome.timeline = timeline::handed_on(first, id);
    }
    let Some(policy) = policy else { return Ok(outcome) };
    for volume in volumes {
        let ClaimName { namespace, name } = &volume.volume.claim;
        let warnings = volume.finish_backup(policy, outcome.time)?;
        outcome.warnings.extend(warnings.iter().map(|warning| format!("{warning} (PVC {namespace}/{name})")));
    }
    Ok(outcome)
}

/// The job reports its first failure, and none of these.
fn tidy_after_failure(volumes: &[VolumeSave<'_>], error: &Error) {
    for volume in volumes {
        if volume.check.warning().is_some() {
            // A restore must still learn which of the older backups have lost data. The new data may have healed some.
            let _ = volume.repository.mark_damage();
        } else if matches!(error, Error::Files(_)) && error.is_lack_of_room() {
            // After any other failure, the next attempt goes on with this data.
            let _ = volume.repository.discard_uncommitted();
        }
    }
}

fn open_tree(volume: &VolumeToSave, purpose: &SavePurpose) -> Result<SourceTree> {
    let location = &volume.location;
    let SavePurpose::Move { set_aside: Some(id) } = purpose else {
        let tree = if location.is_hand_written() {
            crate::hand_written::open(location)?
        } else {
            SourceTree::open(&location.root, &location.directory)?
        };
        let is_another = volume.born.zip(tree.born()).is_some_and(|(expected, found)| expected != found);
        return if is_another { Err(Error::AnotherDirectory(tree.path, volume.claim.clone())) } else { Ok(tree) };
    };
    let aside = location.set_aside(id);
    SourceTree::open(&location.root, aside.strip_prefix(&location.root).unwrap_or(&aside))
}

fn claims(task: &SaveTask) -> Vec<ClaimName> {
    task.volumes.iter().map(|volume| volume.claim.clone()).collect()
}

/// The kubelet also runs the second hooks when a job fails in between.
fn with_hooks<T>(task: &SaveTask, context: &JobContext<'_>, work: impl FnOnce() -> Result<T>) -> Result<T> {
    if !matches!(task.purpose, SavePurpose::Backup { .. }) {
        return work();
    }
    (context.kubelet)(KubeletCall::RunPreHooks(claims(task)))?;
    let value = work()?;
    (context.kubelet)(KubeletCall::RunPostHooks)?;
    Ok(value)
}

fn save_live(volumes: &[VolumeSave<'_>]) -> Result<SavedInstant> {
    let time = Timestamp::now();
    let store = |volume: &VolumeSave<'_>| Ok(volume.store_running(ContentSource::Volume, None)?.snapshot);
    Ok(SavedInstant { time, pause: Duration::ZERO, snapshots: volumes.iter().map(store).collect::<Result<_>>()? })
}

fn commit(task: &SaveTask, volumes: &[VolumeSave<'_>], instant: SavedInstant, begun: Timestamp) -> Result<JobOutcome> {
    let SavedInstant { time, pause, snapshots } = instant;
    let mut outcome = JobOutcome { time, pause_millis: pause.as_millis() as u64, ..JobOutcome::default() };
    for (volume, mut snapshot) in volumes.iter().zip(snapshots) {
        snapshot.time = time.to_zoned(TimeZone::UTC);
        // It may be the base.
        snapshot.parent = None;
        snapshot.parents.clear();
        snapshot.tags.add(task.method.as_str().to_owned());
        snapshot.tags.add(format!("{ALLOCATED}{}", volume.room.get().bytes));
        if volume.check.unread.is_none() {
            snapshot.tags.add(checked_tag(begun));
        }
        for tag in BackupLabel::read(&volume.volume.description).iter().flat_map(BackupLabel::tags) {
            snapshot.tags.add(tag);
        }
        // A disk that takes no more writes must still give its copy. Without a point, that copy proves nothing.
        let is_move = matches!(task.purpose, SavePurpose::Move { .. });
        let point = if is_move { None } else { timeline::advance(&volume.volume.location, time).unwrap_or_default() };
        let description = &volume.volume.description;
        snapshot.description = point.as_ref().and_then(|point| point.attach(description)).or(Some(description.clone()));
        outcome.points.push(point);
        outcome.bytes.push(snapshot.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed));
        outcome.born.push(volume.tree.born());
        outcome.files.push(volume.repository.commit(snapshot)?);
    }
    Ok(outcome)
}

impl VolumeSave<'_> {
    /// Proves that the backup of `time` has all its chunks, and only then deletes old ones. Returns warnings.
    fn finish_backup(self, policy: &BackupPolicy, time: Timestamp) -> Result<Vec<String>> {
        self.context.meter.begin("checking the backups", 0);
        let mut warnings = Vec::from_iter(self.check.warning());
        let damaged = self.repository.mark_damage()?;
        if damaged.contains(&time) {
            return Err(Error::DamageFound);
        }
        if let Some(cause) = self.check.unread {
            return Err(Error::Unchecked(cause.into()));
        }
        if !damaged.is_empty() {
            warnings
                .push(format!("the backups of {} have lost data that the volume no longer has", name_some(&damaged)));
        }

        self.context.meter.begin("deleting old backups", 0);
        if policy.timelines.is_dropped() {
            return Ok(warnings);
        }
        match self.repository.lock_exclusively().and_then(|()| self.repository.expire(policy, time)) {
            Ok(()) => {}
            Err(Error::DamageFound) => return Err(Error::DamageFound),
            Err(error) => warnings.push(format!("{PRUNE_FAILED}: {error}")),
        }
        Ok(warnings)
    }

    fn store(
        &self,
        manifest: Manifest,
        contents: ContentSource,
        time: Timestamp,
        parents: &[&SnapshotFile],
    ) -> Result<SnapshotFile> {
        let meter = self.context.meter.clone();
        let is_staged = matches!(contents, ContentSource::Stage(_));
        meter.begin(if is_staged { "storing the files in use" } else { "storing files" }, manifest.bytes);
        let run = ArchiveRun { tree: self.tree.clone(), manifest, contents, time, meter };
        run.store(&self.repository, &self.volume.location.volume, parents)
    }

    /// Lists and stores the volume while its pods may run.
    fn store_running(&self, contents: ContentSource, parent: Option<&SnapshotFile>) -> Result<StoredList> {
        self.context.meter.begin("listing files", 0);
        let parent = parent.or(self.parent.as_ref());
        let time = Timestamp::now();
        self.tree.sync()?;
        let margin = self.context.hot_for.as_nanos().cast_signed();
        let mut list = ManifestWriter::new(&self.stage.path)?;
        let mut room = RoomNeed::default();
        self.tree.walk(&mut |visit| {
            room.bytes += visit.room.bytes;
            room.inodes += visit.room.inodes;
            let changed = visit.stamp.changed;
            // A time far ahead is from a clock that was wrong.
            let is_hot =
                changed >= time.as_nanosecond() - margin && changed <= Timestamp::now().as_nanosecond() + margin;
            list.push(&self.tree.entry(visit, is_hot)?)
        })?;
        let manifest = list.finish()?;
        self.room.set(room);

        if self.is_for_node && parent.is_none() {
            self.check_other_node()?;
        }
        Ok(StoredList { snapshot: self.store(manifest.clone(), contents, time, parent.as_slice())?, manifest })
    }

    /// The plain files must fit there. Nobody knows yet how well they compress in the repository.
    fn check_other_node(&self) -> Result<()> {
        let reply = self.repository.raw().request(FileKind::Snapshot, "", FileAction::List)?.unwrap_or_default();
        match reply.disk {
            // With an earlier copy, the files may be there already.
            Some(disk) if reply.files.is_empty() => Ok(disk.check(self.room.get())?),
            _ => Ok(()),
        }
    }
}

//! Saves volumes as of one instant, with a short pause and little extra room.
//!
//! 1. While the pods run, the cold files go straight into the repository. That gives a base snapshot, which is never
//!    committed.
//! 2. Each file that is hot, or that differs from the base by now, is copied to a stage.
//! 3. While the pods are frozen, a walk lists the volume, and brings the staged copies up to date.
//! 4. The snapshot is made from that list, the base and the stage.
//!
//! A file's times can miss a write: within one tick of the kernel's clock, and through `mmap` to a page that is dirty
//! already. So the file system is synced first, which makes the next write to each page count. A file that changed
//! shortly before that is hot, and is compared by its contents.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::repofile::SnapshotFile;
use volume_api::job::{
    BackupPolicy, ClaimName, CopyMethod, JobOutcome, KubeletCall, PRUNE_FAILED, SavePurpose, SaveTask, VolumeToSave,
};
use volume_api::job_thread::NICE;
use volume_api::lines::BackupLabel;
use volume_api::retention::Retention;

use crate::archive::{ArchiveRun, ContentSource};
use crate::backend::RepositoryFiles;
use crate::error::{AtPath as _, Error, Result, name_some};
use crate::freezer;
use crate::manifest::{Manifest, ManifestWriter};
use crate::mend::{MendReport, mend};
use crate::meter::Meter;
use crate::repository::VolumeRepository;
use crate::share::CheckedShare;
use crate::staging::Stage;
use crate::upkeep::checked_tag;
use crate::walk::SourceTree;

/// Above the coarsest times of Linux' file systems.
pub(crate) const HOT_FOR: Duration = Duration::from_secs(2);
/// After a longer round, too much may have changed for the stage. The next round has only that to store.
const ROUND_SHORT: Duration = Duration::from_secs(15);
/// So few bytes need no further round.
const STAGE_SMALL: u64 = 32 << 20;
const ROUNDS_MAX: usize = 4;
/// The priority of the walk that frozen pods wait for.
const NICE_WHILE_FROZEN: i32 = 0;

/// What a job can reach outside of its process.
pub(crate) struct JobContext<'a> {
    pub files: Arc<dyn RepositoryFiles>,
    pub kubelet: &'a dyn Fn(KubeletCall) -> Result<Vec<PathBuf>>,
    pub meter: Meter,
    /// [`HOT_FOR`], except in tests.
    pub hot_for: Duration,
}

struct VolumeSave<'a> {
    volume: &'a VolumeToSave,
    tree: Arc<SourceTree>,
    repository: VolumeRepository,
    /// An earlier copy, whose unchanged files are not read again.
    parent: Option<SnapshotFile>,
    /// Empty for a standby copy, whose repository is checked by its own node.
    check: MendReport,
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
    let is_move = matches!(task.purpose, SavePurpose::Move { .. });
    let stage = if is_move && Stage::lacks_room(&first.root) {
        Stage::in_memory()?
    } else {
        Stage::new(first.all_copies().join(format!("_stage-{purpose}-{}", first.volume)))?
    };

    let begun = Timestamp::now();
    let policy = policy_of(&task.purpose);
    let mut volumes = Vec::new();
    for (volume, tree) in task.volumes.iter().zip(trees) {
        let files = context.files.clone();
        let repository = VolumeRepository::open_or_create(files, &volume.repository, &volume.password, &context.meter)?;
        let mut check = MendReport::default();
        if let Some(policy) = &policy {
            check = repository.check(policy.reads_all, &context.meter)?;
            repository.ensure_key_file(&volume.password)?;
        } else if task.purpose == (SavePurpose::Move { set_aside: None }) {
            // A move builds on the standby copy, whose files it hashes anyway. So it needs only intact trees.
            check = mend(repository.raw(), CheckedShare::NOTHING, &context.meter)?;
        }
        let parent = repository.parent(policy.as_ref().map(|policy| policy.lines.own.id.as_str()))?;
        volumes.push(VolumeSave { volume, tree: Arc::new(tree), repository, parent, check, stage: &stage, context });
    }

    let instant = match task.method {
        CopyMethod::Frozen => save_frozen(task, &volumes, context),
        CopyMethod::Live => with_hooks(task, context, || save_live(&volumes)),
    };
    let committed = instant.and_then(|instant| commit(task, &volumes, instant, begun));
    let mut outcome = committed.inspect_err(|_| mark_unhealed_damage(&volumes))?;

    let Some(policy) = policy else { return Ok(outcome) };
    for volume in volumes {
        let ClaimName { namespace, name } = &volume.volume.claim;
        let warnings = volume.finish_backup(&task.purpose, &policy, outcome.time)?;
        outcome.warnings.extend(warnings.iter().map(|warning| format!("{warning} (claim {namespace}/{name})")));
    }
    Ok(outcome)
}

/// The count of a server of 0.3.0 names no line, so it applies only to backups without a label.
fn policy_of(purpose: &SavePurpose) -> Option<BackupPolicy> {
    let SavePurpose::Backup { retention, policy } = purpose else { return None };
    let counted = || BackupPolicy { retention: Retention::of_count(*retention), ..BackupPolicy::default() };
    Some(policy.as_deref().cloned().unwrap_or_else(counted))
}

/// After a failed backup, a restore must still learn which of the older ones have lost data.
fn mark_unhealed_damage(volumes: &[VolumeSave<'_>]) {
    for volume in volumes.iter().filter(|volume| volume.check.warning().is_some()) {
        // The job reports its first failure.
        let _ = volume.repository.mark_damage();
    }
}

fn open_tree(volume: &VolumeToSave, purpose: &SavePurpose) -> Result<SourceTree> {
    let location = &volume.location;
    let SavePurpose::Move { set_aside: Some(id) } = purpose else {
        let tree = SourceTree::open(&location.root, &location.directory)?;
        let is_another = volume.born.zip(tree.born()).is_some_and(|(expected, found)| expected != found);
        return if is_another { Err(Error::AnotherDirectory(tree.path)) } else { Ok(tree) };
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

fn save_frozen(task: &SaveTask, volumes: &[VolumeSave<'_>], context: &JobContext<'_>) -> Result<SavedInstant> {
    let mut bases: Vec<StoredList> = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let begun = Instant::now();
        let round = volumes.iter().enumerate().map(|(index, volume)| {
            volume.store_running(ContentSource::ColdFiles, bases.get(index).map(|base| &base.snapshot))
        });
        bases = round.collect::<Result<_>>()?;
        let changed = volumes.iter().zip(&bases).map(|(volume, base)| volume.bytes_changed(&base.manifest));
        if begun.elapsed() < ROUND_SHORT || changed.sum::<Result<u64>>()? < STAGE_SMALL {
            break;
        }
    }
    let stage_all = |deadline| -> Result<Vec<_>> {
        volumes.iter().zip(&bases).map(|(volume, base)| volume.stage(&base.manifest, deadline)).collect()
    };
    let (time, (lists, pause)) = with_hooks(task, context, || {
        context.meter.begin("staging the files in use", 0);
        stage_all(None)?;
        let groups = (context.kubelet)(KubeletCall::BeginFreeze(claims(task)))?;
        let time = Timestamp::now();
        let frozen = at_normal_priority(|| freezer::while_frozen(&groups, stage_all));
        (context.kubelet)(KubeletCall::EndFreeze)?;
        Ok((time, frozen?))
    })?;
    let finish = |((volume, base), list): ((&VolumeSave<'_>, StoredList), Option<Manifest>)| match list {
        Some(list) => volume.store(list, ContentSource::Stage(volume.stage.path.clone()), time, Some(&base.snapshot)),
        None => Ok(base.snapshot),
    };
    Ok(SavedInstant {
        time,
        pause,
        snapshots: volumes.iter().zip(bases).zip(lists).map(finish).collect::<Result<_>>()?,
    })
}

/// On Linux, this concerns only the calling thread and those that it starts. Without root it stays slow, but right.
fn at_normal_priority<T>(work: impl FnOnce() -> T) -> T {
    let before = rustix::process::getpriority_process(None).unwrap_or(NICE);
    let _ = rustix::process::setpriority_process(None, NICE_WHILE_FROZEN);
    let value = work();
    let _ = rustix::process::setpriority_process(None, before);
    value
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
        if volume.check.unread.is_none() {
            snapshot.tags.add(checked_tag(begun));
        }
        for tag in BackupLabel::read(&volume.volume.description).iter().flat_map(BackupLabel::tags) {
            snapshot.tags.add(tag);
        }
        snapshot.description = Some(volume.volume.description.clone());
        outcome.bytes.push(snapshot.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed));
        outcome.born.push(volume.tree.born());
        volume.repository.commit(snapshot)?;
    }
    Ok(outcome)
}

impl VolumeSave<'_> {
    /// Proves that the backup of `time` has all its chunks, and only then deletes old ones. Returns warnings.
    fn finish_backup(self, purpose: &SavePurpose, policy: &BackupPolicy, time: Timestamp) -> Result<Vec<String>> {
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
        let locked = match purpose {
            _ if policy.lines.is_dropped() => return Ok(warnings),
            SavePurpose::Backup { policy: Some(_), .. } => self.repository.lock_exclusively(),
            // A server of 0.3.0 knows no locks.
            _ => Ok(()),
        };
        match locked.and_then(|()| self.repository.expire(policy, time)) {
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
        parent: Option<&SnapshotFile>,
    ) -> Result<SnapshotFile> {
        let meter = self.context.meter.clone();
        let is_staged = matches!(contents, ContentSource::Stage(_));
        meter.begin(if is_staged { "storing the files in use" } else { "storing files" }, manifest.bytes);
        let run = ArchiveRun { tree: self.tree.clone(), manifest, contents, time, meter };
        run.store(&self.repository, &self.volume.location.volume, parent)
    }

    /// Lists and stores the volume while its pods may run.
    fn store_running(&self, contents: ContentSource, parent: Option<&SnapshotFile>) -> Result<StoredList> {
        self.context.meter.begin("listing files", 0);
        let parent = parent.or(self.parent.as_ref());
        let time = Timestamp::now();
        self.tree.sync()?;
        let margin = self.context.hot_for.as_nanos().cast_signed();
        let mut list = ManifestWriter::new(&self.stage.path)?;
        self.tree.walk(&mut |visit| {
            let changed = visit.stamp.changed;
            // A time far ahead is from a clock that was wrong.
            let is_hot =
                changed >= time.as_nanosecond() - margin && changed <= Timestamp::now().as_nanosecond() + margin;
            list.push(&self.tree.entry(visit, is_hot)?)
        })?;
        let manifest = list.finish()?;
        Ok(StoredList { snapshot: self.store(manifest.clone(), contents, time, parent)?, manifest })
    }

    /// About the room that the stage would need now.
    fn bytes_changed(&self, base: &Manifest) -> Result<u64> {
        let mut known = base.read();
        let mut bytes = 0;
        self.tree.walk(&mut |visit| {
            if known.find(visit.path())?.is_none_or(|old| old.is_hot || old.stamp != visit.stamp) {
                bytes += visit.stamp.size.next_multiple_of(4096);
            }
            Ok(())
        })?;
        Ok(bytes)
    }

    /// Lists the volume, and stages each file that `base` lacks. Returns `None` if `base` has the volume as it is.
    fn stage(&self, base: &Manifest, deadline: Option<Instant>) -> Result<Option<Manifest>> {
        let too_long = || Error::FreezeTooLong(freezer::LIMIT);
        let mut known = base.read();
        let mut list = ManifestWriter::new(&self.stage.path)?;
        let mut unchanged = 0;
        self.tree.walk(&mut |visit| {
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Err(too_long());
            }
            // Only a regular file is ever hot. Others may have changed within a tick too, and are read again.
            let same = known.find(visit.path())?.filter(|old| old.stamp == visit.stamp && !old.is_hot);
            if let Some(same) = same.as_ref().filter(|same| same.stamp.is_file()) {
                unchanged += 1;
                return list.push(same);
            }
            let entry = self.tree.entry(visit, true)?;
            unchanged += u64::from(same.as_ref() == Some(&entry));
            if entry.is_hot {
                let Some(file) = self.tree.open_file(&entry)? else { return Ok(()) };
                let is_done = self.stage.update(&file, &entry.stamp, deadline);
                is_done
                    .at("stage a copy of", &self.tree.path.join(entry.path()))?
                    .then_some(())
                    .ok_or_else(too_long)?;
            }
            list.push(&entry)
        })?;
        let list = list.finish()?;
        Ok((unchanged != base.entries || unchanged != list.entries).then_some(list))
    }
}

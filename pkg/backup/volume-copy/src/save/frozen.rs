//! Captures volumes at one instant, with a short pause and little extra room.
//!
//! 1. While the pods run, the cold files go straight into the repository. That gives a base snapshot, which is never
//!    committed.
//! 2. A file is in use if it is hot, or differs from the base by now. The chunks of large ones go into the repository too.
//! 3. The stage gets a copy of each small file in use, and the [`crate::blocks`] of large ones that have changed again.
//! 4. While the pods are frozen, a walk lists the volume, and brings the stage up to date.
//! 5. The snapshot is made from that list, the base and the stage.
//!
//! A file's times can miss a write: within one tick of the kernel's clock, and through `mmap` to a page that is dirty
//! already. So the file system is synced first, which makes the next write to each page count. A file that changed
//! shortly before that is hot, and is compared by its contents.

use std::path::Path;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use rustic_core::repofile::{Node, SnapshotFile};
use volume_api::job::{KubeletCall, SaveTask};
use volume_api::job_thread::NICE;

use super::{JobContext, SavedInstant, StoredList, VolumeSave, claims, with_hooks};
use crate::archive::ContentSource;
use crate::blocks::BlockStage;
use crate::entry::{FileEntry, FileStamp};
use crate::error::{AtPath as _, Error, Result};
use crate::freezer;
use crate::manifest::{Manifest, ManifestWriter};
use crate::packer::BlobPacker;
use crate::repository::TOP;
use crate::room::PAGE_BYTES;
use crate::staging::{FileInUse, Stage};

/// After a longer round, too much may have changed for the stage. The next round has only that to store.
const ROUND_SHORT: Duration = Duration::from_secs(15);
/// So few bytes need no further round.
const STAGE_SMALL: u64 = 32 << 20;
const ROUNDS_MAX: usize = 4;
/// How often a full stage is emptied, and the repository gets the changes instead.
const RESTARTS_MAX: usize = 3;
/// The priority of the walk that frozen pods wait for.
const NICE_WHILE_FROZEN: i32 = 0;

struct VolumeCapture<'a> {
    volume: &'a VolumeSave<'a>,
    base: StoredList,
    blocks: BlockStage<'a>,
    /// Of the last walk. `None` if the base has the volume as it was then.
    list: Option<Manifest>,
}

pub(super) fn save(
    task: &SaveTask,
    volumes: &[VolumeSave<'_>],
    stage: &Stage,
    context: &JobContext<'_>,
) -> Result<SavedInstant> {
    let mut begun = Instant::now();
    let mut captures = volumes.iter().map(VolumeCapture::begin).collect::<Result<Vec<_>>>()?;
    for round in 1..=ROUNDS_MAX {
        if begun.elapsed() < ROUND_SHORT {
            for capture in &mut captures {
                let large = capture.known_large_files_in_use()?;
                capture.store_chunks(&large)?;
            }
            break;
        }

        let changed = captures.iter().map(VolumeCapture::files_in_use).collect::<Result<Vec<_>>>()?;
        let bytes: u64 = changed.iter().map(|(bytes, _)| bytes).sum();
        if round == ROUNDS_MAX || bytes < STAGE_SMALL {
            for (capture, (_, large)) in captures.iter_mut().zip(changed) {
                capture.store_chunks(&large)?;
            }
            break;
        }

        begun = Instant::now();
        captures.iter_mut().try_for_each(VolumeCapture::renew_base)?;
    }

    let (time, pause) = with_hooks(task, context, || {
        for _ in 0..RESTARTS_MAX {
            match freeze(task, &mut captures, context) {
                Err(Error::NoRoom(_)) => restart(&mut captures, stage, context.hot_for)?,
                outcome => return outcome,
            }
        }
        freeze(task, &mut captures, context)
    })?;

    let snapshots = captures.into_iter().map(|capture| capture.finish(time)).collect::<Result<_>>()?;
    Ok(SavedInstant { time, pause, snapshots })
}

/// Returns the instant and the pause.
fn freeze(
    task: &SaveTask,
    captures: &mut [VolumeCapture<'_>],
    context: &JobContext<'_>,
) -> Result<(Timestamp, Duration)> {
    let mut stage_all = |deadline| captures.iter_mut().try_for_each(|capture| capture.stage(deadline));
    context.meter.begin("staging the files in use", 0);
    stage_all(None)?;

    let groups = (context.kubelet)(KubeletCall::BeginFreeze(claims(task)))?;
    let time = Timestamp::now();
    let frozen = at_normal_priority(|| freezer::while_frozen(&groups, stage_all));
    (context.kubelet)(KubeletCall::EndFreeze)?;
    Ok((time, frozen?.1))
}

fn restart(captures: &mut [VolumeCapture<'_>], stage: &Stage, hot_for: Duration) -> Result<()> {
    stage.clear()?;
    for capture in &mut *captures {
        capture.list = None;
        capture.blocks.clear()?;
    }

    // The files of a burst of writes are cold after this.
    std::thread::sleep(hot_for);
    for capture in captures {
        // A large file that is cold now may well be the next to change.
        let (_, large) = capture.files_in_use()?;
        capture.renew_base()?;
        capture.store_chunks(&large)?;
    }
    Ok(())
}

/// On Linux, this concerns only the calling thread and those that it starts. Without root it stays slow, but right.
fn at_normal_priority<T>(work: impl FnOnce() -> T) -> T {
    let before = rustix::process::getpriority_process(None).unwrap_or(NICE);
    let _ = rustix::process::setpriority_process(None, NICE_WHILE_FROZEN);
    let value = work();
    let _ = rustix::process::setpriority_process(None, before);
    value
}

impl<'a> VolumeCapture<'a> {
    fn begin(volume: &'a VolumeSave<'a>) -> Result<Self> {
        let base = volume.store_running(ContentSource::ColdFiles, None)?;
        Ok(Self { volume, base, blocks: BlockStage::new(volume.stage)?, list: None })
    }

    fn renew_base(&mut self) -> Result<()> {
        self.base = self.volume.store_running(ContentSource::ColdFiles, Some(&self.base.snapshot))?;
        Ok(())
    }

    fn open(&self, entry: &FileEntry) -> Result<Option<FileInUse>> {
        let path = self.volume.tree.path.join(entry.path());
        Ok(self.volume.tree.open_file(entry)?.map(|file| FileInUse { file, stamp: entry.stamp, path }))
    }

    /// Returns the size of all, and a list of the large ones.
    fn files_in_use(&self) -> Result<(u64, Manifest)> {
        let mut known = self.base.manifest.read();
        let mut large = ManifestWriter::new(&self.volume.stage.path)?;
        let mut bytes = 0;
        self.volume.tree.walk(&mut |visit| {
            if known.find(visit.path())?.is_none_or(|old| old.is_hot || old.stamp != visit.stamp) {
                bytes += visit.stamp.size.next_multiple_of(PAGE_BYTES);
                if BlockStage::suits(&visit.stamp) {
                    large.push(&self.volume.tree.entry(visit, true)?)?;
                }
            }
            Ok(())
        })?;
        Ok((bytes, large.finish()?))
    }

    /// Needs no walk. The few files that have become large since a young base get copies on the stage.
    fn known_large_files_in_use(&self) -> Result<Manifest> {
        let mut known = self.base.manifest.read();
        let mut large = ManifestWriter::new(&self.volume.stage.path)?;
        while let Some(entry) = known.next_entry()? {
            if BlockStage::suits(&entry.stamp)
                && let Some(source) = self.open(&entry)?
            {
                let stamp = FileStamp::of(&rustix::fs::fstat(&source.file).at("read", &source.path)?);
                if entry.is_hot || stamp != entry.stamp {
                    large.push(&FileEntry { stamp, ..entry })?;
                }
            }
        }
        large.finish()
    }

    fn store_chunks(&mut self, large: &Manifest) -> Result<()> {
        if large.entries == 0 {
            return Ok(());
        }

        let VolumeSave { repository, stage, context, .. } = self.volume;
        context.meter.begin("storing the files in use", large.bytes);
        let packer = BlobPacker::new(repository)?;
        let mut entries = large.read();
        while let Some(entry) = entries.next_entry()? {
            if let Some(source) = self.open(&entry)?.filter(|source| !stage.can_share(&source.file)) {
                self.blocks.store(&source, &packer, &context.meter)?;
            }
        }
        packer.finish()
    }

    /// Lists the volume, and stages what the repository lacks.
    fn stage(&mut self, deadline: Option<Instant>) -> Result<()> {
        let VolumeSave { tree, stage, .. } = self.volume;
        let mut known = self.base.manifest.read();
        let mut list = ManifestWriter::new(&stage.path)?;
        let mut unchanged = 0;
        tree.walk(&mut |visit| {
            freezer::check_deadline(deadline)?;
            // Only a regular file is ever hot. Others may have changed within a tick too, and are read again.
            let same = known.find(visit.path())?.filter(|old| old.stamp == visit.stamp && !old.is_hot);
            if let Some(same) = same.as_ref().filter(|same| same.stamp.is_file()) {
                unchanged += 1;
                return list.push(same);
            }

            let entry = tree.entry(visit, true)?;
            unchanged += u64::from(same.as_ref() == Some(&entry));
            if entry.is_hot {
                match self.open(&entry)? {
                    Some(source) if self.blocks.has(&entry.stamp) => self.blocks.update(&source, deadline)?,
                    Some(source) => stage.update(&source, deadline)?,
                    None => return Ok(()),
                }
            }
            list.push(&entry)
        })?;

        let list = list.finish()?;
        self.list = (unchanged != self.base.manifest.entries || unchanged != list.entries).then_some(list);
        Ok(())
    }

    fn finish(self, time: Timestamp) -> Result<SnapshotFile> {
        let Some(list) = self.list.clone() else { return Ok(self.base.snapshot) };
        let large = if self.blocks.is_empty() { None } else { Some(self.finish_large_files(&list, time)?) };
        drop(self.blocks);

        let parents: Vec<_> = [&self.base.snapshot].into_iter().chain(&large).collect();
        self.volume.store(list, ContentSource::Stage(self.volume.stage.path.clone()), time, &parents)
    }

    /// Returns a snapshot with only these files. As a second parent, it makes rustic take their chunks unread.
    fn finish_large_files(&self, list: &Manifest, time: Timestamp) -> Result<SnapshotFile> {
        let VolumeSave { repository, context, .. } = self.volume;
        context.meter.begin("storing the files in use", 0);
        let packer = BlobPacker::new(repository)?;
        let mut files = Vec::new();
        let mut entries = list.read();
        while let Some(entry) = entries.next_entry()? {
            if entry.is_hot && self.blocks.has(&entry.stamp) {
                let present = self.open(&entry)?;
                let content = Some(self.blocks.finish(&entry.stamp, present.as_ref(), &packer, &context.meter)?);
                let node = entry.node(time).at("describe", entry.path())?;
                files.push((Path::new(TOP).join(entry.path()), Node { content, ..node }));
            }
        }

        let tree = packer.add_tree(&files, 0)?;
        packer.finish()?;
        repository.uncommitted_snapshot(tree)
    }
}

//! Makes a directory equal to a copy in a repository, and writes only what differs.
//!
//! No pod can reach the directory, so nothing changes it meanwhile. Its state lists the trees that it may consist of:
//! one after a complete run, more after interrupted ones. A file or a chunk stays only if all of them agree about it.

mod attributes;
mod contents;
mod size;

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use apimachinery::json;
use component_base::cleanup::remove_tree;
use component_base::durable;
use jiff::Timestamp;
use rustic_core::repofile::{Node, NodeType, SnapshotFile, Tree};
use rustic_core::{IndexedFullStatus, Repository, TreeId};
use rustix::fs::{CWD, FileType, Mode};
use serde::{Deserialize, Serialize};
use volume_api::job::UnpackTask;
use volume_api::location::VolumeLocation;

use crate::directory::lock_directory;
use crate::error::{AtPath as _, Error, NAMES_MAX, Result, name_some, unless_missing};
use crate::meter::Meter;
use crate::repository::{TOP, VolumeRepository};
use crate::room::RoomGuard;
use crate::share::CheckedShare;
use crate::stamps::{DataPlace, is_directory, unless_lost};
use crate::walk::SourceTree;

/// After more interruptions, all files are written again.
const TREES_MAX: usize = 8;
/// The kernel's limit for a path allows no more.
const DEPTH_MAX: usize = 2048;
const WARNINGS_MAX: usize = 10;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UnpackedState {
    /// The roots of the snapshots. `None` stands for unknown contents.
    trees: Vec<Option<TreeId>>,
    /// The instant that the directory shows, if it is whole.
    pub complete: Option<Timestamp>,
    /// When the last run began, which has hashed a share of the files.
    checked: Option<Timestamp>,
    /// The last run was the first pass of a move or a restore, and has hashed all files.
    is_verified: bool,
    /// A run could not write some files, so the next one hashes all.
    is_suspect: bool,
}

impl UnpackedState {
    fn path(location: &VolumeLocation) -> PathBuf {
        location.copies().join("copy.json")
    }

    /// The contents are unknown if the file is missing or damaged.
    pub fn read(location: &VolumeLocation) -> io::Result<Self> {
        let saved =
            if is_directory(&location.unpacked())? { unless_lost(fs::read(Self::path(location)))? } else { None };
        let known = saved.and_then(|json| json::from_slice(&json).ok());
        Ok(known.unwrap_or(Self { trees: vec![None], ..Self::default() }))
    }

    /// The instant that the unpacked copy shows, if it is whole.
    pub fn complete_in(location: &VolumeLocation) -> Result<Option<Timestamp>> {
        Ok(Self::read(location).at("read", &Self::path(location))?.complete)
    }

    fn share_for(&self, task: &UnpackTask, bytes: u64, now: Timestamp) -> CheckedShare {
        if task.is_urgent && self.is_verified {
            CheckedShare::NOTHING
        } else if task.verifies || self.is_suspect {
            CheckedShare::ALL
        } else {
            CheckedShare::since(self.checked, now).of_bytes(bytes)
        }
    }

    /// Adds the snapshot to the possible contents. A directory that only gets its own snapshot again stays complete.
    fn begin(&mut self, snapshot: &SnapshotFile, is_unknown: bool) {
        if is_unknown {
            self.trees = vec![None];
        }
        if !self.trees.contains(&Some(snapshot.tree)) {
            self.trees.push(Some(snapshot.tree));
            self.complete = None;
        }
        self.is_verified = false;
    }

    fn write(&self, location: &VolumeLocation) -> Result<()> {
        let path = Self::path(location);
        let json = serde_json::to_vec(self).at("write", &path)?;
        durable::write_private(&path, &json).map_err(|error| error.cause).at("write", &path)
    }
}

/// Returns warnings.
pub(crate) fn unpack(task: &UnpackTask, repository: &VolumeRepository, meter: &Meter) -> Result<Vec<String>> {
    let location = &task.location;
    let lock = lock_directory(&location.copies()).at("create", &location.copies())?;
    let state = UnpackedState::read(location).at("read", &UnpackedState::path(location))?;
    let readable = repository.for_reading()?;
    if task.backup.is_none() && state.complete == Some(task.time) && !has_hashes(&readable, task.time)? {
        return Ok(vec!["the copy is complete, but was not verified: its repository has lost the hashes".to_owned()]);
    }

    match write_copy(task, &readable, meter, state, &lock) {
        Err(Error::LostFiles(files)) if task.backup.is_some() => Err(Error::PartlyLost(files)),
        Err(error @ (Error::LostFiles(_) | Error::NoListOfFiles)) if task.backup.is_none() => {
            // The next copy then sends the damaged chunks again.
            repository.check(true, meter)?;
            Err(error)
        }
        Err(error) if error.is_lack_of_room() => remove_remains(task).and(Err(error)),
        outcome => outcome,
    }
}

/// An earlier standby copy stays, and so does a whole copy that the job has not touched.
fn remove_remains(task: &UnpackTask) -> Result<()> {
    let location = &task.location;
    if UnpackedState::complete_in(location)?.is_some() {
        return Ok(());
    }

    let copy = DataPlace::copy(location);
    if task.backup.is_some() {
        let forgotten = remove_tree(&UnpackedState::path(location));
        forgotten.and_then(|()| remove_tree(&location.unpacked())).at("remove", &location.unpacked())?;
    } else if !task.is_urgent && task.stamp.is_some() && !copy.has_file().at("read", &copy.file)? {
        remove_tree(&location.copies()).at("remove", &location.copies())?;
    }
    Ok(())
}

fn has_hashes(repository: &VolumeRepository, time: Timestamp) -> Result<bool> {
    match repository.snapshot(time) {
        Err(Error::NoCopy(_)) => Ok(false),
        snapshot => repository.has_all_trees(&snapshot?),
    }
}

fn write_copy(
    task: &UnpackTask,
    repository: &VolumeRepository,
    meter: &Meter,
    mut state: UnpackedState,
    directory: &fs::File,
) -> Result<Vec<String>> {
    let UnpackTask { ref location, time, verifies, is_urgent, salvages, .. } = *task;
    let snapshot = repository.snapshot(time)?;
    let indexed = &repository.indexed()?;
    let top_of = |root: TreeId| indexed.node_from_path(root, Path::new(TOP));
    let readable_top =
        top_of(snapshot.tree).and_then(|top| indexed.get_tree(&top.subtree.unwrap_or_default()).map(|_| top));
    let top = repository.unless_lost(readable_top)?.ok_or(Error::NoListOfFiles)?;

    // A promotion only mends a copy that has its room already, and its pod waits.
    let is_promotion = is_urgent && task.stamp.is_some();
    let room = (!is_promotion).then(|| RoomGuard::new(&location.copies()));
    if !is_promotion {
        size::check(repository, indexed, &snapshot, &location.unpacked())?;
    }

    let begun = Timestamp::now();
    let bytes = snapshot.summary.as_ref().map_or(0, |summary| summary.total_bytes_processed);
    let share = state.share_for(task, bytes, begun);
    // A tree that was pruned is unknown too.
    let earlier: Option<Vec<Node>> = state.trees.iter().map(|root| top_of((*root)?).ok()).collect();
    let earlier = earlier.filter(|all| all.len() < TREES_MAX).unwrap_or_default();
    state.begin(&snapshot, earlier.is_empty() || salvages);
    state.write(location)?;

    meter.begin("unpacking", bytes);
    let (links, lost) = Default::default();
    let mut unpacker =
        Unpacker { repository, indexed, meter, room, verifies, share, salvages, lost, links, changes: 0 };
    unpacker.entry(&location.unpacked(), &top, &earlier.iter().collect::<Vec<_>>(), 0)?;
    rustix::fs::syncfs(directory).at("sync", &location.unpacked())?;

    let in_volume = |path: &PathBuf| Path::new("/").join(path.strip_prefix(location.unpacked()).unwrap_or(path));
    let lost: Vec<PathBuf> = unpacker.lost.iter().map(in_volume).collect();
    if !lost.is_empty() {
        let complete = if salvages { Some(time) } else { state.complete };
        UnpackedState { complete, is_suspect: true, ..state }.write(location)?;
        return if salvages { Ok(left_out(&lost)) } else { Err(Error::LostFiles(lost)) };
    }

    if verifies {
        compare_totals(location, &snapshot)?;
    }
    let trees = vec![Some(snapshot.tree)];
    let is_verified = verifies && !is_urgent;
    UnpackedState { trees, complete: Some(time), checked: Some(begun), is_verified, is_suspect: false }
        .write(location)?;
    Ok(Vec::new())
}

/// The last warning counts the files that have no room.
fn left_out(files: &[PathBuf]) -> Vec<String> {
    let (first, rest) = files.split_at(files.len().min(NAMES_MAX * (WARNINGS_MAX - 1)));
    let parts = first.chunks(NAMES_MAX).chain([rest]).filter(|part| !part.is_empty());
    parts.map(|part| format!("these files were damaged, and are left out: {}", name_some(part))).collect()
}

/// Counts the result with the code that lists a volume.
fn compare_totals(location: &VolumeLocation, snapshot: &SnapshotFile) -> Result<()> {
    let mut found = (0, 0);
    SourceTree::open(&location.unpacked(), Path::new("."))?.walk(&mut |visit| {
        found.0 += u64::from(visit.stamp.kind() != FileType::Directory);
        found.1 += if visit.stamp.is_file() { visit.stamp.size } else { 0 };
        Ok(())
    })?;
    let saved = snapshot.summary.as_ref().map(|summary| (summary.total_files_processed, summary.total_bytes_processed));
    if saved != Some(found) {
        return Err(Error::Damaged(format!(
            "{} files with {} bytes were unpacked, which is not all",
            found.0, found.1
        )));
    }
    Ok(())
}

struct Unpacker<'a> {
    repository: &'a VolumeRepository,
    indexed: &'a Repository<IndexedFullStatus>,
    meter: &'a Meter,
    /// `None` may use the reserve.
    room: Option<RoomGuard>,
    /// Reads each written chunk back.
    verifies: bool,
    /// The unchanged chunks that are hashed, and written again if they differ.
    share: CheckedShare,
    salvages: bool,
    /// The files and directories whose data the repository has lost.
    lost: Vec<PathBuf>,
    /// The first path of each file with several hard links, by its original device and inode.
    links: HashMap<(u64, u64), PathBuf>,
    /// The number of entries that were written or removed so far.
    changes: u64,
}

/// Whether `found` has the type of `node`.
fn is_same_type(found: &Metadata, node: &Node) -> bool {
    FileType::from_raw_mode(found.mode()) == file_type(node)
}

fn file_type(node: &Node) -> FileType {
    match node.node_type {
        NodeType::File => FileType::RegularFile,
        NodeType::Dir => FileType::Directory,
        NodeType::Symlink { .. } => FileType::Symlink,
        NodeType::Dev { .. } => FileType::BlockDevice,
        NodeType::Chardev { .. } => FileType::CharacterDevice,
        NodeType::Fifo => FileType::Fifo,
        NodeType::Socket => FileType::Socket,
    }
}

impl Unpacker<'_> {
    /// `earlier` has this entry from each tree that the directory may consist of, or nothing if one lacks it.
    fn entry(&mut self, path: &Path, node: &Node, earlier: &[&Node], depth: usize) -> Result<()> {
        let found = unless_missing(path.symlink_metadata()).at("read", path)?;
        let found = found.filter(|found| is_same_type(found, node));
        let is_known = found.is_some() && earlier.iter().all(|old| old.node_type == node.node_type);
        let earlier = if is_known { earlier } else { &[] };
        if let (Some(room), None) = (&self.room, &found) {
            room.take_file()?;
        }

        let changes = self.changes;
        match &node.node_type {
            NodeType::Dir => {
                let Some(tree) = self.tree(node)? else { return self.give_up(path, node) };
                self.directory(path, node, &tree, earlier, found.is_some(), depth)?;
            }
            NodeType::File => {
                if let Some(first) = self.first_link(path, node) {
                    return self.link(&first, path, node, found);
                }
                if !self.file(path, node, earlier, found)? {
                    return self.give_up(path, node);
                }
            }
            _ if !earlier.is_empty() => {}
            NodeType::Symlink { .. } => {
                self.replace(path, || std::os::unix::fs::symlink(node.node_type.to_link(), path))?
            }
            NodeType::Dev { device } | NodeType::Chardev { device } => self.special(path, node, *device)?,
            NodeType::Fifo | NodeType::Socket => self.special(path, node, 0)?,
        }
        if self.changes != changes || earlier.is_empty() || earlier.iter().any(|old| old.meta != node.meta) {
            attributes::apply(path, node).at("set the attributes of", path)?;
        }
        Ok(())
    }

    /// A salvage leaves the entry out, because an application would take a part of a file for the whole.
    fn give_up(&mut self, path: &Path, node: &Node) -> Result<()> {
        self.lost.push(path.to_owned());
        self.links.remove(&(node.meta.device_id, node.meta.inode));
        if self.salvages { self.replace(path, || Ok(())) } else { Ok(()) }
    }

    fn replace<T>(&mut self, path: &Path, create: impl FnOnce() -> std::io::Result<T>) -> Result<T> {
        self.changes += 1;
        remove_tree(path).and_then(|()| create()).at("write", path)
    }

    fn special(&mut self, path: &Path, node: &Node, device: u64) -> Result<()> {
        self.replace(path, || Ok(rustix::fs::mknodat(CWD, path, file_type(node), Mode::empty(), device)?))
    }

    /// The path under which this file is unpacked already.
    fn first_link(&mut self, path: &Path, node: &Node) -> Option<PathBuf> {
        if node.meta.links < 2 {
            return None;
        }
        let first = self.links.entry((node.meta.device_id, node.meta.inode)).or_insert_with(|| path.to_owned());
        (first != path).then(|| first.clone())
    }

    fn link(&mut self, first: &Path, path: &Path, node: &Node, found: Option<Metadata>) -> Result<()> {
        self.meter.advance(node.meta.size);
        let inode = first.symlink_metadata().at("read", first)?.ino();
        if found.is_some_and(|found| found.ino() == inode) {
            return Ok(());
        }
        self.replace(path, || fs::hard_link(first, path))
    }

    fn tree(&self, node: &Node) -> Result<Option<Tree>> {
        let id = node.subtree.ok_or_else(|| Error::Damaged(format!("the directory {:?} has no tree", node.name)))?;
        self.repository.unless_lost(self.indexed.get_tree(&id))
    }

    fn directory(
        &mut self,
        path: &Path,
        node: &Node,
        tree: &Tree,
        earlier: &[&Node],
        exists: bool,
        depth: usize,
    ) -> Result<()> {
        let names: Vec<_> = tree.nodes.iter().map(Node::name).collect();
        // The repository comes from another machine, and must not lead out of the directory.
        let is_plain = |name: &OsStr| Path::new(name).file_name() == Some(name);
        if depth > DEPTH_MAX || !names.iter().all(|name| is_plain(name)) || !names.is_sorted_by(|a, b| a < b) {
            return Err(Error::Damaged(format!("the directory {path:?} has invalid names")));
        }
        if exists {
            self.remove_others(path, &names.iter().map(|name| &**name).collect())?;
        } else {
            self.replace(path, || fs::create_dir(path))?;
        }
        let others = earlier.iter().filter(|old| old.subtree != node.subtree).map(|old| self.tree(old));
        // A lost tree knows none of the files.
        let others = others.map(|tree| Ok(tree?.unwrap_or_default())).collect::<Result<Vec<Tree>>>()?;
        let is_among_earlier = others.len() < earlier.len();
        for (child, name) in tree.nodes.iter().zip(&names) {
            let find = |other: &'_ Tree| other.nodes.binary_search_by(|old| old.name().cmp(name)).ok();
            let before: Option<Vec<&Node>> = others.iter().map(|other| Some(&other.nodes[find(other)?])).collect();
            let before = before.map(|all| all.into_iter().chain(is_among_earlier.then_some(child)).collect::<Vec<_>>());
            self.entry(&path.join(name), child, &before.unwrap_or_default(), depth + 1)?;
        }
        Ok(())
    }

    fn remove_others(&mut self, directory: &Path, wanted: &HashSet<&OsStr>) -> Result<()> {
        for entry in fs::read_dir(directory).at("read", directory)? {
            let entry = entry.at("read", directory)?;
            if !wanted.contains(&*entry.file_name()) {
                self.replace(&entry.path(), || Ok(()))?;
            }
        }
        Ok(())
    }
}

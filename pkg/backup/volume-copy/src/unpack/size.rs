//! Refuses a copy that cannot fit, before anything is written.

use std::collections::HashSet;
use std::path::Path;

use rustic_core::repofile::SnapshotFile;
use rustic_core::{DataId, Id, IndexedFullStatus, Repository};
use volume_api::room::RoomNeed;

use crate::error::{Error, Result};
use crate::raw::id_of;
use crate::repository::{ALLOCATED, CHUNK, VolumeRepository};
use crate::room::measure;
use crate::walk::SourceTree;

/// `target` may have an earlier copy, whose room the new one gets.
pub(super) fn check(
    repository: &VolumeRepository,
    indexed: &Repository<IndexedFullStatus>,
    snapshot: &SnapshotFile,
    target: &Path,
) -> Result<()> {
    let disk = measure(target);
    let most = snapshot.summary.as_ref().map(|summary| RoomNeed {
        bytes: summary.total_bytes_processed,
        inodes: summary.total_files_processed + summary.total_dirs_processed,
    });
    if disk.check(most.unwrap_or_default()).is_ok() {
        return Ok(());
    }

    let mut need = without_holes_and_links(repository, indexed, snapshot)?;
    // The original may have had smaller holes, or a file system that compresses.
    if let Some(bytes) = snapshot.tags.iter().find_map(|tag| tag.strip_prefix(ALLOCATED)?.parse().ok()) {
        need.bytes = need.bytes.min(bytes);
    }

    match SourceTree::open(target, Path::new(".")) {
        Err(Error::NoDirectory(_)) => {}
        earlier => earlier?.walk(&mut |visit| {
            need.bytes = need.bytes.saturating_sub(visit.room.bytes);
            need.inodes = need.inodes.saturating_sub(1);
            Ok(())
        })?,
    }
    Ok(disk.check(need)?)
}

fn without_holes_and_links(
    repository: &VolumeRepository,
    indexed: &Repository<IndexedFullStatus>,
    snapshot: &SnapshotFile,
) -> Result<RoomNeed> {
    let zeros = DataId::from(id_of(&vec![0; CHUNK.as_u64() as usize]).parse::<Id>()?);
    let mut need = RoomNeed::default();
    let mut linked = HashSet::new();
    let mut left = vec![snapshot.tree];
    while let Some(id) = left.pop() {
        for node in repository.unless_lost(indexed.get_tree(&id))?.unwrap_or_default().nodes {
            left.extend(node.subtree);
            if node.meta.links < 2 || linked.insert((node.meta.device_id, node.meta.inode)) {
                let holes = node.content.iter().flatten().filter(|id| **id == zeros).count() as u64;
                need.bytes += node.meta.size.saturating_sub(holes * CHUNK.as_u64());
                need.inodes += 1;
            }
        }
    }
    Ok(need)
}

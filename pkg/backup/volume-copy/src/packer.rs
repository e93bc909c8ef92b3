//! Stores single chunks and trees. rustic stores only whole files.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::repofile::{BlobType, Metadata, Node, NodeType, Tree};
use rustic_core::{DataId, Id, IndexedFullStatus, Repository, TreeId};
use volume_api::files::FileKind;

use crate::error::{Error, Result};
use crate::pack::{BlobEntry, INDEX_BLOBS_MAX, IndexDocument, PackEntry};
use crate::raw::id_of;
use crate::repository::{DATA_PACK, VolumeRepository, ZSTD_LEVEL};

/// More would only wait for the repository.
const THREADS_MAX: usize = 4;

/// Threads can share it. At most two packs are in memory: one that fills, and one that is written.
pub(crate) struct BlobPacker<'a> {
    repository: &'a VolumeRepository,
    indexed: Repository<IndexedFullStatus>,
    added: Mutex<HashSet<(BlobType, Id)>>,
    waiting: Mutex<NextPack>,
    /// Locked while a pack is written.
    index: Mutex<IndexDocument>,
}

#[derive(Default)]
struct NextPack {
    /// They are encrypted, and have one type.
    blobs: Vec<(BlobEntry, Vec<u8>)>,
    bytes: u64,
}

/// Does the work for each item on several cores, and returns the results in any order. A failure stops all threads.
pub(crate) fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> Result<R> + Sync) -> Result<Vec<R>> {
    let next = AtomicUsize::new(0);
    let take_all = || {
        let taken = std::iter::from_fn(|| items.get(next.fetch_add(1, Ordering::Relaxed)));
        taken.map(&work).collect::<Result<Vec<R>>>().inspect_err(|_| next.store(items.len(), Ordering::Relaxed))
    };

    let cores = if items.len() > 1 { std::thread::available_parallelism().map_or(1, usize::from) } else { 1 };
    std::thread::scope(|scope| {
        // Without memory for a thread, the others do its share.
        let spawn = |_| std::thread::Builder::new().spawn_scoped(scope, take_all).ok();
        let others: Vec<_> = (1..cores.min(THREADS_MAX).min(items.len())).filter_map(spawn).collect();

        let mut all = take_all()?;
        for thread in others {
            all.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(all)
    })
}

impl<'a> BlobPacker<'a> {
    pub fn new(repository: &'a VolumeRepository) -> Result<Self> {
        let (added, waiting, index) = Default::default();
        Ok(Self { repository, indexed: repository.indexed()?, added, waiting, index })
    }

    /// Reads a chunk that the repository had before this packer.
    pub fn read(&self, id: &DataId) -> Result<Bytes> {
        self.repository.chunk(&self.indexed, id)?.ok_or(Error::DamageFound)
    }

    pub fn add_chunk(&self, plain: &[u8]) -> Result<DataId> {
        self.add(BlobType::Data, plain).map(Into::into)
    }

    /// Stores the directories that lead to these files, which are in the order of a walk. `depth` parts of their paths
    /// are the same.
    pub fn add_tree(&self, files: &[(PathBuf, Node)], depth: usize) -> Result<TreeId> {
        let mut tree = Tree::default();
        for below in files.chunk_by(|a, b| a.0.iter().nth(depth) == b.0.iter().nth(depth)) {
            let (path, file) = &below[0];
            let mut rest = path.iter().skip(depth);
            tree.nodes.push(match (rest.next(), rest.next()) {
                (Some(name), Some(_)) => Node {
                    subtree: Some(self.add_tree(below, depth + 1)?),
                    ..Node::new_node(name, NodeType::Dir, Metadata::default())
                },
                _ => file.clone(),
            });
        }
        self.add(BlobType::Tree, &serde_json::to_vec(&tree).map_err(|_| Error::Encoding)?).map(Into::into)
    }

    fn add(&self, kind: BlobType, plain: &[u8]) -> Result<Id> {
        let name = id_of(plain);
        let id: Id = name.parse()?;
        let is_stored = kind == BlobType::Data && self.indexed.get_index_entry(&DataId::from(id)).is_ok();
        if is_stored || !self.added.lock().insert((kind, id)) {
            return Ok(id);
        }

        let compressed = zstd::bulk::compress(plain, ZSTD_LEVEL).map_err(|_| Error::Encoding)?;
        let encrypted = self.repository.raw().encrypt(&compressed)?;
        let entry = BlobEntry { id: name, kind, offset: 0, length: 0, uncompressed_length: Some(plain.len() as u32) };

        let mut waiting = self.waiting.lock();
        let is_full = waiting.bytes >= DATA_PACK.as_u64() || waiting.blobs.first().is_some_and(|it| it.0.kind != kind);
        let full = is_full.then(|| (std::mem::take(&mut *waiting), self.index.lock()));
        waiting.bytes += encrypted.len() as u64;
        waiting.blobs.push((entry, encrypted));
        drop(waiting);

        if let Some((pack, mut index)) = full {
            self.write_pack(&pack, &mut index)?;
        }
        Ok(id)
    }

    fn write_pack(&self, next: &NextPack, index: &mut IndexDocument) -> Result<()> {
        let blobs: Vec<_> = next.blobs.iter().map(|(entry, bytes)| (entry, &bytes[..])).collect();
        let pack = PackEntry::write(self.repository.raw(), &blobs)?;
        self.repository.note_written(FileKind::Pack, pack.id.clone());
        index.packs.push(pack);

        if index.packs.iter().map(|pack| pack.blobs.len()).sum::<usize>() > INDEX_BLOBS_MAX {
            self.write_index(index)?;
        }
        Ok(())
    }

    fn write_index(&self, index: &mut IndexDocument) -> Result<()> {
        let id = self.repository.raw().write_document(FileKind::Index, &std::mem::take(index))?;
        self.repository.note_written(FileKind::Index, id);
        Ok(())
    }

    pub fn finish(self) -> Result<()> {
        let (waiting, mut index) = (self.waiting.lock(), self.index.lock());
        if !waiting.blobs.is_empty() {
            self.write_pack(&waiting, &mut index)?;
        }
        if index.packs.is_empty() { Ok(()) } else { self.write_index(&mut index) }
    }
}

//! Stores single chunks and trees. rustic stores only whole files.

use std::collections::HashSet;
use std::path::PathBuf;

use bytes::Bytes;
use rustic_core::repofile::{BlobType, Metadata, Node, NodeType, Tree};
use rustic_core::{DataId, Id, IndexedFullStatus, Repository, TreeId};
use volume_api::files::FileKind;

use crate::error::{Error, Result};
use crate::pack::{BlobEntry, INDEX_BLOBS_MAX, IndexDocument, PackEntry};
use crate::raw::id_of;
use crate::repository::{DATA_PACK, VolumeRepository, ZSTD_LEVEL};

pub(crate) struct BlobPacker<'a> {
    repository: &'a VolumeRepository,
    indexed: Repository<IndexedFullStatus>,
    added: HashSet<(BlobType, Id)>,
    /// The encrypted blobs of the next pack. They have one type.
    waiting: Vec<(BlobEntry, Vec<u8>)>,
    waiting_bytes: u64,
    index: IndexDocument,
}

impl<'a> BlobPacker<'a> {
    pub fn new(repository: &'a VolumeRepository) -> Result<Self> {
        let (added, waiting, index) = Default::default();
        Ok(Self { repository, indexed: repository.indexed()?, added, waiting, waiting_bytes: 0, index })
    }

    /// Reads a chunk that the repository had before this packer.
    pub fn read(&self, id: &DataId) -> Result<Bytes> {
        self.repository.chunk(&self.indexed, id)?.ok_or(Error::DamageFound)
    }

    pub fn add_chunk(&mut self, plain: &[u8]) -> Result<DataId> {
        self.add(BlobType::Data, plain).map(Into::into)
    }

    /// Stores the directories that lead to these files, which are in the order of a walk. `depth` parts of their paths
    /// are the same.
    pub fn add_tree(&mut self, files: &[(PathBuf, Node)], depth: usize) -> Result<TreeId> {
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

    fn add(&mut self, kind: BlobType, plain: &[u8]) -> Result<Id> {
        let name = id_of(plain);
        let id: Id = name.parse()?;
        let is_stored = kind == BlobType::Data && self.indexed.get_index_entry(&DataId::from(id)).is_ok();
        if is_stored || !self.added.insert((kind, id)) {
            return Ok(id);
        }

        if self.waiting_bytes >= DATA_PACK.as_u64() || self.waiting.first().is_some_and(|(it, _)| it.kind != kind) {
            self.write_pack()?;
        }

        let compressed = zstd::bulk::compress(plain, ZSTD_LEVEL).map_err(|_| Error::Encoding)?;
        let encrypted = self.repository.raw().encrypt(&compressed)?;
        let entry = BlobEntry { id: name, kind, offset: 0, length: 0, uncompressed_length: Some(plain.len() as u32) };
        self.waiting_bytes += encrypted.len() as u64;
        self.waiting.push((entry, encrypted));
        Ok(id)
    }

    fn write_pack(&mut self) -> Result<()> {
        let blobs: Vec<_> = self.waiting.iter().map(|(entry, bytes)| (entry, &bytes[..])).collect();
        let pack = PackEntry::write(self.repository.raw(), &blobs)?;
        self.repository.note_written(FileKind::Pack, pack.id.clone());
        self.index.packs.push(pack);
        self.waiting.clear();
        self.waiting_bytes = 0;

        if self.index.packs.iter().map(|pack| pack.blobs.len()).sum::<usize>() > INDEX_BLOBS_MAX {
            self.write_index()?;
        }
        Ok(())
    }

    fn write_index(&mut self) -> Result<()> {
        let id = self.repository.raw().write_document(FileKind::Index, &std::mem::take(&mut self.index))?;
        self.repository.note_written(FileKind::Index, id);
        Ok(())
    }

    pub fn finish(mut self) -> Result<()> {
        if !self.waiting.is_empty() {
            self.write_pack()?;
        }
        if self.index.packs.is_empty() { Ok(()) } else { self.write_index() }
    }
}

//! Finds the copies that lack a tree or a chunk.

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::path::PathBuf;

use jiff::Timestamp;
use rustic_core::repofile::{BlobType, Metadata, Node, NodeType, SnapshotFile};
use rustic_core::{DataId, IndexedFullStatus, Repository, TreeId};
use volume_api::files::FileKind;

use crate::error::{Error, Result};
use crate::pack::{BlobEntry, IndexDocument, PackEntry};
use crate::raw::id_of;
use crate::repository::{TOP, VolumeRepository};

/// Compares trees with the index. It reads each tree once, and no chunk.
pub(crate) struct TreeSurvey<'a> {
    repository: &'a VolumeRepository,
    indexed: Repository<IndexedFullStatus>,
    is_whole: HashMap<TreeId, bool>,
    /// The whole trees below damaged ones.
    remaining_trees: HashSet<TreeId>,
    /// The damaged trees that can be read, and their remaining chunks.
    remaining_blobs: HashSet<DataId>,
}

impl<'a> TreeSurvey<'a> {
    pub fn new(repository: &'a VolumeRepository) -> Result<Self> {
        Ok(Self {
            repository,
            indexed: repository.indexed()?,
            is_whole: HashMap::new(),
            remaining_trees: HashSet::new(),
            remaining_blobs: HashSet::new(),
        })
    }

    pub fn is_whole(&mut self, id: TreeId) -> Result<bool> {
        if let Some(known) = self.is_whole.get(&id) {
            return Ok(*known);
        }

        self.is_whole.insert(id, false);
        let Some(tree) = self.repository.unless_lost(self.indexed.get_tree(&id))? else { return Ok(false) };
        let mut subtrees: Vec<TreeId> = tree.nodes.iter().filter_map(|node| node.subtree).collect();
        let chunks = tree.nodes.into_iter().filter_map(|node| node.content).flatten();
        let (present, lost): (Vec<DataId>, Vec<DataId>) =
            chunks.partition(|id| self.indexed.get_index_entry(id).is_ok());

        let mut is_whole = lost.is_empty();
        for subtree in &subtrees {
            is_whole &= self.is_whole(*subtree)?;
        }

        if !is_whole {
            subtrees.retain(|id| self.is_whole.get(id) == Some(&true));
            self.remaining_trees.extend(subtrees);
            self.remaining_blobs.extend(present.into_iter().chain([DataId::from(*id)]));
        }
        self.is_whole.insert(id, is_whole);
        Ok(is_whole)
    }

    /// Stores a whole tree that refers to all that remains of the damaged ones. rustic's prune refuses those, but keeps
    /// every blob that this one names, whatever its type.
    pub fn store_remains(self) -> Result<TreeId> {
        let node = |name: &str, kind| Node::new_node(OsStr::new(name), kind, Metadata::default());
        let content = Some(self.remaining_blobs.into_iter().collect());
        let mut nodes = vec![Node { content, ..node("blobs", NodeType::File) }];
        for id in self.remaining_trees {
            nodes.push(Node { subtree: Some(id), ..node(id.to_hex().as_str(), NodeType::Dir) });
        }

        let raw = self.repository.raw();
        let json = serde_json::to_vec(&HashMap::from([("nodes", nodes)])).map_err(|_| Error::Encoding)?;
        let blob =
            BlobEntry { id: id_of(&json), kind: BlobType::Tree, offset: 0, length: 0, uncompressed_length: None };
        let pack = PackEntry::write(raw, &[(&blob, &raw.encrypt(&json)?)])?;
        raw.write_document(FileKind::Index, &IndexDocument { packs: vec![pack], ..IndexDocument::default() })?;
        Ok(blob.id.parse::<rustic_core::Id>()?.into())
    }
}

impl VolumeRepository {
    pub(crate) fn has_all_trees(&self, snapshot: &SnapshotFile) -> Result<bool> {
        let indexed = self.indexed_for_writing()?;
        let mut seen = HashSet::new();
        let mut left = vec![snapshot.tree];
        while let Some(id) = left.pop() {
            let Some(tree) = self.unless_lost(indexed.get_tree(&id))? else { return Ok(false) };
            left.extend(tree.nodes.iter().filter_map(|node| node.subtree).filter(|id| seen.insert(*id)));
        }
        Ok(true)
    }

    /// `None` if the chunk is damaged or missing.
    pub(crate) fn chunk(&self, indexed: &Repository<IndexedFullStatus>, id: &DataId) -> Result<Option<bytes::Bytes>> {
        self.unless_lost(indexed.get_blob_cached(&(**id).into(), BlobType::Data))
    }

    /// Reads every file of a copy and checks it against its hashes, as a restore without a disk. `progress` gets the number
    /// of bytes since its last call.
    pub fn verify(&self, time: Timestamp, mut progress: impl FnMut(u64)) -> Result<()> {
        let repository = self.for_reading()?;
        let indexed = repository.indexed()?;
        let top = repository.unless_lost(indexed.node_from_snapshot_and_path(&self.snapshot(time)?, TOP))?;
        let mut left = vec![(PathBuf::from("/"), top.ok_or(Error::NoListOfFiles)?)];
        let mut lost = Vec::new();
        while let Some((path, node)) = left.pop() {
            let mut is_whole = true;
            if let Some(id) = node.subtree {
                let tree = repository.unless_lost(indexed.get_tree(&id))?;
                is_whole = tree.is_some();
                left.extend(tree.into_iter().flat_map(|tree| tree.nodes).map(|it| (path.join(it.name()), it)));
            }

            for id in node.content.iter().flatten() {
                let chunk = repository.chunk(&indexed, id)?.unwrap_or_default();
                is_whole &= id.blob_matches_reader(chunk.len() as u64, &mut &chunk[..]);
                progress(chunk.len() as u64);
            }
            if !is_whole {
                lost.push(path);
            }
        }
        if lost.is_empty() { Ok(()) } else { Err(Error::LostFiles(lost)) }
    }
}

//! Packs and their entries in the index. See <https://restic.readthedocs.io/en/stable/100_references.html#pack-format>.

use rustic_core::repofile::BlobType;
use serde::{Deserialize, Serialize};
use volume_api::files::{FileAction, FileKind};

use crate::error::{Error, Result};
use crate::raw::RawRepository;

/// The bits of a blob's first byte in a header.
const IS_TREE: u8 = 1;
const IS_COMPRESSED: u8 = 2;
/// The nonce and the MAC of the header, and its length.
const FRAME_BYTES: u64 = 36;
/// Keeps a new index file small.
pub(crate) const INDEX_BLOBS_MAX: usize = 20_000;

/// It leaves out rustic's list `packs_to_recover`, from which nothing can read. Those packs count as having no entry, so
/// [`crate::mend`] gives them an ordinary one before each backup and restore.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IndexDocument {
    pub packs: Vec<PackEntry>,
    /// rustic deletes these after a delay.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub packs_to_delete: Vec<PackEntry>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PackEntry {
    pub id: String,
    pub blobs: Vec<BlobEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BlobEntry {
    pub id: String,
    #[serde(rename = "type")]
    pub kind: BlobType,
    pub offset: u32,
    pub length: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncompressed_length: Option<u32>,
}

impl BlobEntry {
    pub fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.length)
    }

    fn header_bytes(&self) -> u64 {
        if self.uncompressed_length.is_some() { 41 } else { 37 }
    }
}

impl PackEntry {
    pub fn expected_size(&self) -> u64 {
        let blobs = self.blobs.iter().map(|blob| u64::from(blob.length) + blob.header_bytes());
        self.size.unwrap_or(blobs.sum::<u64>() + FRAME_BYTES)
    }

    pub fn has_trees(&self) -> bool {
        self.blobs.iter().any(|blob| blob.kind == BlobType::Tree)
    }

    /// Makes the entry from the pack's own header. `None` if that is damaged.
    pub fn read(raw: &RawRepository, id: &str, size: u64) -> Result<Option<Self>> {
        let last = |length: u32| -> Result<Vec<u8>> {
            let offset = u32::try_from(size).ok().and_then(|size| size.checked_sub(length));
            let Some(offset) = offset else { return Ok(Vec::new()) };
            let reply = raw.request(FileKind::Pack, id, FileAction::ReadRange { offset, length })?;
            Ok(reply.unwrap_or_default().contents.into())
        };

        let Ok(length) = last(4)?.try_into().map(u32::from_le_bytes) else { return Ok(None) };
        let header = last(length.saturating_add(4))?.get(..length as usize).and_then(|it| raw.decrypt(it));
        let blobs = header.as_deref().and_then(parse_header);
        Ok(blobs.map(|blobs| Self { id: id.to_owned(), blobs, ..Self::default() }))
    }

    /// Stores encrypted blobs as a new pack. Their offsets and lengths follow from the bytes.
    pub fn write(raw: &RawRepository, blobs: &[(&BlobEntry, &[u8])]) -> Result<Self> {
        let mut entry = Self::default();
        let mut pack = Vec::new();
        let mut header = Vec::new();
        for (blob, bytes) in blobs {
            let blob = BlobEntry { offset: pack.len() as u32, length: bytes.len() as u32, ..(*blob).clone() };
            let kind = if blob.kind == BlobType::Tree { IS_TREE } else { 0 };
            header.push(kind | blob.uncompressed_length.map_or(0, |_| IS_COMPRESSED));
            header.extend(blob.length.to_le_bytes());
            header.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
            header.extend(hex::decode(&blob.id).map_err(|_| Error::Encoding)?);
            pack.extend_from_slice(bytes);
            entry.blobs.push(blob);
        }

        let header = raw.encrypt(&header)?;
        pack.extend_from_slice(&header);
        pack.extend((header.len() as u32).to_le_bytes());
        entry.id = raw.write(FileKind::Pack, pack.into())?;
        Ok(entry)
    }

    /// Stores the intact blobs of a damaged pack as a new one. `None` if it has none.
    pub fn rescue(&self, raw: &RawRepository, contents: &[u8]) -> Result<Option<Self>> {
        let present =
            self.blobs.iter().filter_map(|it| Some((it, contents.get(it.offset as usize..it.end() as usize)?)));
        let intact: Vec<_> = present.filter(|(_, bytes)| raw.decrypt(bytes).is_some()).collect();
        if intact.is_empty() { Ok(None) } else { Self::write(raw, &intact).map(Some) }
    }
}

fn parse_header(mut header: &[u8]) -> Option<Vec<BlobEntry>> {
    let number = |rest: &mut &[u8]| Some(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?));
    let mut blobs = Vec::new();
    let mut offset = 0u32;
    while let Some(bits) = header.split_off_first() {
        let kind = if bits & IS_TREE == 0 { BlobType::Data } else { BlobType::Tree };
        let length = number(&mut header)?;
        let uncompressed_length = if bits & IS_COMPRESSED == 0 { None } else { Some(number(&mut header)?) };
        blobs.push(BlobEntry { id: hex::encode(header.split_off(..32)?), kind, offset, length, uncompressed_length });
        offset = offset.checked_add(length)?;
    }
    Some(blobs)
}

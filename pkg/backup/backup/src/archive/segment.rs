//! The format of a segment: the changes of some seconds, for a restore to a moment.
//!
//! It has the frames of a snapshot behind the text `coracle-changes1`: a header with the list of [`SegmentStep`]s, the records of
//! all steps in order, and the end. A record with an empty value is a deletion.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use mvcc::Record;
use serde::{Deserialize, Serialize};

use super::frame::{FrameKind, FrameReader, FrameWriter};
use super::read::{expect, json, part};
use super::write::{FRAME_BYTES, put_pair};
use super::{ArchiveError, EndFrame, Files};

const MAGIC: &[u8; 16] = b"coracle-changes1";

/// A step from one state of the cluster to a later one.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct SegmentStep {
    /// The revisions before and after.
    pub from: u64,
    pub to: u64,
    /// Its changes happened between these Unix times, in milliseconds.
    pub begun: i64,
    pub ended: i64,
    /// The digest of the state after it.
    pub digest: String,
    /// The keys and the token, if they may have changed. Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Files>,
    /// The last change of each key.
    #[serde(skip)]
    pub changes: Vec<KeyChange>,
}

#[derive(Clone)]
pub enum KeyChange {
    Put(Arc<Record>),
    Delete(Bytes),
}

impl KeyChange {
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Put(record) => record.key(),
            Self::Delete(key) => key,
        }
    }
}

pub fn write(output: impl Write, steps: &[SegmentStep]) -> io::Result<()> {
    let mut frames = FrameWriter::new(output);
    frames.raw(MAGIC)?;
    let counted: Vec<_> = steps.iter().map(|step| (step.changes.len(), step)).collect();
    frames.push(FrameKind::Header, &serde_json::to_vec(&counted)?)?;
    let mut buffer = Vec::new();
    let mut value = Vec::new();
    let mut records = 0;
    for change in steps.iter().flat_map(|step| &step.changes) {
        value.clear();
        if let KeyChange::Put(record) = change {
            record.encode(&mut value);
        }
        put_pair(&mut buffer, change.key(), &value);
        records += 1;
        if buffer.len() >= FRAME_BYTES {
            frames.push(FrameKind::Records, &buffer)?;
            buffer.clear();
        }
    }
    frames.push(FrameKind::Records, &buffer)?;
    let end = EndFrame { records, sha256: frames.sha256() };
    frames.push(FrameKind::End, &serde_json::to_vec(&end)?)
}

/// Reads a segment. Returns it only if all checksums match.
pub fn read(input: impl Read) -> Result<Vec<SegmentStep>, ArchiveError> {
    let mut reader = FrameReader::new(input);
    let mut magic = [0; MAGIC.len()];
    if !reader.raw(&mut magic)? || magic != *MAGIC {
        return Err(ArchiveError::Foreign);
    }
    let counted: Vec<(usize, SegmentStep)> = json(&expect(&mut reader, FrameKind::Header)?)?;
    let mut changes = Vec::new();
    let last = loop {
        let frame = reader.next()?;
        if frame.kind != FrameKind::Records {
            break frame;
        }
        let mut rest = Bytes::copy_from_slice(&frame.contents);
        while !rest.is_empty() {
            let (key, value) = part(&mut rest).zip(part(&mut rest)).ok_or_else(|| frame.damaged("a record is cut"))?;
            changes.push(match value.is_empty() {
                true => KeyChange::Delete(key),
                false => KeyChange::Put(Arc::new(Record::decode(&key, value).map_err(|error| frame.damaged(error))?)),
            });
        }
    };
    if json::<EndFrame>(&last)? != (EndFrame { records: changes.len() as u64, sha256: last.sha256_before.clone() }) {
        return Err(last.damaged("the data before it has changed"));
    }
    reader.end()?;
    let mut changes = changes.into_iter();
    Ok(counted
        .into_iter()
        .map(|(count, step)| SegmentStep { changes: changes.by_ref().take(count).collect(), ..step })
        .collect())
}

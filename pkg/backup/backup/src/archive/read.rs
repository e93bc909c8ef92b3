use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use mvcc::{Record, SnapshotBuilder};
use serde::de::DeserializeOwned;

use super::frame::{ArchiveFrame, FrameKind, FrameReader};
use super::{
    ALL_KEYS, Archive, ArchiveError, EndFrame, FORMAT, Files, KeyFilter, MAGIC, OmittedRecords, SnapshotHeader,
};

/// Reads a snapshot. Returns it only if all checksums match.
pub fn read(input: impl Read) -> Result<Archive, ArchiveError> {
    read_part(input, ALL_KEYS)
}

/// Checks the whole snapshot, and keeps the records that `filter` chooses.
pub fn read_part(input: impl Read, filter: KeyFilter<'_>) -> Result<Archive, ArchiveError> {
    let mut builder = SnapshotBuilder::default();
    let mut omitted = OmittedRecords::default();
    let visit = |record: Record| if filter(record.key()) { builder.push(record) } else { omitted.put(&record) };
    let (header, files) = walk(input, visit, |_| Ok(()))?;
    let state = builder.finish(header.revision);
    Ok(Archive { header, files, state, omitted: Arc::new(omitted) })
}

/// Checks a snapshot without keeping its contents. `step` gets the number of records read, and can stop the check.
pub fn check(input: impl Read, step: impl FnMut(u64) -> io::Result<()>) -> Result<SnapshotHeader, ArchiveError> {
    walk(input, drop, step).map(|(header, _)| header)
}

/// Reads only the header.
pub fn read_header(input: impl Read) -> Result<SnapshotHeader, ArchiveError> {
    begin(&mut FrameReader::new(input))
}

fn begin(reader: &mut FrameReader<impl Read>) -> Result<SnapshotHeader, ArchiveError> {
    let mut magic = [0; MAGIC.len()];
    if !reader.raw(&mut magic)? || magic != *MAGIC {
        return Err(ArchiveError::Foreign);
    }
    let mut format = [0; 4];
    if !reader.raw(&mut format)? {
        return Err(ArchiveError::Foreign);
    }
    match u32::from_le_bytes(format) {
        FORMAT => json(&expect(reader, FrameKind::Header)?),
        other => Err(ArchiveError::Format(other)),
    }
}

fn walk(
    input: impl Read,
    mut visit: impl FnMut(Record),
    mut step: impl FnMut(u64) -> io::Result<()>,
) -> Result<(SnapshotHeader, Files), ArchiveError> {
    let mut reader = FrameReader::new(input);
    let header = begin(&mut reader)?;
    let files = json(&expect(&mut reader, FrameKind::Keys)?)?;
    let mut records = 0;
    loop {
        let frame = reader.next()?;
        match frame.kind {
            FrameKind::Records => {
                records += read_records(&frame, &mut visit)?;
                step(records)?;
            }
            FrameKind::End => {
                let end: EndFrame = json(&frame)?;
                if end != (EndFrame { records, sha256: frame.sha256_before.clone() }) || header.objects != records {
                    return Err(frame.damaged("the data before it has changed"));
                }
                reader.end()?;
                return Ok((header, files));
            }
            _ => return Err(frame.damaged("an unexpected frame")),
        }
    }
}

pub(super) fn expect(reader: &mut FrameReader<impl Read>, kind: FrameKind) -> Result<ArchiveFrame, ArchiveError> {
    let frame = reader.next()?;
    if frame.kind != kind {
        return Err(frame.damaged("an unexpected frame"));
    }
    Ok(frame)
}

pub(super) fn json<T: DeserializeOwned>(frame: &ArchiveFrame) -> Result<T, ArchiveError> {
    apimachinery::json::from_slice(&frame.contents).map_err(|error| frame.damaged(error))
}

fn read_records(frame: &ArchiveFrame, visit: &mut impl FnMut(Record)) -> Result<u64, ArchiveError> {
    let mut rest = Bytes::copy_from_slice(&frame.contents);
    let mut records = 0;
    while !rest.is_empty() {
        let key = part(&mut rest).ok_or_else(|| frame.damaged("a record has no key"))?;
        let value = part(&mut rest).ok_or_else(|| frame.damaged("a record has no value"))?;
        visit(Record::decode(&key, value).map_err(|error| frame.damaged(error))?);
        records += 1;
    }
    Ok(records)
}

pub(super) fn part(input: &mut Bytes) -> Option<Bytes> {
    let length = input.try_get_u32_le().ok()? as usize;
    (length <= input.len()).then(|| input.split_to(length))
}

use std::io::{self, Write};

use super::frame::{FrameKind, FrameWriter};
use super::{EndFrame, FORMAT, MAGIC, SnapshotContents, SnapshotHeader};

/// A frame of records is complete when it reaches this size.
pub(super) const FRAME_BYTES: usize = 256 << 10;

/// Writes a snapshot record by record, without copying the state. `step` gets the number of records written, and can
/// stop it.
pub fn write(
    output: impl Write,
    contents: &SnapshotContents,
    mut step: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<SnapshotHeader> {
    let SnapshotContents { header, files, state } = contents;
    let header = SnapshotHeader { revision: state.revision().get(), objects: state.len() as u64, ..header.clone() };
    let mut frames = FrameWriter::new(output);
    frames.raw(MAGIC)?;
    frames.raw(&FORMAT.to_le_bytes())?;
    frames.push(FrameKind::Header, &serde_json::to_vec(&header)?)?;
    frames.push(FrameKind::Keys, &serde_json::to_vec(files)?)?;
    let mut buffer = Vec::new();
    let mut value = Vec::new();
    let mut records = 0;
    for record in state.range(b"", None) {
        value.clear();
        record.encode(&mut value);
        put_pair(&mut buffer, record.key(), &value);
        records += 1;
        if buffer.len() >= FRAME_BYTES {
            frames.push(FrameKind::Records, &buffer)?;
            buffer.clear();
            step(records)?;
        }
    }
    if !buffer.is_empty() {
        frames.push(FrameKind::Records, &buffer)?;
    }
    step(records)?;
    let end = EndFrame { records, sha256: frames.sha256() };
    frames.push(FrameKind::End, &serde_json::to_vec(&end)?)?;
    Ok(header)
}

pub(super) fn put_pair(buffer: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    for part in [key, value] {
        buffer.extend((part.len() as u32).to_le_bytes());
        buffer.extend(part);
    }
}

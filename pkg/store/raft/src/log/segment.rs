//! Names of segment files, and preparation of a spare one.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{Disk, DiskFile, write_again};

const SUFFIX: &str = ".log";
/// The file that becomes the next segment.
pub(super) const SPARE: &str = "spare.log.new";

pub(super) fn name(id: u64) -> String {
    format!("{id:016}{SUFFIX}")
}

/// The number of a segment file; `None` for other files.
pub(super) fn id_of(name: &str) -> Option<u64> {
    name.strip_suffix(SUFFIX).filter(|digits| digits.len() == 16)?.parse().ok()
}

pub(super) fn read(file: &dyn DiskFile) -> io::Result<Bytes> {
    let mut content = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(0, &mut content)?;
    Ok(content.into())
}

/// Creates the spare file with all its blocks on disk: writing into it later needs no space and little bookkeeping.
pub(super) fn prepare_spare(disk: &dyn Disk, bytes: u64) -> io::Result<Arc<dyn DiskFile>> {
    let file = disk.open(SPARE, true)?;
    if file.len()? == bytes {
        // A previous run has left it, and may have died before the length was on disk.
        write_again(&*file, bytes - 1..bytes)?;
        return Ok(file);
    }
    if let Err(error) = fill(&*file, bytes) {
        // A partial spare would only take up space.
        let _ = disk.remove(SPARE);
        return Err(error);
    }
    Ok(file)
}

/// Writes one page at a time. Linux keeps a large write in one large folio, and counts all of it as written again
/// (`/proc/<pid>/io`, dirty memory) when a frame of a few hundred bytes is written into it later.
fn fill(file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
    let zeros = [0; 4096];
    let mut at = 0;
    while at < bytes {
        let length = zeros.len().min((bytes - at) as usize);
        file.write_at(at, &zeros[..length])?;
        at += length as u64;
    }
    file.set_len(bytes)?;
    file.sync_data()
}

/// Turns an unneeded segment into the spare. Its old frames belong to another segment number.
pub(super) fn recycle(disk: &dyn Disk, id: u64) -> io::Result<()> {
    disk.rename(&name(id), SPARE)
}

/// Removes the files of all segments before `id`, oldest first. Durable on return.
pub(super) fn remove_before(disk: &dyn Disk, id: u64) -> io::Result<()> {
    let mut earlier: Vec<u64> =
        disk.list()?.iter().filter_map(|name| id_of(name)).filter(|found| *found < id).collect();
    earlier.sort();
    earlier.into_iter().try_for_each(|id| disk.remove(&name(id)))?;
    disk.sync()
}

//! A restore into a directory of its own, to learn whether it works.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use crate::timeline::ReplacedCluster;
use crate::{Archive, Error, rehearsal, restore};

/// Fails unless `directory` is missing or empty, so that a drill never replaces a server's data.
pub fn check_unused(directory: &Path) -> Result<(), Error> {
    match fs::read_dir(directory).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::NotEmpty(directory.to_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Error::io(directory)(error)),
    }
}

/// Restores into an unused `data_dir` as a rehearsal, and returns the state that a server finds there at its start.
pub fn restore_and_open(
    source: (&Path, Archive),
    replaces: Option<Vec<ReplacedCluster>>,
    data_dir: &Path,
    now: u64,
) -> Result<mvcc::Snapshot, Error> {
    check_unused(data_dir)?;
    rehearsal::mark(data_dir)?;
    let restored = restore::restore(source, replaces, data_dir, now, &mut drop)?;
    let db = data_dir.join("server/db");
    let state = raft::offline::read(&db)?.state;
    if state.digest() != restored.digest {
        let detail = "it differs from the backup that was written to it".to_owned();
        return Err(raft::OpenError::Corrupt { path: db, detail }.into());
    }
    Ok(state)
}

//! Reads a store that a reset, a restore or a new join has set aside, as if it were a snapshot.

use std::fs;
use std::path::{Path, PathBuf};

use raft::offline::{self, StoreOwner};

use crate::archive::{Archive, SnapshotHeader};
use crate::restore::TOKEN;
use crate::{Error, StoreTimeline, directory};

/// The store in `directory`, which is a former server's directory or a store alone.
fn store_in(directory: &Path) -> Option<PathBuf> {
    let candidates = [directory.join("db"), directory.to_owned()];
    candidates.into_iter().find(|path| path.is_dir() && !matches!(offline::owner(path), Ok(None)))
}

pub fn is_in(directory: &Path) -> bool {
    store_in(directory).is_some()
}

/// The directory with the keys of a store. A reset sets only the store aside, so the server that has gone on has its keys.
fn keys_of(store: &Path, owner: &StoreOwner) -> Option<PathBuf> {
    let parent = store.parent()?;
    let is_heir = |server: &PathBuf| {
        let heir = offline::owner(&server.join("db")).ok().flatten();
        heir.is_some_and(|heir| heir.cluster.iter().chain(&heir.earlier).any(|id| Some(*id) == owner.cluster))
    };
    [parent.to_owned(), parent.join("server")].into_iter().find(is_heir)
}

/// Everything in the log counts, as in a reset. The time is that of the name, at which the store was set aside.
pub fn open(directory: &Path) -> Result<Archive, Error> {
    let directory = &fs::canonicalize(directory).map_err(Error::io(directory))?;
    let store = store_in(directory).ok_or_else(|| Error::NoOldStore(directory.clone()))?;
    let found = offline::salvage(&store)?;
    let cluster = found.owner.cluster.ok_or_else(|| Error::NoOldStore(directory.clone()))?;
    let server = keys_of(&store, &found.owner).ok_or_else(|| Error::NoKeys(directory.clone()))?;

    let mut files = pki::KeySet::files_in(&server.join("tls"))?;
    let token = server.join(TOKEN);
    files.push((TOKEN.to_owned(), fs::read_to_string(&token).map_err(Error::io(&token))?));

    let StoreTimeline { earlier, start, .. } =
        StoreTimeline::in_state(cluster, found.owner.earlier.clone(), &found.state);
    let header = SnapshotHeader {
        created: directory::time_of(&directory.to_string_lossy()).unwrap_or(0),
        revision: found.state.revision().get(),
        objects: found.state.len() as u64,
        cluster: Some(cluster),
        earlier,
        start,
        ..SnapshotHeader::default()
    };
    Ok(Archive { header, files, state: found.state, omitted: Default::default() })
}

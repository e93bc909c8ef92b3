//! The archives in `agent/images`, and the record of the images that no registry can bring back.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use component_base::watcher::{FolderWatcher, WatchFlags};
use cri::ImageService;
use cri::containerd::Containerd;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Error, name_by_id, one};

const OF_FOLDER: &str = "imported-images.json";
/// Another file, because another process writes it.
const OF_COMMANDS: &str = "imported-by-command.json";

/// The result of importing a file, so that it is not imported again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    size: u64,
    modified_seconds: u64,
    #[serde(default)]
    modified_nanos: u32,
    names: Vec<String>,
}

/// Imports the archives in `folder`, and those that arrive later. Calls `imported` after each round.
pub async fn follow(
    containerd: &Containerd,
    images: &Arc<dyn ImageService>,
    folder: &Path,
    root_dir: &Path,
    imported: impl Fn(),
) {
    let events = WatchFlags::CLOSE_WRITE | WatchFlags::MOVED_TO;
    let watcher = fs::create_dir_all(folder).and_then(|()| FolderWatcher::new(folder, events));
    loop {
        import_all(containerd, &**images, folder, &root_dir.join(OF_FOLDER)).await;
        imported();
        let changed = match &watcher {
            Ok(watcher) => watcher.changed().await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = changed {
            tracing::warn!(folder = %folder.display(), error, "cannot watch for new image archives");
            return std::future::pending().await;
        }
    }
}

/// Imports all new or changed archives. Broken ones are logged and skipped.
async fn import_all(containerd: &Containerd, images: &dyn ImageService, folder: &Path, records: &Path) {
    let mut known: BTreeMap<PathBuf, Record> = read(records);
    let mut files: Vec<PathBuf> = fs::read_dir(folder).into_iter().flatten().flatten().map(|e| e.path()).collect();
    files.retain(|path| is_archive(path));
    files.sort();
    for path in files {
        let Ok(mut record) = stamp(&path) else { continue };
        let before = known.get(&path).filter(|before| Record { names: Vec::new(), ..(*before).clone() } == record);
        if let Some(before) = before
            && matches!(are_present(containerd, images, &before.names).await, Ok(true))
        {
            continue;
        }
        let started = std::time::Instant::now();
        match one(containerd, images, &path, Arc::new(|_, _| {})).await {
            Ok(names) => {
                tracing::info!(path = %path.display(), ?names, took = ?started.elapsed(), "images imported");
                record.names = names;
                known.insert(path, record);
            }
            Err(error) => tracing::error!(path = %path.display(), %error, "skipping archive that cannot be imported"),
        }
    }
    if let Ok(text) = serde_json::to_vec(&known) {
        let _ = fs::write(records, text);
    }
}

/// The names of imported images. They cannot be pulled again, so they are never garbage collected.
pub fn imported(root_dir: &Path) -> HashSet<String> {
    let of_folder: BTreeMap<PathBuf, Record> = read(&root_dir.join(OF_FOLDER));
    let of_commands: BTreeSet<String> = read(&root_dir.join(OF_COMMANDS));
    of_folder.into_values().flat_map(|record| record.names).chain(of_commands).collect()
}

/// Protects images that a command has imported from garbage collection.
pub fn keep(root_dir: &Path, names: &[String]) -> Result<(), pki::Error> {
    let file = root_dir.join(OF_COMMANDS);
    let mut all: BTreeSet<String> = read(&file);
    all.extend(names.iter().cloned());
    pki::write_private(&file, serde_json::json!(all).to_string().as_bytes())
}

/// An unreadable record counts as empty, so that all archives are imported again.
fn read<T: DeserializeOwned + Default>(file: &Path) -> T {
    fs::read(file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

fn is_archive(path: &Path) -> bool {
    let name = path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
    [".tar", ".tar.gz", ".tgz", ".tar.zst"].iter().any(|suffix| name.ends_with(suffix))
}

fn stamp(path: &Path) -> io::Result<Record> {
    let metadata = fs::metadata(path)?;
    let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let (modified_seconds, modified_nanos) = (modified.as_secs(), modified.subsec_nanos());
    Ok(Record { size: metadata.len(), modified_seconds, modified_nanos, names: Vec::new() })
}

/// Also names the images by their ids, which earlier versions did not.
async fn are_present(containerd: &Containerd, images: &dyn ImageService, names: &[String]) -> Result<bool, Error> {
    for name in names {
        let Some(target) = containerd.image(name).await? else { return Ok(false) };
        name_by_id(containerd, images, name, &target).await?;
    }
    Ok(true)
}

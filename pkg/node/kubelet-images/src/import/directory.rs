//! The archives and lists of images in `agent/images`, and the record of the images that no registry can bring back.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use apimachinery::image::stored_name;
use apimachinery::json;
use apimachinery::text::{SettingsError, read_settings};
use component_base::lasting::ProblemKind;
use component_base::task::spawn_blocking;
use component_base::watcher::PathWatcher;
use component_base::{durable, files};
use cri::ImageService;
use cri::containerd::Containerd;
use kubelet_base::warn_once;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::compression::ENDINGS;
use super::{Error, add_archive, add_other_names, read_archive};

const OF_DIRECTORY: &str = "imported-images.json";
/// Another file, because another process writes it.
const OF_COMMANDS: &str = "imported-by-command.json";

const NOT_IMPORTED: ProblemKind = ProblemKind::standing(
    "ImagesNotImported",
    "Copy that file there again, or move it away. The node reads it again by itself.",
);

/// The result of importing a file, so that it is not imported again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ImportRecord {
    size: u64,
    modified_seconds: u64,
    #[serde(default)]
    modified_nanos: u32,
    names: Vec<String>,
}

/// Imports the archives in `directory`, and those that arrive later. After each round, `listed` gets the images of all lists.
pub async fn follow(
    containerd: &Containerd,
    images: &dyn ImageService,
    directory: &Path,
    root_dir: &Path,
    mut listed: impl FnMut(BTreeSet<String>),
) {
    let watcher = fs::create_dir_all(directory).and_then(|()| PathWatcher::new([directory]));
    if let Err(error) = complete_names(containerd, images, root_dir).await {
        tracing::warn!(%error, "cannot name the imported images by their digests");
    }
    loop {
        listed(import_all(containerd, images, files(directory), root_dir).await);
        let changed = match &watcher {
            Ok(watcher) => watcher.changed().await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = changed {
            tracing::warn!(directory = %directory.display(), error, "cannot watch for new image archives");
            return std::future::pending().await;
        }
    }
}

fn is_list(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "txt")
}

/// The archives and lists in `directory`. Everything else is named in the log.
fn files(directory: &Path) -> BTreeMap<PathBuf, ImportRecord> {
    let mut files = BTreeMap::new();
    for path in
        files::or_problem(directory, fs::read_dir(directory)).into_iter().flatten().flatten().map(|entry| entry.path())
    {
        match stamp(&path) {
            Ok(record) => drop(files.insert(path, record)),
            Err(error) => warn_once!(&path, error, path = %path.display(), "skipping a file in the images directory"),
        }
    }
    files
}

/// The images of a list, which has one on each line.
fn read_list(path: &Path) -> Result<Vec<String>, SettingsError> {
    let text = read_settings(fs::File::open(path)?)?;
    let mut names = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        let name = text.split('#').next().unwrap_or_default().trim();
        match stored_name(name) {
            Some(name) => names.push(name),
            None if name.is_empty() => {}
            None => warn_once!(path, "not the name of an image", path = %path.display(), line, "skipping a line"),
        }
    }
    Ok(names)
}

/// Imports all new or changed archives, and returns the images of the lists. Broken files are logged and skipped.
async fn import_all(
    containerd: &Containerd,
    images: &dyn ImageService,
    files: BTreeMap<PathBuf, ImportRecord>,
    root_dir: &Path,
) -> BTreeSet<String> {
    let records = root_dir.join(OF_DIRECTORY);
    let mut known: BTreeMap<PathBuf, ImportRecord> = read(&records);
    // A registry can bring these back, so they are kept only while they are listed.
    known.retain(|path, _| !is_list(path));
    NOT_IMPORTED.end_all();
    for (path, mut record) in files {
        if is_list(&path) {
            match read_list(&path) {
                Ok(names) => drop(known.insert(path, ImportRecord { names, ..record })),
                Err(error) => tracing::error!(path = %path.display(), %error, "skipping list that cannot be read"),
            }
            continue;
        }
        let before =
            known.get(&path).filter(|before| ImportRecord { names: Vec::new(), ..(*before).clone() } == record);
        if let Some(before) = before
            && matches!(are_present(containerd, &before.names).await, Ok(true))
        {
            continue;
        }
        let started = std::time::Instant::now();
        let import =
            async { add_archive(containerd, images, read_archive(&path, root_dir).await?, Arc::new(|_, _| {})).await };
        match import.await {
            Ok(names) => {
                tracing::info!(path = %path.display(), ?names, took = ?started.elapsed(), "images imported");
                record.names = names;
                known.insert(path, record);
            }
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "skipping archive that cannot be imported");
                let file = path.display().to_string();
                NOT_IMPORTED.note(&file, format_args!("it cannot import the images of {file}: {error}"));
            }
        }
    }
    // An unreadable record stays, because it may name the images of archives that are gone. A damaged one is replaced.
    if files::read(&records).is_ok()
        && read_whole(&records).ok().as_ref() != Some(&known)
        && let Ok(text) = serde_json::to_vec(&known)
        && let Ok(Err(error)) = spawn_blocking(move || durable::write_private(&records, &text)).await
    {
        warn_once!((), error, "cannot record the imported archives, so the next start imports them again");
    }
    known.into_iter().filter(|(path, _)| is_list(path)).flat_map(|(_, record)| record.names).collect()
}

/// The names of imported and listed images, which are never garbage collected. Fails if a record is unreadable or damaged.
pub fn imported(root_dir: &Path) -> io::Result<HashSet<String>> {
    let of_directory: BTreeMap<PathBuf, ImportRecord> = read_whole(&root_dir.join(OF_DIRECTORY))?;
    let of_commands: BTreeSet<String> = read_whole(&root_dir.join(OF_COMMANDS))?;
    Ok(of_directory.into_values().flat_map(|record| record.names).chain(of_commands).collect())
}

fn read_whole<T: DeserializeOwned + Default>(file: &Path) -> io::Result<T> {
    let parsed = fs::read(file).and_then(|text| Ok(json::from_slice::<T>(&text)?));
    Ok(files::optional(file, parsed)?.unwrap_or_default())
}

pub(crate) fn imported_by_command(root_dir: &Path) -> BTreeSet<String> {
    read(&root_dir.join(OF_COMMANDS))
}

/// The file in the images directory that brings an image.
pub(super) fn file_with(root_dir: &Path, name: &str) -> Option<PathBuf> {
    let records: BTreeMap<PathBuf, ImportRecord> = read(&root_dir.join(OF_DIRECTORY));
    let has_it = |(path, record): &(PathBuf, ImportRecord)| record.names.iter().any(|own| own == name) && path.exists();
    records.into_iter().find(has_it).map(|(path, _)| path)
}

/// Changes the record of the images that commands have imported. Commands take turns.
pub(super) fn edit_record(root_dir: &Path, edit: impl FnOnce(&mut BTreeSet<String>)) -> Result<(), Error> {
    let turn = fs::File::open(root_dir).and_then(|directory| directory.lock().map(|()| directory));
    let _turn = turn.map_err(super::io_error(format!("locking {}", root_dir.display())))?;
    let saved = kubelet_base::checkpoint::try_read(&root_dir.join(OF_COMMANDS));
    let mut all = saved.map_err(super::io_error("noting the imported images".to_owned()))?.unwrap_or_default();
    edit(&mut all);
    Ok(durable::write_private(&root_dir.join(OF_COMMANDS), serde_json::json!(all).to_string().as_bytes())?)
}

/// A damaged record counts as empty, so that all archives are imported again.
fn read<T: DeserializeOwned + Default>(file: &Path) -> T {
    files::or_problem(file, fs::read(file)).and_then(|text| json::from_slice(&text).ok()).unwrap_or_default()
}

/// Fails for anything but an archive or a list.
fn stamp(path: &Path) -> io::Result<ImportRecord> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if !is_list(path) && !ENDINGS.iter().any(|ending| path.to_string_lossy().ends_with(ending)) {
        return Err(io::Error::other(format!("its name does not end in {} or .txt", ENDINGS.join(", "))));
    }
    let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let modified_seconds = modified.as_secs();
    let modified_nanos = modified.subsec_nanos();
    Ok(ImportRecord { size: metadata.len(), modified_seconds, modified_nanos, names: Vec::new() })
}

async fn are_present(containerd: &Containerd, names: &[String]) -> Result<bool, Error> {
    for name in names {
        if containerd.image(name).await?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Adds the names that an import lacks, whose archive may be gone. This is no numbered migration, because it needs containerd.
async fn complete_names(containerd: &Containerd, images: &dyn ImageService, root_dir: &Path) -> Result<(), Error> {
    for name in imported(root_dir).map_err(super::io_error("listing the imported images".to_owned()))? {
        if let Some(target) = containerd.image(&name).await? {
            add_other_names(containerd, images, &name, &target).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_k3s_are_found_and_lists_are_read() {
        let directory = tempfile::tempdir().expect("a directory");
        let known = ["a.tar.bz2", "a.tar.lz4", "a.tbz", "a.txt", "a.tzst"].map(|name| directory.path().join(name));
        for path in known.iter().chain([&directory.path().join("a.zip")]) {
            fs::write(path, "# base\r\n redis:7 \r\n\r\nNot An Image\nreg.example/a # ours").expect("written");
        }
        assert!(files(directory.path()).keys().eq(&known));
        assert_eq!(read_list(&known[3]).expect("read"), ["docker.io/library/redis:7", "reg.example/a:latest"]);
    }

    #[test]
    fn a_record_that_cannot_be_read_does_not_pass_for_an_empty_one() {
        for name in [OF_DIRECTORY, OF_COMMANDS] {
            let root = tempfile::tempdir().expect("a directory");
            let record = root.path().join(name);
            assert!(imported(root.path()).expect("no records").is_empty());
            fs::write(&record, "[\"docker.io/").expect("written");
            assert!(imported(root.path()).expect_err("damaged").to_string().contains(name));
            fs::remove_file(&record).and_then(|()| fs::create_dir(&record)).expect("replaced");
            assert!(imported(root.path()).expect_err("unreadable").to_string().contains(name));
        }
    }
}

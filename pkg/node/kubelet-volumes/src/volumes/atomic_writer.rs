//! Writes volumes whose files change atomically. The files are in a timestamped directory that the symbolic link `..data`
//! points to, and every visible name is a link through `..data`. Replacing that one link changes all files at once, and
//! readers can watch `..data` for it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use component_base::cleanup::remove_tree;

use super::Files;
use super::ownership::{self, FsGroup};

const DATA: &str = "..data";
const DATA_NEW: &str = "..data_tmp";
/// The mode of a file that is only there to be mounted on: the sticky bit, which no content has.
pub const MOUNT_POINT: u32 = 0o1000;

/// The content and mode of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectedFile {
    pub content: Vec<u8>,
    pub mode: u32,
    /// The owner, if it is not root.
    pub user: Option<u32>,
}

/// Files by the one spelling of their path that a directory listing gives.
type CleanFiles<'a> = BTreeMap<String, &'a ProjectedFile>;

/// Makes `directory` contain exactly `files`; does nothing if it already does. `group` is the pod's fsGroup.
pub fn write(directory: &Path, files: &Files, group: Option<FsGroup>) -> io::Result<()> {
    let cleaned = files.iter().map(|(path, file)| Ok((clean(path)?, file)));
    let files = &cleaned.collect::<io::Result<CleanFiles<'_>>>()?;
    fs::create_dir_all(directory)?;
    // A tmpfs keeps its sticky bit, as on Kubernetes.
    let sticky = fs::metadata(directory)?.permissions().mode() & 0o1000;
    fs::set_permissions(directory, fs::Permissions::from_mode(sticky | if group.is_some() { 0o2777 } else { 0o777 }))?;
    if let Some(group) = group {
        lchown(directory, None, Some(group.number()?))?;
    }
    let current = fs::read_link(directory.join(DATA)).ok().map(|name| directory.join(name));
    if let Some(current) = &current
        && holds(current, files, group)?
    {
        // An earlier attempt may have been interrupted before it linked the names.
        return link_names(directory, files);
    }
    let fresh = make_dated(directory)?;
    let written = files.iter().try_for_each(|(path, file)| write_file(&fresh, path, file));
    if let Err(error) = written.and_then(|()| group.map_or(Ok(()), |group| ownership::apply(&fresh, group))) {
        let _ = remove_tree(&fresh);
        return Err(error);
    }
    let _ = fs::remove_file(directory.join(DATA_NEW));
    let name = fresh.file_name().map(PathBuf::from).unwrap_or_default();
    symlink(&name, directory.join(DATA_NEW))?;
    fs::rename(directory.join(DATA_NEW), directory.join(DATA))?;
    link_names(directory, files)?;
    remove_old(directory, &fresh)
}

/// Whether `directory` was ever written completely.
pub fn is_whole(directory: &Path) -> bool {
    directory.join(DATA).is_dir()
}

/// Removes the timestamped directories that are no longer in use.
fn remove_old(directory: &Path, current: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let is_dated = entry.file_name().to_string_lossy().starts_with("..") && entry.file_type()?.is_dir();
        if is_dated && entry.path() != current {
            remove_tree(&entry.path())?;
        }
    }
    Ok(())
}

/// Accepts only relative paths inside of the volume that do not clash with our own names.
fn clean(path: &str) -> io::Result<String> {
    let names: Vec<&str> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    if path.starts_with('/') || names.contains(&"..") || names.first().is_none_or(|first| first.starts_with("..")) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("invalid path {path:?}")));
    }
    Ok(names.join("/"))
}

fn make_dated(directory: &Path) -> io::Result<PathBuf> {
    let now = jiff::Timestamp::now();
    let date = now.strftime("%Y_%m_%d_%H_%M_%S");
    let path = directory.join(format!("..{date}.{:09}{:04}", now.subsec_nanosecond(), rand::random::<u16>() % 10_000));
    fs::create_dir(&path)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}

fn write_file(directory: &Path, path: &str, file: &ProjectedFile) -> io::Result<()> {
    let target = directory.join(path);
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::write(&target, &file.content)?;
    fs::set_permissions(&target, fs::Permissions::from_mode(file.mode & 0o777))?;
    file.user.map_or(Ok(()), |user| lchown(&target, Some(user), None))
}

/// Whether the timestamped directory has exactly these files.
fn holds(directory: &Path, files: &CleanFiles<'_>, group: Option<FsGroup>) -> io::Result<bool> {
    let mut present = BTreeSet::new();
    collect(directory, directory, &mut present)?;
    if present.len() != files.len() || !files.keys().all(|path| present.contains(path)) {
        return Ok(false);
    }
    for (path, file) in files {
        let target = directory.join(path);
        let metadata = fs::metadata(&target)?;
        let given = group.map_or(0, |group| group.bits(false));
        let same_mode = metadata.mode() & 0o700 == (file.mode | given) & 0o700;
        if !same_mode || fs::read(&target)? != file.content {
            return Ok(false);
        }
    }
    Ok(true)
}

fn collect(root: &Path, directory: &Path, into: &mut BTreeSet<String>) -> io::Result<()> {
    let Ok(entries) = fs::read_dir(directory) else {
        return Ok(());
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            collect(root, &entry.path(), into)?;
        } else if entry.metadata()?.mode() & MOUNT_POINT == 0
            && let Ok(path) = entry.path().strip_prefix(root)
        {
            into.insert(path.to_string_lossy().into_owned());
        }
    }
    Ok(())
}

/// Links the visible names (the first component of each path) through `..data`, and removes those that are gone.
fn link_names(directory: &Path, files: &CleanFiles<'_>) -> io::Result<()> {
    let wanted: BTreeSet<&str> = files.keys().filter_map(|path| path.split('/').next()).collect();
    for name in &wanted {
        let link = directory.join(name);
        if fs::symlink_metadata(&link).is_err() {
            symlink(Path::new(DATA).join(name), link)?;
        }
    }
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        // Whatever is not a link is the mount point of another volume.
        if entry.file_type()?.is_symlink() && !name.starts_with("..") && !wanted.contains(name.as_ref()) {
            fs::remove_file(directory.join(name.as_ref()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(list: &[(&str, &str)]) -> Files {
        let file = |content: &str| ProjectedFile { content: content.as_bytes().to_vec(), mode: 0o644, user: None };
        list.iter().map(|(path, content)| ((*path).to_owned(), file(content))).collect()
    }

    fn temporary(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("coracle-{name}-{}", rand::random::<u64>()));
        fs::create_dir_all(&path).expect("a directory");
        path
    }

    #[test]
    fn updates_swap_all_files_and_remove_old_ones() {
        let directory = temporary("atomic");
        write(&directory, &files(&[("a", "1"), ("dir/b", "2")]), None).expect("written");
        let first = fs::read_link(directory.join(DATA)).expect("a link");
        assert_eq!(fs::read_to_string(directory.join("dir/b")).expect("b"), "2");
        write(&directory, &files(&[("a", "1"), ("dir/b", "2")]), None).expect("the same again");
        assert_eq!(fs::read_link(directory.join(DATA)).expect("a link"), first, "nothing changed");
        write(&directory, &files(&[("a", "3")]), None).expect("changed");
        assert_eq!(fs::read_to_string(directory.join("a")).expect("a"), "3");
        assert!(!directory.join("dir").exists() && !directory.join(first).exists());
        fs::remove_dir_all(directory).expect("removed");
    }

    #[test]
    fn what_was_interrupted_is_finished() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = directory.path();
        let both = files(&[("a", "1"), ("b", "2")]);
        // A file and a directory with the same name.
        write(at, &files(&[("a", "1"), ("a/b", "2")]), None).expect_err("it cannot be both");
        assert!(!is_whole(at) && fs::read_dir(at).expect("a list").next().is_none(), "something is left behind");
        write(at, &both, None).expect("written");
        fs::remove_file(at.join("b")).expect("as if it had not come that far");
        fs::create_dir(at.join("..2026_01_01_00_00_00.0")).expect("a directory");
        write(at, &both, None).expect("finished");
        assert!(is_whole(at) && at.join("b").exists());
        write(at, &files(&[("a", "3")]), None).expect("changed");
        let dated = fs::read_dir(at).expect("a list").flatten().filter(|entry| entry.path().is_dir());
        assert_eq!(dated.filter(|entry| !entry.path().is_symlink()).count(), 1);
    }

    #[test]
    fn a_group_may_read_files_and_enter_directories() {
        let directory = tempfile::tempdir().expect("a directory");
        let at = directory.path();
        // A group of the test's user, because only root may assign files to other groups.
        let id = i64::from(fs::metadata(at).expect("it is there").gid());
        let group = Some(FsGroup { id, only_on_mismatch: false, read_only: true });
        let file = ProjectedFile { content: b"1".to_vec(), mode: 0o400, user: None };
        let files = Files::from([("dir/a".to_owned(), file)]);
        write(at, &files, group).expect("written");
        let mode = |path: &str| fs::metadata(at.join(path)).expect("it is there").mode() & 0o7777;
        assert_eq!(["", DATA, "dir", "dir/a"].map(mode), [0o2777, 0o2755, 0o2755, 0o440]);
        let first = fs::read_link(at.join(DATA)).expect("a link");
        write(at, &files, group).expect("the same again");
        assert_eq!(fs::read_link(at.join(DATA)).expect("a link"), first, "nothing changed");
    }

    #[test]
    fn names_that_leave_the_volume_are_refused() {
        let directory = temporary("escape");
        for bad in ["../x", "/etc/x", "..data", "a/../../b", "", ".", "./..data"] {
            assert!(write(&directory, &files(&[(bad, "")]), None).is_err(), "{bad}");
        }
        fs::remove_dir_all(directory).expect("removed");
    }

    #[test]
    fn a_directory_keeps_its_sticky_bit() {
        let root = tempfile::tempdir().expect("a directory");
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o1777)).expect("set");
        write(root.path(), &Files::new(), None).expect("written");
        assert_eq!(fs::metadata(root.path()).expect("it is there").mode() & 0o7777, 0o1777);
    }

    #[test]
    fn every_spelling_of_a_path_gives_the_same_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let versions = ["./a/b", "a//b", "a/./b", "a/b/", "a/b/.", "a/b"].map(|path| {
            write(directory.path(), &files(&[(path, "1")]), None).expect(path);
            assert_eq!(fs::read_to_string(directory.path().join("a/b")).expect(path), "1");
            fs::read_link(directory.path().join(DATA)).expect("a link")
        });
        assert_eq!(BTreeSet::from(versions).len(), 1, "unchanged content was written again");
    }
}

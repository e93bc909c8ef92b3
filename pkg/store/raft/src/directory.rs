//! The data directory: its lock, for one owner at a time, and a marker with the member's identity and the store format.
//!
//! A member is its data directory. Its number is chosen at the first start and never reused, so a removed member can
//! come back only with an empty directory, as a new member.

use std::collections::hash_map::RandomState;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::hash::{BuildHasher, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use component_base::durable;

use crate::disk::is_full;

pub(crate) const MARKER: &str = "FORMAT";
pub(crate) const LOCK: &str = "LOCK";
const MAGIC: &str = "coracle-store";
/// Separates the marker's content from its checksum.
const CHECKSUM: &str = " crc32:";
/// The store format that this version writes; older ones can be read.
///
/// Format 2 added digests to the records of the checkpoint, and a checksum to this marker.
const FORMAT: u32 = 2;
/// The first format whose marker ends with a checksum.
const FORMAT_WITH_CHECKSUM: u32 = 2;

/// What to do about the damaged files of a server.
pub const DAMAGE_REMEDY: &str = "If the cluster has other servers, run `coracle machine rejoin --server \
    https://OTHER_SERVER:6443` here, which loses nothing. On the only server, `coracle recover FILE --to latest` with the \
    recovery file or the directory of the backups takes the newest backup and loses later changes; if just the end of the log \
    is lost, `coracle server --cluster-reset` keeps the rest";

/// Why a data directory cannot be used. Every message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses it.
    #[error("data directory {path} is in use by {owner}: stop that process, or give this one another --data-dir")]
    Locked {
        path: PathBuf,
        /// The other process, as far as known.
        owner: String,
    },
    /// It holds other files than ours.
    #[error(
        "data directory {path} holds files that are not a coracle store ({found}). For a new server, give an empty directory \
         with --data-dir. If a server has run here, its store is damaged. {DAMAGE_REMEDY}"
    )]
    Foreign {
        path: PathBuf,
        /// The file that shows it.
        found: String,
    },
    /// A later version wrote it.
    #[error(
        "data directory {path} has store format {found}, this version knows up to {FORMAT}: start the version that wrote it or a later one"
    )]
    Newer {
        path: PathBuf,
        /// Its format.
        found: u32,
    },
    /// Files are damaged.
    #[error("{path} is damaged: {detail}. Nothing was changed. {DAMAGE_REMEDY}")]
    Corrupt {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong.
        detail: String,
    },
    /// The state does not fit into the memory.
    #[error(
        "the store in {path} needs {} MiB of memory, and this server has {} MiB for everything. Nothing was changed. Give it \
         {} MiB, at least until you have deleted the objects that you no longer need",
        state_bytes >> 20,
        memory_bytes >> 20,
        (state_bytes * 2) >> 20
    )]
    TooLarge { path: PathBuf, state_bytes: u64, memory_bytes: u64 },
    /// No space left.
    #[error("no space left on the disk of {path}: free some space and start again")]
    DiskFull {
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// Permission denied.
    #[error("permission denied for {path}: run as its owner, or change the owner")]
    Permission {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The file system is read-only, usually after errors of its disk.
    #[error("the disk of {path} is read-only: `dmesg` shows its errors; repair it, and mount it again")]
    ReadOnly { path: PathBuf },
    /// Any other failure of the file system.
    #[error("cannot use {path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The group did not come up.
    #[error("the store in {path} did not become ready: {detail}")]
    NotReady {
        path: PathBuf,
        /// The reason.
        detail: String,
    },
}

impl OpenError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            _ if is_full(&source) => Self::DiskFull { path, source },
            io::ErrorKind::PermissionDenied => Self::Permission { path, source },
            io::ErrorKind::ReadOnlyFilesystem => Self::ReadOnly { path },
            _ => Self::Io { path, source },
        }
    }
}

/// A data directory that this process owns for as long as the value lives.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    marker: FormatMarker,
    _lock: File,
}

/// The contents of the marker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormatMarker {
    pub(crate) node_id: u64,
    pub(crate) cluster_id: Option<u64>,
    /// The cluster's previous numbers, from before it was restored or reset, newest first. Servers of those clusters do
    /// not belong to this one.
    pub(crate) earlier: Vec<u64>,
}

impl DataDirectory {
    /// Locks the directory, and creates it if missing.
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        let io = |source| OpenError::io(path, source);
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(io)?;
        refuse_foreign(path)?;
        let mode = fs::metadata(path).map_err(io)?.permissions().mode();
        if mode & 0o077 != 0 {
            fs::set_permissions(path, fs::Permissions::from_mode(0o700)).map_err(io)?;
        }
        let lock = take_lock(path)?;
        let marker = match read_format(path)? {
            Some((FORMAT, known)) => known,
            Some((_, known)) => {
                // Before writing anything that the earlier version does not know.
                write_marker(path, &known)?;
                known
            }
            None => {
                let marker = FormatMarker { node_id: unlikely_twice(), ..FormatMarker::default() };
                write_marker(path, &marker)?;
                marker
            }
        };
        Ok(Self { path: path.to_owned(), marker, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The identity of this member, chosen at its first start.
    pub fn node_id(&self) -> u64 {
        self.marker.node_id
    }

    /// The identity of the cluster; none for a joiner that does not know it yet, and for stores of early versions.
    pub fn cluster_id(&self) -> Option<u64> {
        self.marker.cluster_id
    }

    pub(crate) fn marker(&self) -> &FormatMarker {
        &self.marker
    }
}

/// Refuses a directory without our marker, unless it is empty or holds only what an interrupted first start left.
fn refuse_foreign(path: &Path) -> Result<(), OpenError> {
    let io = |source| OpenError::io(path, source);
    if fs::exists(path.join(MARKER)).map_err(io)? {
        return Ok(());
    }
    let ours = [LOCK.to_owned(), format!("{MARKER}.new")];
    for entry in fs::read_dir(path).map_err(io)? {
        let name = entry.map_err(io)?.file_name().to_string_lossy().into_owned();
        if !ours.contains(&name) && !durable::is_temporary(&name) {
            return Err(OpenError::Foreign {
                path: path.to_owned(),
                found: format!("it contains {name} but no {MARKER}"),
            });
        }
    }
    Ok(())
}

fn take_lock(path: &Path) -> Result<File, OpenError> {
    let name = path.join(LOCK);
    let io = |source| OpenError::io(&name, source);
    let mut lock =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(&name).map_err(io)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(OpenError::Locked { path: path.to_owned(), owner: owner(&mut lock) });
        }
        Err(TryLockError::Error(source)) => return Err(io(source)),
    }
    // The content is for the error message of a second process; the lock itself is the kernel's.
    lock.set_len(0).map_err(io)?;
    match lock.write_all(std::process::id().to_string().as_bytes()) {
        Err(error) if !is_full(&error) => Err(io(error)),
        _ => Ok(lock),
    }
}

/// The process that holds the lock, according to the content of the lock file.
pub(crate) fn owner(lock: &mut File) -> String {
    let mut text = String::new();
    let known = lock.read_to_string(&mut text).ok().and_then(|_| text.trim().parse::<u32>().ok());
    let Some(pid) = known else { return "another process".to_owned() };
    match fs::read_to_string(format!("/proc/{pid}/comm")) {
        Ok(command) => format!("process {pid} ({})", command.trim()),
        Err(_) => format!("process {pid}"),
    }
}

/// A number that is unlikely to occur twice, and never 0. It is not secret.
pub(crate) fn unlikely_twice() -> u64 {
    RandomState::new().build_hasher().finish() | 1
}

fn checksum(text: &str) -> String {
    format!("{:08x}", crc32fast::hash(text.as_bytes()))
}

/// The marker of the directory, or none if it has no marker.
pub(crate) fn read_marker(path: &Path) -> Result<Option<FormatMarker>, OpenError> {
    Ok(read_format(path)?.map(|(_, marker)| marker))
}

/// The format and the rest of the marker.
fn read_format(path: &Path) -> Result<Option<(u32, FormatMarker)>, OpenError> {
    let name = path.join(MARKER);
    let text = match fs::read(&name) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io(&name, error)),
    };
    let mut words = text.split_ascii_whitespace();
    let foreign = || OpenError::Foreign { path: path.to_owned(), found: format!("{MARKER} is from another program") };
    if words.next() != Some(MAGIC) {
        return Err(foreign());
    }
    let format = words.next().and_then(|word| word.parse().ok()).ok_or_else(foreign)?;
    if format > FORMAT {
        return Err(OpenError::Newer { path: path.to_owned(), found: format });
    }
    let corrupt = |detail: &str| OpenError::Corrupt { path: name.clone(), detail: detail.to_owned() };
    let said = text.trim_end().rsplit_once(CHECKSUM);
    if (format >= FORMAT_WITH_CHECKSUM || said.is_some()) && said.is_none_or(|(text, sum)| sum != checksum(text)) {
        return Err(corrupt("it does not match its checksum"));
    }
    let mut numbers = words.map_while(|word| u64::from_str_radix(word, 16).ok());
    let corrupt = || corrupt("it names no member");
    let node_id = numbers.next().ok_or_else(corrupt)?;
    let cluster_id = numbers.next();
    Ok(Some((format, FormatMarker { node_id, cluster_id, earlier: numbers.collect() })))
}

/// Writes the marker, which assigns the directory to a member, and to a cluster if it has one.
pub(crate) fn write_marker(path: &Path, marker: &FormatMarker) -> Result<(), OpenError> {
    let numbers = [marker.node_id].into_iter().chain(marker.cluster_id).chain(marker.earlier.iter().copied());
    let numbers: String = numbers.map(|id| format!(" {id:016x}")).collect();
    let text = format!("{MAGIC} {FORMAT}{numbers}");
    let line = format!("{text}{CHECKSUM}{}\n", checksum(&text));
    durable::write_private(&path.join(MARKER), line.as_bytes()).map_err(|error| OpenError::io(path, error.cause))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_one_owner_and_keeps_its_identity() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("db");
        let first = DataDirectory::open(&path).unwrap();
        let node_id = first.node_id();
        let error = DataDirectory::open(&path).unwrap_err().to_string();
        assert!(error.contains(&format!("process {}", std::process::id())), "{error}");
        drop(first);
        let again = DataDirectory::open(&path).unwrap();
        assert_eq!((again.node_id(), again.cluster_id()), (node_id, None));
        let marker = FormatMarker { node_id, cluster_id: Some(7), earlier: vec![6, 5] };
        write_marker(&path, &marker).unwrap();
        drop(again);
        let again = DataDirectory::open(&path).unwrap();
        assert_eq!((again.node_id(), again.cluster_id()), (node_id, Some(7)));
        assert_eq!(again.marker(), &marker);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        for name in [MARKER, LOCK] {
            assert_eq!(fs::metadata(path.join(name)).unwrap().permissions().mode() & 0o777, 0o600, "{name}");
        }
    }

    #[test]
    fn every_flipped_bit_of_the_marker_is_noticed_and_one_of_the_first_version_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let name = directory.path().join(MARKER);
        let marker = FormatMarker { node_id: 0x1234, cluster_id: Some(7), earlier: vec![6] };
        write_marker(directory.path(), &marker).unwrap();
        let text = fs::read(&name).unwrap();
        for bit in 0..(text.len() - 1) * 8 {
            let mut flipped = text.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&name, &flipped).unwrap();
            let found = read_marker(directory.path());
            assert!(found.is_err(), "{:?}: {found:?}", String::from_utf8_lossy(&flipped));
        }
        fs::write(&name, format!("{MAGIC} 1 {:016x} {:016x} {:016x}\n", 0x1234, 7, 6)).unwrap();
        assert_eq!(read_marker(directory.path()).unwrap(), Some(marker.clone()));
        drop(DataDirectory::open(directory.path()).unwrap());
        assert_eq!(fs::read(&name).unwrap(), text, "the previous version no longer starts with it");
    }

    #[test]
    fn what_is_not_ours_is_refused_untouched() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::write(path.join("precious.txt"), "x").unwrap();
        assert!(matches!(DataDirectory::open(path), Err(OpenError::Foreign { .. })));
        assert_eq!(fs::read_dir(path).unwrap().count(), 1);
        fs::remove_file(path.join("precious.txt")).unwrap();

        fs::write(path.join(MARKER), "something else").unwrap();
        assert!(matches!(DataDirectory::open(path), Err(OpenError::Foreign { .. })));
        fs::write(path.join(MARKER), format!("{MAGIC} 999 1")).unwrap();
        assert!(matches!(DataDirectory::open(path), Err(OpenError::Newer { found: 999, .. })));
        fs::write(path.join(MARKER), format!("{MAGIC} 1")).unwrap();
        assert!(matches!(DataDirectory::open(path), Err(OpenError::Corrupt { .. })));
    }
}

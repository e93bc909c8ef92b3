//! Reads a directory that pods can write to. It follows no symbolic link, even one that appears meanwhile.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use volume_api::room::RoomNeed;

use crate::entry::{FileEntry, FileStamp};
use crate::error::{AtPath as _, Error, Result};

pub(crate) const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
pub(crate) const NO_LINKS: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS);
/// The kernel's limits for a path, and for an attribute or the names of all attributes.
const PATH_MAX: usize = 4096;
const ATTRIBUTES_MAX: usize = 1 << 16;

/// The errors for a name that has gone, or that now belongs to another kind of file.
fn is_gone(error: Errno) -> bool {
    matches!(error, Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO)
}

/// The open directory of a volume.
pub(crate) struct SourceTree {
    directory: OwnedFd,
    /// For messages.
    pub path: PathBuf,
}

/// A file that a walk has reached.
pub(crate) struct Visit<'a> {
    parent: &'a OwnedFd,
    name: &'a CStr,
    path: &'a [u8],
    pub stamp: FileStamp,
    /// The least that a copy takes on such a disk. Hard links share it.
    pub room: RoomNeed,
}

impl SourceTree {
    /// Only `root` may contain symbolic links.
    pub fn open(root: &Path, directory: &Path) -> Result<Self> {
        let path = root.join(directory);
        let opened = rustix::fs::open(root, DIRECTORY, Mode::empty())
            .and_then(|root| rustix::fs::openat2(root, directory, DIRECTORY, Mode::empty(), NO_LINKS));
        match opened {
            Err(error) if is_gone(error) => Err(Error::NoDirectory(path)),
            opened => Ok(Self { directory: opened.at("open", &path)?, path }),
        }
    }

    /// When the directory was created, if the file system knows that.
    pub fn born(&self) -> Option<Timestamp> {
        File::from(self.directory.try_clone().ok()?).metadata().ok()?.created().ok()?.try_into().ok()
    }

    /// Writes the file system's changed pages to the disk.
    pub fn sync(&self) -> Result<()> {
        rustix::fs::syncfs(&self.directory).at("sync", &self.path)
    }

    /// `None` if the path no longer leads to this file.
    pub fn open_file(&self, entry: &FileEntry) -> Result<Option<File>> {
        // The name may now be a pipe, which would block.
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
        let opened = rustix::fs::openat2(&self.directory, entry.path(), flags, Mode::empty(), NO_LINKS);
        match opened.and_then(|file| Ok((FileStamp::of(&rustix::fs::fstat(&file)?), file))) {
            Ok((stamp, file)) => Ok((stamp.is_file() && stamp.inode == entry.stamp.inode).then(|| file.into())),
            Err(error) if is_gone(error) => Ok(None),
            Err(error) => Err(error).at("read", &self.path.join(entry.path())),
        }
    }

    /// Visits the volume and all below it, in the order of [`Path`], which is also restic's. It leaves out sockets, and
    /// files that vanish meanwhile.
    pub fn walk(&self, visit: &mut dyn FnMut(&Visit<'_>) -> Result<()>) -> Result<()> {
        self.walk_from(&self.directory, c".", &mut Vec::new(), visit)
    }

    fn walk_from(
        &self,
        parent: &OwnedFd,
        name: &CStr,
        path: &mut Vec<u8>,
        visit: &mut dyn FnMut(&Visit<'_>) -> Result<()>,
    ) -> Result<()> {
        let Some(stat) = self.unless_gone(rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW), path)? else {
            return Ok(());
        };
        let stamp = FileStamp::of(&stat);
        let links = if stamp.is_file() { stamp.links.max(1) } else { 1 };
        let bytes = stamp.size.min(stat.st_blocks as u64 * 512) / links;
        let room = RoomNeed { bytes, inodes: u64::from(links == 1) };
        match stamp.kind() {
            _ if path.len() >= PATH_MAX => return self.unless_gone::<()>(Err(Errno::NAMETOOLONG), path).map(drop),
            FileType::Socket => return Ok(()),
            FileType::Directory => visit(&Visit { parent, name, path, stamp, room })?,
            _ => return visit(&Visit { parent, name, path, stamp, room }),
        }
        let opened = rustix::fs::openat(parent, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty());
        let listed = opened.and_then(|directory| Ok((sorted_names(&directory)?, directory)));
        let Some((names, directory)) = self.unless_gone(listed, path)? else { return Ok(()) };
        let own = path.len();
        for name in names {
            path.extend((own > 0).then_some(b'/').iter().chain(name.to_bytes()));
            self.walk_from(&directory, &name, path, visit)?;
            path.truncate(own);
        }
        Ok(())
    }

    fn unless_gone<T>(&self, outcome: rustix::io::Result<T>, path: &[u8]) -> Result<Option<T>> {
        match outcome {
            Ok(value) => Ok(Some(value)),
            Err(error) if is_gone(error) => Ok(None),
            Err(error) => Err(error).at("read", &self.path.join(OsStr::from_bytes(path))),
        }
    }

    /// Reads the rest of a file's metadata. A file that has just vanished has none; its stamp matches no later walk.
    pub fn entry(&self, visit: &Visit<'_>, is_hot: bool) -> Result<FileEntry> {
        let target = match visit.stamp.kind() {
            FileType::Symlink => rustix::fs::readlinkat(visit.parent, visit.name, Vec::new()).map(CString::into_bytes),
            _ => Ok(Vec::new()),
        };
        // Most kernels have no call for attributes that starts from an open directory.
        let short = Path::new("/proc/self/fd").join(visit.parent.as_raw_fd().to_string());
        let attributes = attributes(&short.join(OsStr::from_bytes(visit.name.to_bytes())));
        Ok(FileEntry {
            path: visit.path.to_vec(),
            stamp: visit.stamp,
            target: self.unless_gone(target, visit.path)?.unwrap_or_default(),
            attributes: self.unless_gone(attributes, visit.path)?.unwrap_or_default(),
            is_hot: is_hot && visit.stamp.is_file(),
        })
    }
}

impl Visit<'_> {
    pub fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(self.path))
    }
}

fn sorted_names(directory: &OwnedFd) -> rustix::io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in rustix::fs::Dir::read_from(directory)? {
        let name = entry?.file_name().to_owned();
        if !matches!(name.to_bytes(), b"." | b"..") {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// The extended attributes, sorted by name.
pub(crate) fn attributes(path: &Path) -> rustix::io::Result<Vec<(String, Vec<u8>)>> {
    // Most files have none, and need no buffers. No name fits into one byte.
    match rustix::fs::llistxattr(path, &mut [0u8; 1]) {
        Ok(_) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        Err(Errno::RANGE) => {}
        Err(error) => return Err(error),
    }
    let mut names = vec![0; ATTRIBUTES_MAX];
    let length = rustix::fs::llistxattr(path, &mut names[..])?;
    let mut value = vec![0; ATTRIBUTES_MAX];
    let mut all = Vec::new();
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        // restic stores the name as text.
        let name = std::str::from_utf8(name).map_err(|_| Errno::ILSEQ)?;
        match rustix::fs::lgetxattr(path, name, &mut value[..]) {
            Err(Errno::NODATA) => {}
            length => all.push((name.to_owned(), value[..length?].to_vec())),
        }
    }
    all.sort();
    Ok(all)
}

//! Creates and removes the directories that serve as volumes.
//!
//! A directory that is mounted anywhere on the machine is not removed. Removal renames the directory at once and then
//! deletes it in the background, one directory at a time; interrupted removals continue at the next start.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use apimachinery::validation::{is_dns1123_label, is_dns1123_subdomain};
use component_base::cleanup::remove_tree;
use component_base::files;
use component_base::task::spawn_blocking;
use kubelet_volumes::volumes::mount_table::is_mounted_anywhere;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use tokio::sync::Semaphore;
use volume_api::location::VolumeLocation;

use crate::followed_cluster::ClusterError;
use crate::kubelet::Kubelet;

/// A directory of the kubelet with one file for each directory that is being removed.
pub const RECORDS: &str = "local-volumes";
/// The prefix of directories that are being removed.
const REMOVED: &str = ".removed-";
const PATH_MAX: usize = 1024;
const DEPTH_MAX: usize = 16;

/// One removal at a time, so that the disk stays available to pods.
static REMOVAL: Semaphore = Semaphore::const_new(1);

/// The reason why a request is refused.
#[derive(Debug, thiserror::Error)]
pub enum LocalVolumeError {
    #[error("{0:?} is not an absolute path of a directory for volumes")]
    Parent(String),
    #[error("{0:?} is not the name of a volume's directory")]
    Name(String),
    #[error("{} is still mounted on this node", .0.display())]
    Mounted(PathBuf),
    #[error("the node's own cluster still has the volume {0}")]
    Wanted(String),
    #[error("the data has changed since the node reported it")]
    Changed,
    #[error("the request cannot be read: {0}")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("the node cannot ask its server for the volume: {0}")]
    Server(#[from] kube::Error),
    #[error(transparent)]
    Copy(#[from] volume_copy::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<rustix::io::Errno> for LocalVolumeError {
    fn from(error: rustix::io::Errno) -> Self {
        Self::Io(error.into())
    }
}

/// Continues the removals that an earlier run did not finish.
pub fn resume(kubelet: &Arc<Kubelet>) {
    let directory = kubelet.config.root_dir.join(RECORDS);
    let Some(records) = files::or_problem(&directory, std::fs::read_dir(&directory)) else { return };
    for record in records.flatten() {
        kubelet.shutdown.spawn(finish(record.path()));
    }
}

/// Deletes the directory that a record names, and then the record.
pub async fn finish(record: PathBuf) {
    let Ok(turn) = REMOVAL.acquire().await else { return };
    let name = record.display().to_string();
    let outcome = spawn_blocking(move || clear(&record)).await;
    if let Err(error) = outcome.unwrap_or_else(|error| Err(io::Error::other(error))) {
        tracing::warn!(record = name, %error, "cannot remove the directory of a volume; retrying at the next start");
    }
    drop(turn);
}

fn clear(record: &Path) -> io::Result<()> {
    let directory = PathBuf::from(std::fs::read_to_string(record)?);
    let is_ours = directory.file_name().is_some_and(|name| name.to_string_lossy().starts_with(REMOVED));
    // A truncated record does not name one of our directories.
    if is_ours {
        remove_tree(&directory)?;
    }
    std::fs::remove_file(record)
}

/// The location of a volume's directory, which may not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeDirectory {
    pub parent: PathBuf,
    pub directory: PathBuf,
}

/// Accepts `pvc-<UID>_<namespace>_<claim>`, and `<namespace>/<claim>` with optional subdirectories.
fn is_volume_name(directory: &[&str]) -> bool {
    let is_claim =
        |namespace: &str, claim: &str| is_dns1123_label(namespace).is_empty() && is_dns1123_subdomain(claim).is_empty();
    let is_plain = |part: &&str| {
        let is_known = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        !part.is_empty() && !part.starts_with('.') && part.chars().all(is_known)
    };
    match directory {
        [name] => {
            let parts: Vec<&str> = name.strip_prefix("pvc-").unwrap_or_default().split('_').collect();
            let is_uid = |uid: &str| uid.len() == 36 && uid.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
            matches!(*parts.as_slice(), [uid, namespace, claim] if is_uid(uid) && is_claim(namespace, claim))
        }
        [namespace, claim, below @ ..] => {
            is_claim(namespace, claim) && below.len() < DEPTH_MAX && below.iter().all(is_plain)
        }
        [] => false,
    }
}

impl VolumeDirectory {
    pub fn new(parent: &str, directory: &[&str]) -> Result<Self, LocalVolumeError> {
        let is_absolute =
            Path::new(parent).components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
        // Whitespace and backslashes are escaped in the kernel's mount tables, which are searched for this path.
        let is_plain = !parent.chars().any(|c| c.is_whitespace() || c.is_control() || c == '\\');
        if !parent.starts_with('/')
            || parent.len() > PATH_MAX
            || !is_absolute
            || !is_plain
            || Path::new(parent) == Path::new("/")
        {
            return Err(LocalVolumeError::Parent(parent.to_owned()));
        }
        if !is_volume_name(directory) {
            return Err(LocalVolumeError::Name(directory.join("/")));
        }
        Ok(Self { parent: parent.into(), directory: directory.iter().collect() })
    }

    /// Creates the directory, writable for everyone. An existing one is not changed.
    pub fn make(&self) -> Result<(), LocalVolumeError> {
        Ok(volume_copy::holdings::create_directory(&self.location(""))?)
    }

    pub fn location(&self, volume: &str) -> VolumeLocation {
        VolumeLocation { volume: volume.to_owned(), root: self.parent.clone(), directory: self.directory.clone() }
    }

    /// Renames the directory so that nobody can find it any more. Returns the record of the pending removal, if the directory
    /// existed.
    pub fn retire(&self, records: &Path) -> Result<Option<PathBuf>, LocalVolumeError> {
        let is_gone = |error: &io::Error| error.kind() == ErrorKind::NotFound;
        let (Some(above), Some(name)) = (self.directory.parent(), self.directory.file_name().map(Path::new)) else {
            return Ok(None);
        };
        let opened = open_parent(&self.parent).and_then(|parent| {
            let above = if above == Path::new("") { parent } else { open_below(&parent, above)? };
            open_below(&above, name)?;
            Ok(above)
        });
        let at = match opened {
            Err(error) if is_gone(&error) => return Ok(None),
            opened => opened?,
        };
        let real = self.parent.canonicalize()?.join(above);
        let id = format!("{:016x}", rand::random::<u64>());
        let hidden = PathBuf::from(format!("{REMOVED}{id}"));
        let record = records.join(&id);
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(records)?;
        std::fs::write(&record, real.join(&hidden).as_os_str().as_encoded_bytes())?;
        File::open(&record)?.sync_all()?;
        rustix::fs::renameat(&at, name, &at, &hidden)?;
        // Checked after renaming, when no new pod can mount the directory.
        let is_used = is_mounted_anywhere(&real.join(&hidden));
        if !matches!(is_used, Ok(false)) {
            rustix::fs::renameat(&at, &hidden, &at, name)?;
            std::fs::remove_file(&record)?;
            is_used?;
            return Err(LocalVolumeError::Mounted(self.parent.join(&self.directory)));
        }
        Ok(Some(record))
    }
}

/// The administrator may use a symbolic link for the parent.
fn open_parent(parent: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(parent, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

/// Opens a directory without following symbolic links.
fn open_below(at: impl AsFd, path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    Ok(rustix::fs::openat2(at, path, flags, Mode::empty(), resolve)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    const VOLUME: &str = "pvc-0b6c2e0e-6a0c-4a6e-9d3b-6f7c3a5d2e10_default_data";

    #[test]
    fn names_of_volumes_and_nothing_else() {
        for (directory, expected) in [
            (VOLUME, true),
            ("pvc-0b6c2e0e-6a0c-4a6e-9d3b-6f7c3a5d2e10_default", false),
            ("pvc-0b6c_default_data", false),
            ("pvc-0b6c2e0e-6a0c-4a6e-9d3b-6f7c3a5d2e10_default_..", false),
            ("etc", false),
            ("", false),
            ("default/data", true),
            ("default/data/x-1/.hidden", false),
            ("default/data/x-1/y", true),
            ("default/data/..", false),
            ("default/data//y", false),
            ("../data", false),
        ] {
            let parts: Vec<&str> = directory.split('/').collect();
            assert_eq!(VolumeDirectory::new("/data", &parts).is_ok(), expected, "{directory:?}");
        }
        for (parent, expected) in [
            ("/data/x", true),
            ("/", false),
            ("//", false),
            ("data", false),
            ("", false),
            ("/data/../etc", false),
            ("/a b", false),
        ] {
            assert_eq!(VolumeDirectory::new(parent, &[VOLUME]).is_ok(), expected, "{parent:?}");
        }
    }

    #[tokio::test]
    async fn a_directory_comes_and_goes_with_what_is_in_it() {
        let root = tempfile::tempdir().unwrap();
        let parent = root.path().join("storage");
        let records = root.path().join("records");
        for directory in [[VOLUME].as_slice(), &["default", "data", "x"]] {
            let place = VolumeDirectory::new(parent.to_str().unwrap(), directory).unwrap();
            assert!(place.retire(&records).unwrap().is_none(), "there is nothing to remove");
            place.make().unwrap();
            let path = parent.join(&place.directory);
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o7777, 0o777);
            std::fs::write(path.join("file"), "data").unwrap();
            place.make().unwrap();
            assert!(path.join("file").exists(), "a repetition changes nothing");
            let record = place.retire(&records).unwrap().unwrap();
            assert!(!path.exists());
            // Simulates a restart of the node.
            assert_eq!(std::fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
            finish(record).await;
            assert_eq!(std::fs::read_dir(path.parent().unwrap()).unwrap().count(), 0);
            assert_eq!(std::fs::read_dir(&records).unwrap().count(), 0);
        }
        assert_eq!(parent.metadata().unwrap().permissions().mode() & 0o7777, 0o700);
    }

    #[test]
    fn links_lead_nowhere() {
        let root = tempfile::tempdir().unwrap();
        let parent = root.path().join("storage");
        let records = root.path().join("records");
        let other = root.path().join("other");
        std::fs::create_dir_all(other.join("data")).unwrap();
        std::fs::create_dir(&parent).unwrap();
        symlink(&other, parent.join("default")).unwrap();
        symlink(&other, parent.join(VOLUME)).unwrap();
        for directory in [[VOLUME].as_slice(), &["default", "data"]] {
            let place = VolumeDirectory::new(parent.to_str().unwrap(), directory).unwrap();
            assert!(matches!(place.make(), Err(LocalVolumeError::Copy(_))), "{directory:?}");
            assert!(matches!(place.retire(&records), Err(LocalVolumeError::Io(_))), "{directory:?}");
        }
        assert!(other.join("data").exists());
    }
}

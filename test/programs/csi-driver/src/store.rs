//! The driver's data: a directory for each volume or snapshot with its content and a description.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::mounts::internal;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// The name in the request that created it.
    pub name: String,
    pub bytes: i64,
    pub is_device: bool,
    /// Whether it is an ephemeral volume.
    pub is_ephemeral: bool,
    /// The size of the file system. It follows the volume's size once the node expands it.
    pub used_bytes: i64,
    /// The nodes it is attached to.
    pub nodes: BTreeSet<String>,
    /// For a snapshot: its volume and its creation time in seconds.
    pub source: String,
    pub made_at: i64,
}

#[derive(Clone, Debug)]
pub struct Store(PathBuf);

impl Store {
    pub fn open(directory: &Path) -> std::io::Result<Self> {
        fs::create_dir_all(directory)?;
        Ok(Self(directory.to_owned()))
    }

    fn directory(&self, id: &str) -> Result<PathBuf, Status> {
        if id.is_empty() || id.starts_with('.') || id.contains('/') {
            return Err(Status::invalid_argument(format!("bad ID {id:?}")));
        }
        Ok(self.0.join(id))
    }

    /// Returns the directory with a volume's files.
    pub fn files(&self, id: &str) -> Result<PathBuf, Status> {
        Ok(self.directory(id)?.join("files"))
    }

    /// Returns the image file of a device.
    pub fn image(&self, id: &str) -> Result<PathBuf, Status> {
        Ok(self.directory(id)?.join("image"))
    }

    pub fn get(&self, id: &str) -> Result<About, Status> {
        let text = fs::read(self.directory(id)?.join("about.json"));
        let text = text.map_err(|_| Status::not_found(format!("there is no {id:?}")))?;
        serde_json::from_slice(&text).map_err(internal)
    }

    pub fn put(&self, id: &str, about: &About) -> Result<(), Status> {
        let path = self.directory(id)?.join("about.json");
        // Writes the description atomically, because the process may end at any time.
        let new = path.with_extension("new");
        let text = serde_json::to_vec(about).map_err(internal)?;
        fs::write(&new, text).and_then(|()| fs::rename(&new, &path)).map_err(internal)
    }

    /// Creates an item, empty or with the content of another.
    pub fn make(&self, id: &str, about: &About, from: Option<(&Self, &str)>) -> Result<(), Status> {
        let directory = self.directory(id)?;
        // Remove the partial result of a process that ended.
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(self.files(id)?).map_err(internal)?;
        if about.is_device {
            fs::File::create(self.image(id)?).map_err(internal)?;
        }
        if let Some((store, source)) = from {
            let content = if about.is_device { store.image(source)? } else { store.files(source)? };
            let copied = Command::new("cp").arg("-a").arg(content).arg(&directory).status().map_err(internal)?;
            if !copied.success() {
                return Err(Status::internal(format!("{source} was not copied")));
            }
        }
        self.resize(id, about)?;
        self.put(id, about)
    }

    /// Resizes a device's image to the size of the volume.
    pub fn resize(&self, id: &str, about: &About) -> Result<(), Status> {
        if !about.is_device {
            return Ok(());
        }
        let image = fs::OpenOptions::new().write(true).open(self.image(id)?).map_err(internal)?;
        image.set_len(u64::try_from(about.bytes).unwrap_or(0)).map_err(internal)
    }

    pub fn remove(&self, id: &str) -> Result<(), Status> {
        let directory = self.directory(id)?;
        if directory.exists() { fs::remove_dir_all(directory).map_err(internal) } else { Ok(()) }
    }

    /// Returns all items, sorted by ID.
    pub fn all(&self) -> Vec<(String, About)> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let ids = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut all: Vec<_> = ids.filter_map(|id| Some((id.clone(), self.get(&id).ok()?))).collect();
        all.sort_by(|(a, _), (b, _)| a.cmp(b));
        all
    }

    /// Returns the free capacity in bytes.
    pub fn room(&self) -> Result<i64, Status> {
        let disk = rustix::fs::statvfs(&self.0).map_err(internal)?;
        Ok(i64::try_from(disk.f_bavail.saturating_mul(disk.f_frsize)).unwrap_or(i64::MAX))
    }
}

pub fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(0)
}

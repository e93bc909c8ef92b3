//! Lists the registry's images, and removes those that nothing needs.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use component_base::{durable, files};
use serde_json::Value;

use super::files::{RegistryError, RegistryFiles};

/// A younger file without a manifest may belong to a push that is under way.
const PUSH_LIMIT: Duration = Duration::from_secs(3600);

struct StoredFile {
    name: String,
    path: PathBuf,
    bytes: u64,
    written: SystemTime,
}

impl StoredFile {
    fn is_abandoned(&self) -> bool {
        self.written.elapsed().is_ok_and(|age| age > PUSH_LIMIT)
    }

    fn digest(&self) -> String {
        format!("sha256:{}", self.name)
    }
}

fn files_in(directory: &Path) -> io::Result<Vec<StoredFile>> {
    let stored = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok().filter(|name| !durable::is_temporary(name))?;
        let metadata = entry.metadata().ok()?;
        Some(StoredFile {
            name: name.replace('+', "/"),
            path: entry.path(),
            bytes: metadata.len(),
            written: metadata.modified().ok()?,
        })
    };
    Ok(files::entries(directory)?.into_iter().filter_map(stored).collect())
}

impl RegistryFiles {
    /// Each `REPOSITORY:TAG` with its bytes.
    pub fn sizes(&self) -> io::Result<Vec<(String, u64)>> {
        let mut all = Vec::new();
        for repository in files_in(&self.0.join("tags"))? {
            for tag in files_in(&repository.path)? {
                let blobs = self.reachable(Vec::from_iter(files::read_text(&tag.path)?))?;
                let sizes = blobs.iter().filter_map(|digest| Some(self.blob(digest).ok()?.metadata().ok()?.len()));
                all.push((format!("{}:{}", repository.name, tag.name), sizes.sum()));
            }
        }
        Ok(all)
    }

    /// Keeps the `used` images and the newest tag of each repository. Returns the freed bytes.
    pub fn prune(&self, used: &[String]) -> io::Result<u64> {
        let manifests = files_in(&self.0.join("manifests"))?;
        let mut roots: Vec<String> =
            used.iter().filter_map(|image| Some(image.split_once('@')?.1.to_owned())).collect();
        for repository in files_in(&self.0.join("tags"))? {
            let tags = files_in(&repository.path)?;
            let newest = tags.iter().map(|tag| tag.written).max();
            for tag in tags {
                let ending = format!("/{}:{}", repository.name, tag.name);
                if Some(tag.written) == newest || used.iter().any(|image| image.ends_with(&ending)) {
                    roots.push(fs::read_to_string(tag.path)?);
                } else {
                    fs::remove_file(tag.path)?;
                }
            }
        }

        let kept = self.reachable(roots)?;
        let complete = self.reachable(manifests.iter().map(StoredFile::digest).collect())?;
        let all =
            manifests.into_iter().chain(files_in(&self.0.join("blobs"))?).chain(files_in(&self.0.join("uploads"))?);
        let mut freed = 0;
        for file in all {
            if !kept.contains(&file.digest()) && (complete.contains(&file.digest()) || file.is_abandoned()) {
                fs::remove_file(file.path)?;
                freed += file.bytes;
            }
        }
        Ok(freed)
    }

    /// These manifests, and all that they name.
    fn reachable(&self, mut manifests: Vec<String>) -> io::Result<BTreeSet<String>> {
        let digest_of = |descriptor: &Value| descriptor["digest"].as_str().map(str::to_owned);
        let mut found = BTreeSet::new();
        while let Some(digest) = manifests.pop() {
            if !found.insert(digest.clone()) {
                continue;
            }
            let file = match self.manifest("", &digest).and_then(|_| self.blob(&digest)) {
                Ok(file) => file,
                Err(RegistryError::Io(error)) => return Err(error),
                Err(_) => continue,
            };
            let manifest: Value =
                apimachinery::json::from_slice(&files::read(file)?.unwrap_or_default()).unwrap_or_default();
            let list = |key: &str| manifest[key].as_array().into_iter().flatten();
            manifests.extend(list("manifests").filter_map(digest_of));
            found.extend(list("layers").chain([&manifest["config"]]).filter_map(digest_of));
        }
        Ok(found)
    }
}

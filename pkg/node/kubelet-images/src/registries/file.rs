//! A `registries.yaml` that may change while the node runs.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::{Error, Registries};

#[derive(Debug, thiserror::Error)]
#[error("{}: {}", .0.display(), .1)]
pub struct RegistriesFileError(PathBuf, Error);

/// Clones share the settings that are in use.
#[derive(Clone, Debug, Default)]
pub struct RegistriesFile {
    path: PathBuf,
    must_exist: bool,
    has_only_mirrors: bool,
    in_use: Arc<Mutex<Registries>>,
}

impl RegistriesFile {
    pub fn open(path: PathBuf, must_exist: bool, has_only_mirrors: bool) -> Result<Self, RegistriesFileError> {
        let file = Self { path, must_exist, has_only_mirrors, in_use: Arc::default() };
        *file.in_use() = file.read()?;
        Ok(file)
    }

    /// Returns what the file says now.
    pub(crate) fn read(&self) -> Result<Registries, RegistriesFileError> {
        if !self.must_exist && !self.path.exists() {
            return Ok(Registries::default());
        }
        let found = Registries::read(&self.path).map_err(|error| RegistriesFileError(self.path.clone(), error))?;
        Ok(Registries { has_only_mirrors: self.has_only_mirrors, ..found })
    }

    /// The last settings that had no mistake.
    pub fn in_use(&self) -> MutexGuard<'_, Registries> {
        self.in_use.lock()
    }
}

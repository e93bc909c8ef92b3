//! Deletes backups, and frees their room at once, also in a bucket or on a disk that is full.
//!
//! That is safe only under the exclusive lock, but a full place may take no lock. Then nobody else can take one either. So each
//! removal there first tries the lock again, and goes on only if there is still no room for it and nobody has one.

use std::sync::Arc;

use bytesize::ByteSize;
use jiff::Timestamp;
use parking_lot::Mutex;
use rustic_core::{LimitOption, PruneOptions};
use volume_api::files::{FileAction, FileError, FileKind, FileRequest, FileResult};
use volume_api::keys::Password;
use volume_api::room::{BACKUPS_FULL, NO_SPACE};

use crate::backend::RepositoryFiles;
use crate::error::Result;
use crate::lock::{LockMode, PRUNER, RepositoryLock};
use crate::mend::mend;
use crate::meter::Meter;
use crate::raw::RawRepository;
use crate::repository::{DATA_PACK, StoredCopies, VolumeRepository};
use crate::share::CheckedShare;

/// A repack that does not fit is repeated with this fraction of the data.
const SMALLER_BY: u64 = 4;

/// A repository that no other program uses. Dropping it ends the lock. All calls block.
pub struct ExclusiveRepository {
    files: Arc<LockedFiles>,
    password: Password,
}

/// Passes on changes only while the lock is held, and renews that lock.
struct LockedFiles {
    raw: RawRepository,
    /// It is unique, because a process takes the locks of its owner's other processes for abandoned.
    owner: String,
    /// `None` while there is no room for it.
    lock: Mutex<Option<RepositoryLock>>,
}

impl LockedFiles {
    /// Returns whether the lock is held. Otherwise there is no room for it, and no other program has one.
    fn hold(&self) -> Result<bool> {
        let mut held = self.lock.lock();
        let outcome = match &mut *held {
            Some(lock) if lock.is_due_for_renewal() => lock.renew(),
            Some(_) => Ok(()),
            None => {
                let mut lock = RepositoryLock::unwritten(self.raw.clone(), &self.owner, LockMode::Write);
                lock.check_others(LockMode::Exclusive)?;
                lock.renew().and_then(|()| lock.make_exclusive()).map(|()| *held = Some(lock))
            }
        };
        match outcome {
            Err(error) if !error.is_lack_of_room() => Err(error),
            _ => Ok(held.is_some()),
        }
    }
}

impl RepositoryFiles for LockedFiles {
    fn request(&self, request: FileRequest) -> FileResult {
        let is_held = self.lock.lock().is_some();
        if is_held || request.changes_something() {
            let is_held = self.hold().map_err(|error| FileError::Failed(error.to_string()))?;
            if !is_held && request.action == FileAction::Write {
                return Err(FileError::Failed(format!("{NO_SPACE}; {BACKUPS_FULL}")));
            }
        }
        self.raw.files.request(request)
    }
}

/// `repack` limits the data that moves out of packs that are partly unused.
fn instant_prune(repack: u64) -> PruneOptions {
    let options = PruneOptions::default().instant_delete(true).no_resize(true).fast_repack(true);
    options.max_repack(LimitOption::Size(ByteSize::b(repack)))
}

impl ExclusiveRepository {
    /// Fails while restic, a backup or a restore uses the repository.
    pub fn take(files: Arc<dyn RepositoryFiles>, name: &str, password: &Password) -> Result<Self> {
        let owner = format!("{PRUNER}{:016x}", rand::random::<u64>());
        let files = LockedFiles { raw: RawRepository::new(files, name, password), owner, lock: Mutex::default() };
        files.hold()?;
        Ok(Self { files: Arc::new(files), password: password.clone() })
    }

    fn open(&self) -> Result<VolumeRepository> {
        let name = &self.files.raw.name;
        let repository = VolumeRepository::open(self.files.clone(), name, &self.password)?;
        Ok(repository.ok_or_else(|| FileError::NotFound(format!("the repository {name}")))?)
    }

    pub fn copies(&self) -> Result<StoredCopies> {
        self.open()?.copies()
    }

    /// Deletes the copy of this instant. Its data stays until [`Self::prune`].
    pub fn delete(&self, time: Timestamp) -> Result<()> {
        self.open()?.delete(time)
    }

    /// Deletes the data that no copy needs, as far as the free room allows. Returns the freed bytes.
    pub fn prune(&self) -> Result<u64> {
        let before = self.stored_bytes()?;
        self.remove_unused_packs()?;

        // A repack writes the new packs before it removes the old ones, so it may have to go in steps.
        let mut stored = self.stored_bytes()?;
        let mut step = stored;
        loop {
            match self.prune_once(step) {
                Err(error) if error.is_lack_of_room() => {
                    self.remove_unused_packs()?;
                    step /= SMALLER_BY;
                    if step < DATA_PACK.as_u64() / SMALLER_BY {
                        break;
                    }
                }
                Err(error) => return Err(error),
                Ok(()) => {
                    let earlier = std::mem::replace(&mut stored, self.stored_bytes()?);
                    if step >= earlier || stored >= earlier {
                        break;
                    }
                }
            }
        }
        Ok(before.saturating_sub(self.stored_bytes()?))
    }

    fn stored_bytes(&self) -> Result<u64> {
        Ok(self.files.raw.list(FileKind::Pack)?.values().sum())
    }

    fn prune_once(&self, repack: u64) -> Result<()> {
        let repository = self.open()?;
        let outcome = repository.prune_with(&instant_prune(repack));
        repository.close();
        outcome
    }

    /// If not even a new index fits, the packs go first, and the index follows.
    fn remove_unused_packs(&self) -> Result<()> {
        match self.prune_once(0) {
            Err(error) if error.is_lack_of_room() => {}
            outcome => return outcome,
        }

        let repository = self.open()?;
        let before = self.stored_bytes()?;
        VolumeRepository::on(repository.raw().shadowing(FileKind::Index), Meter::default())?
            .prune_with(&instant_prune(0))?;
        if self.stored_bytes()? < before {
            mend(repository.raw(), CheckedShare::NOTHING, &Meter::default())?;
        }
        Ok(())
    }
}

impl Drop for ExclusiveRepository {
    /// rustic's threads may keep the files for a moment longer than the command lives.
    fn drop(&mut self) {
        self.files.lock.lock().take();
    }
}

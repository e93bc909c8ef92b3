//! restic's locks. See <https://restic.readthedocs.io/en/stable/100_references.html#locks>.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use volume_api::files::FileKind;
use volume_api::keys::Password;

use crate::backend::RepositoryFiles;
use crate::error::{Error, Result};
use crate::raw::RawRepository;

/// restic's own times.
const RENEWAL: Duration = Duration::from_secs(5 * 60);
const LIFE: Duration = Duration::from_secs(30 * 60);
/// Our exclusive locks end sooner, so that a lost cluster does not hold up the backups of its successor for long.
const EXCLUSIVE_RENEWAL: Duration = Duration::from_secs(20);
const EXCLUSIVE_LIFE: Duration = Duration::from_secs(90);
/// The holder gives up this much earlier than the others, whose clocks may be ahead.
const MARGIN: Duration = Duration::from_secs(20);
/// The start of our host names. No machine has such a name, so restic looks for no process.
const HOST: &str = "coracle/";
/// The start of the owner of a lock under which data is deleted at once. Such a lock keeps our readers out too.
pub(crate) const PRUNER: &str = "prune-";

/// Stands in for the process ID, which two servers can share.
static PROCESS: LazyLock<u32> = LazyLock::new(|| rand::random::<u32>() >> 1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// Goes on if it may not write its lock. The prune after a backup does not stop it, because that deletes data a day later.
    Read,
    Write,
    Exclusive,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct LockFile {
    time: Timestamp,
    exclusive: bool,
    hostname: String,
    username: String,
    pid: u32,
}

/// Dropping it removes the lock. All calls block.
pub struct RepositoryLock {
    raw: RawRepository,
    host: String,
    mode: LockMode,
    id: Option<String>,
    renewed: Timestamp,
}

impl RepositoryLock {
    /// Only one process at a time works for an `owner`, such as the leader for a timeline. So the locks of its other
    /// processes are abandoned.
    pub fn take(
        files: Arc<dyn RepositoryFiles>,
        name: &str,
        password: &Password,
        owner: &str,
        mode: LockMode,
    ) -> Result<Self> {
        let mut lock = Self::unwritten(RawRepository::new(files, name, password), owner, mode);
        lock.renew()?;
        lock.check_others(mode)?;
        Ok(lock)
    }

    /// A lock that has no file until it is renewed or made exclusive.
    pub(crate) fn unwritten(raw: RawRepository, owner: &str, mode: LockMode) -> Self {
        Self { raw, host: format!("{HOST}{owner}"), mode, id: None, renewed: Timestamp::now() }
    }

    pub(crate) fn is_due_for_renewal(&self) -> bool {
        age(self.renewed) >= self.renewal_interval()
    }

    /// Keeps the present mode if another program has a lock.
    pub fn make_exclusive(&mut self) -> Result<()> {
        self.check_others(LockMode::Exclusive)?;

        // A key that may not delete would leave an exclusive lock behind, and that would stop restic.
        if let Some(old) = self.write()? {
            self.raw.remove(FileKind::Lock, &old)?;
        }

        self.mode = LockMode::Exclusive;
        self.renew()?;
        self.check_others(LockMode::Exclusive)
    }

    pub fn renewal_interval(&self) -> Duration {
        if self.mode == LockMode::Exclusive { EXCLUSIVE_RENEWAL } else { RENEWAL }
    }

    /// Until others may take the lock for stale, unless it is renewed.
    pub fn time_left(&self) -> Duration {
        let life = if self.mode == LockMode::Exclusive { EXCLUSIVE_LIFE } else { LIFE };
        (life - MARGIN).saturating_sub(age(self.renewed))
    }

    fn check_alive(&self) -> Result<()> {
        let has_lapsed = self.mode != LockMode::Read && self.time_left().is_zero();
        if has_lapsed { Err(Error::LockLapsed(self.raw.name.clone())) } else { Ok(()) }
    }

    /// Fails if the lock has lapsed: somebody may have written to the repository, or pruned it, meanwhile.
    pub fn renew(&mut self) -> Result<()> {
        match self.write() {
            Ok(Some(old)) => self.discard(&old),
            Err(error) if self.mode != LockMode::Read => return Err(error),
            _ => {}
        }
        Ok(())
    }

    /// Returns the ID of the last file.
    fn write(&mut self) -> Result<Option<String>> {
        self.check_alive()?;
        let file = LockFile {
            time: Timestamp::now(),
            exclusive: self.mode == LockMode::Exclusive,
            hostname: self.host.clone(),
            username: "coracle".to_owned(),
            pid: *PROCESS,
        };
        let id = self.raw.write_document(FileKind::Lock, &file)?;
        // A busy bucket may have taken so long that the last file became stale.
        self.check_alive().inspect_err(|_| self.discard(&id))?;
        self.renewed = file.time;
        Ok(self.id.replace(id))
    }

    fn discard(&self, id: &str) {
        // A file that stays becomes stale.
        let _ = self.raw.remove(FileKind::Lock, id);
    }

    pub(crate) fn check_others(&self, mode: LockMode) -> Result<()> {
        for id in self.raw.list(FileKind::Lock)?.keys().filter(|id| Some(*id) != self.id.as_ref()) {
            let contents = self.raw.read(FileKind::Lock, id)?.unwrap_or_default();
            let Some(other) = self.raw.parse::<LockFile>(&contents) else { continue };

            let is_ours = other.hostname.starts_with(HOST);
            let has_same_owner = other.hostname == self.host;
            let life = if is_ours && other.exclusive { EXCLUSIVE_LIFE } else { LIFE };
            if age(other.time) > life || has_same_owner && other.pid != *PROCESS {
                self.discard(id);
                continue;
            }

            if is_ours && other.exclusive && other.hostname[HOST.len()..].starts_with(PRUNER) {
                return Err(Error::Pruning(self.raw.name.clone()));
            }
            let conflicts = match mode {
                LockMode::Read => other.exclusive && !is_ours,
                LockMode::Write => other.exclusive && !has_same_owner,
                LockMode::Exclusive => true,
            };
            if conflicts {
                let holder = format!("{}@{}", other.username, other.hostname);
                return Err(Error::Locked {
                    repository: self.raw.name.clone(),
                    holder,
                    minutes: life.as_secs().div_ceil(60),
                });
            }
        }
        Ok(())
    }
}

/// A time far ahead is from a clock that was wrong.
fn age(time: Timestamp) -> Duration {
    Timestamp::now().duration_since(time).unsigned_abs()
}

impl Drop for RepositoryLock {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            self.discard(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::DirectoryFiles;

    #[test]
    fn the_holder_notices_a_lapse_before_the_others() {
        for (mode, seconds, is_alive) in [
            (LockMode::Exclusive, 40, true),
            (LockMode::Exclusive, 89, false),
            (LockMode::Write, 89, true),
            (LockMode::Write, 1799, false),
            (LockMode::Read, 9999, true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let files = Arc::new(DirectoryFiles([("v".to_owned(), directory.path().to_owned())].into()));
            let mut lock = RepositoryLock::take(files, "v", &Password::of_nodes(), "own", mode).unwrap();
            lock.renewed -= Duration::from_secs(seconds);
            assert_eq!([lock.renew().is_ok(), lock.make_exclusive().is_ok()], [is_alive; 2], "{mode:?} {seconds}");
        }
    }

    #[test]
    fn only_live_locks_of_others_conflict() {
        for (hostname, exclusive, minutes, expected) in [
            ("laptop", true, 29, [false, false, false]),
            ("laptop", false, 29, [true, true, false]),
            ("laptop", true, 31, [true, true, true]),
            ("coracle/spare", true, 0, [true, false, false]),
            ("coracle/spare", true, 2, [true, true, true]),
            ("coracle/prune-1", true, 0, [false, false, false]),
            ("coracle/prune-1", true, 2, [true, true, true]),
            ("coracle/own", true, 0, [true, true, true]),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let files = Arc::new(DirectoryFiles([("v".to_owned(), directory.path().to_owned())].into()));
            let raw = RawRepository::new(files.clone(), "v", &Password::of_nodes());
            let time = Timestamp::now() - Duration::from_secs(60 * minutes);
            let other = LockFile { time, exclusive, hostname: hostname.into(), pid: u32::MAX, ..LockFile::default() };
            let other = raw.write_document(FileKind::Lock, &other).unwrap();

            let take = |mode| RepositoryLock::take(files.clone(), "v", &Password::of_nodes(), "own", mode);
            let [reads, writes] = [LockMode::Read, LockMode::Write].map(|mode| take(mode).is_ok());
            let prunes = take(LockMode::Write).and_then(|mut lock| lock.make_exclusive()).is_ok();
            assert_eq!([reads, writes, prunes], expected, "{hostname} {exclusive} {minutes}");
            assert!(raw.list(FileKind::Lock).unwrap().keys().all(|id| *id == other));
        }
    }
}

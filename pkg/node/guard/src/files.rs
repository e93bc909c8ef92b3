//! The guard's directory, which does not outlive a reboot.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use component_base::durable;
use failover::permit::protocol::Permit;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{Flock, FlockType, Signal, fcntl_getlk, kill_process};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::messages::FencingOrder;
use crate::mounts::FileSystems;

const SETTINGS: &str = "settings.json";
const PODS: &str = "pods.json";

/// What the guard needs without Coracle. The kubelet keeps it up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub node: String,
    /// One server, as `host:port`. The others are in [`Directory::servers`].
    pub server: String,
    /// The servers' CAs, PEM.
    pub authorities: String,
    /// The files of a client certificate that may read the Node.
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub watchdog: PathBuf,
}

/// What a guard leaves to its successor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedState {
    /// The times in permits count from this boot.
    boot: String,
    pub pods: BTreeMap<String, CoveredPod>,
    /// The watchdog may be running.
    pub uses_watchdog: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CoveredPod {
    pub order: FencingOrder,
    pub permit: Permit,
    /// The kubelet may mount or start something without asking again.
    pub is_starting: bool,
    /// A start has left a volume, and the kubelet has not released it. A mount leaves the table before its last write.
    pub has_storage: bool,
    pub has_left: bool,
    pub file_systems: FileSystems,
}

#[derive(Clone, Debug)]
pub struct Directory(pub PathBuf);

impl Directory {
    /// The list of servers, in the form of `client::Servers`.
    pub fn servers(&self) -> PathBuf {
        self.0.join("servers.json")
    }

    pub fn set_settings(&self, settings: &Settings) -> io::Result<()> {
        if self.settings().is_ok_and(|old| old == *settings) {
            return Ok(());
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        self.write(SETTINGS, settings)
    }

    pub(crate) fn settings(&self) -> io::Result<Settings> {
        self.read(SETTINGS)
    }

    pub(crate) fn load(&self) -> io::Result<SavedState> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        match self.read::<SavedState>(PODS) {
            Ok(saved) if saved.boot == boot => Ok(saved),
            // A directory on a disk may have half a file after a power cut.
            Err(error) if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => Err(error),
            _ => Ok(SavedState { boot, ..SavedState::default() }),
        }
    }

    pub(crate) fn save(&self, saved: &SavedState) -> io::Result<()> {
        self.write(PODS, saved)
    }

    /// Kills the guard that uses this directory, if there is one. The result keeps the directory for this process.
    pub(crate) fn take_over(&self) -> io::Result<File> {
        let mut lock = File::options().create(true).truncate(false).write(true).open(self.0.join("lock"))?;
        if let Some(pid) = fcntl_getlk(&lock, &Flock::from(FlockType::WriteLock))?.and_then(|held| held.pid) {
            // It may have ended by itself.
            let _ = kill_process(pid, Signal::KILL);
        }
        fcntl_lock(&lock, FlockOperation::LockExclusive)?;
        lock.set_len(0)?;
        writeln!(lock, "{}", std::process::id())?;
        Ok(lock)
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<T> {
        Ok(serde_json::from_slice(&fs::read(self.0.join(name))?)?)
    }

    /// Does not wait for a disk.
    fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        Ok(durable::write_unsynced(&self.0.join(name), &serde_json::to_vec(value)?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_guard_saved_counts_until_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory(dir.path().to_owned());
        let saved = SavedState { uses_watchdog: true, ..directory.load().unwrap() };
        directory.save(&saved).unwrap();
        assert_eq!(directory.load().unwrap(), saved);
        directory.save(&SavedState { boot: "earlier".into(), ..saved }).unwrap();
        assert!(!directory.load().unwrap().uses_watchdog);
    }
}

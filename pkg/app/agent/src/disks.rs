//! Checks that the node's directories take writes. The check itself writes no data, so it wears no SD card.

use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use component_base::clock::until_beat;
use component_base::task::spawn_blocking;
use failover::node_faults::ONLY_VOLUMES_MARK;
use rustix::io::Errno;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(20);
const PATIENCE: Duration = Duration::from_secs(40);
const PROBE: &str = "disk-check";
const FULL: &str = "is full";

#[derive(Clone)]
pub(crate) struct NodeDirectories {
    /// Coracle owns this one, so it can hold an empty file.
    own: PathBuf,
    others: Vec<PathBuf>,
    default_volume_root: PathBuf,
    /// The kubelet notes there where it keeps local volumes, whichever flag or ConfigMap has chosen the place.
    kubelet_dir: PathBuf,
}

impl NodeDirectories {
    /// Users may put each of them on a disk of its own.
    pub fn of(data_dir: &Path, kubelet: &kubelet::Config) -> Self {
        let mut others = vec![kubelet.root_dir.clone(), kubelet_base::names::POD_LOGS.into()];
        if let kubelet::RuntimeChoice::Private(containerd) = &kubelet.runtime {
            others.push(containerd.root.clone());
        }
        Self {
            own: data_dir.join("agent"),
            others,
            default_volume_root: data_dir.join("storage"),
            kubelet_dir: kubelet.root_dir.clone(),
        }
    }

    /// The kernel announces no failure of a file system, so this has to look regularly.
    pub async fn follow(self, health: watch::Sender<Option<Result<(), String>>>) {
        let publish = |found: Result<(), String>| health.send_if_modified(|known| known.replace(found) != *known);
        loop {
            let directories = self.clone();
            let (current, reached) = watch::channel(PathBuf::new());
            let mut checking = spawn_blocking(move || directories.check(&current));
            let outcome = match tokio::time::timeout(PATIENCE, &mut checking).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    publish(Err(format!("the disk of {} does not answer", reached.borrow().display())));
                    checking.await
                }
            };

            let Ok(found) = outcome else { return };
            publish(found);
            tokio::time::sleep(until_beat(INTERVAL)).await;
        }
    }

    fn check(&self, current: &watch::Sender<PathBuf>) -> Result<(), String> {
        current.send_replace(self.kubelet_dir.clone());
        let saved_roots = kubelet::saved_volume_roots(&self.kubelet_dir);
        let of_node = [&self.own].into_iter().chain(&self.others).map(|directory| (directory, false));
        let of_volumes = [&self.default_volume_root].into_iter().chain(&saved_roots).map(|directory| (directory, true));

        let mut outcome = Ok(());
        for (directory, has_volumes) in of_node.chain(of_volumes) {
            current.send_replace(directory.clone());
            let error = check_directory(directory, *directory == self.own).err();
            let Some(fault) = error.as_ref().and_then(describe) else { continue };

            let cause = format!("the disk of {} {fault}", directory.display());
            if fault != FULL || !has_volumes {
                return Err(cause);
            }
            outcome = outcome.and(Err(cause + ONLY_VOLUMES_MARK));
        }
        outcome
    }
}

fn check_directory(directory: &Path, is_own: bool) -> io::Result<()> {
    rustix::fs::access(directory, rustix::fs::Access::WRITE_OK)?;
    if is_own {
        // After an error, XFS and recent versions of ext4 still look writable, but open no file for writing.
        std::fs::OpenOptions::new().append(true).create(true).mode(0o600).open(directory.join(PROBE))?;
    }

    let space = rustix::fs::statvfs(directory)?;
    if (space.f_blocks > 0 && space.f_bavail == 0) || (space.f_files > 0 && space.f_ffree == 0) {
        return Err(Errno::NOSPC.into());
    }
    Ok(())
}

/// `None` for errors that say nothing about the disk, such as a directory that no pod has needed yet.
fn describe(error: &io::Error) -> Option<&'static str> {
    match Errno::from_io_error(error)? {
        Errno::ROFS => Some("is read-only"),
        Errno::NOSPC | Errno::DQUOT => Some(FULL),
        Errno::IO | Errno::UCLEAN | Errno::BADMSG | Errno::STALE | Errno::NOTCONN => Some("returns errors"),
        _ => None,
    }
}

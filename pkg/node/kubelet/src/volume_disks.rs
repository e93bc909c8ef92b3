//! The node's directories for local volumes, here called roots. Work on a root that hangs takes one thread, and holds up
//! no other root.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use component_base::task::spawn_blocking;
use kubelet_base::turns::KeyedMutex;
use kubelet_base::{checkpoint, warn_once};
use parking_lot::Mutex;
use tokio::sync::Notify;
use volume_copy::holdings;

/// The kubelet's file with the roots that have had a volume.
const ROOTS: &str = "volume-roots.json";
const ROOTS_MAX: usize = 256;
/// Shorter than the patience of those who ask for a report.
const PATIENCE: Duration = Duration::from_secs(9);

pub struct VolumeDisks {
    file: PathBuf,
    roots: Mutex<BTreeSet<PathBuf>>,
    turns: KeyedMutex,
    /// Names this run of the kubelet.
    pub run: String,
    pub opened: Instant,
    /// The disks may have changed without a job.
    pub changed: Notify,
    /// A volume has come, so there may be another directory to watch.
    pub grown: Notify,
    /// The last refusal of each mount that waits, by the pod's UID and the volume.
    pub refusals: Mutex<HashMap<(String, String), String>>,
}

/// The directories for local volumes that the kubelet in `root_dir` knows.
pub fn saved_volume_roots(root_dir: &Path) -> BTreeSet<PathBuf> {
    checkpoint::read(&root_dir.join(ROOTS)).unwrap_or_default()
}

impl VolumeDisks {
    pub fn open(root_dir: &Path) -> Self {
        let file = root_dir.join(ROOTS);
        Self {
            roots: Mutex::new(saved_volume_roots(root_dir)),
            file,
            turns: KeyedMutex::default(),
            run: format!("{:08x}", rand::random::<u32>()),
            opened: Instant::now(),
            changed: Notify::new(),
            grown: Notify::new(),
            refusals: Mutex::default(),
        }
    }

    pub fn roots(&self) -> BTreeSet<PathBuf> {
        self.roots.lock().clone()
    }

    pub async fn remember(&self, root: &Path) {
        {
            let mut roots = self.roots.lock();
            if roots.len() >= ROOTS_MAX || !roots.insert(root.to_owned()) {
                return;
            }
        }
        self.grown.notify_one();

        let turn = self.turns.of(ROOTS).await;
        let file = self.file.clone();
        let roots = self.roots();
        let saving = spawn_blocking(move || {
            let _turn = turn;
            checkpoint::write_changed(&file, &roots)
        });
        if let Ok(Err(error)) = saving.await {
            warn_once!((), error, "cannot save the list of the directories for volumes");
        }
    }

    /// Runs `work` while no worker changes the root's stamps. After a timeout it may still run to its end.
    pub async fn on_root<T, E>(&self, root: &Path, work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<io::Error> + Send + 'static,
    {
        let working = async {
            let turn = self.turns.of(&root.to_string_lossy()).await;
            let root = root.to_owned();
            let thread = spawn_blocking(move || {
                let _held = (turn, holdings::lock_root(&root)?);
                work()
            });
            thread.await.map_err(io::Error::from)?
        };
        let hangs = |_| io::Error::new(io::ErrorKind::TimedOut, format!("{} does not respond", root.display()));
        tokio::time::timeout(PATIENCE, working).await.map_err(hangs)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hung_root_holds_up_no_other_and_roots_outlive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let disks = VolumeDisks::open(directory.path());
        let [hung, sound] = ["hung", "sound"].map(|name| directory.path().join(name));
        let (_release, held) = std::sync::mpsc::channel::<()>();
        let mut hanging = std::pin::pin!(disks.on_root(&hung, move || held.recv().map_err(io::Error::other)));
        assert!(futures::poll!(&mut hanging).is_pending());
        disks.on_root(&sound, || io::Result::Ok(())).await.unwrap();

        disks.remember(&sound).await;
        assert_eq!(VolumeDisks::open(directory.path()).roots(), [sound].into());
    }
}

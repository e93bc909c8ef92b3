//! Measures directories. The file system cannot tell the size of a local volume, because all of them share it.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::quantity::Quantity;
use client::EventType::Warning;
use client::ObjectReference;
use component_base::task;
use kubelet_base::events::KubeletEventRecorder;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;
use volume_binding::{LOCAL_PATH, PROVISIONED_BY};

use super::spec::BoundClaim;

const INTERVAL_MIN: Duration = Duration::from_secs(60);
/// A meter rests this many times as long as it has worked, so a volume with many files is measured less often.
const REST_FACTOR: u32 = 1000;
/// Events expire after an hour.
const REMINDER: Duration = Duration::from_secs(50 * 60);

/// One volume at a time, so that the disk stays available to pods.
static MEASURING: Semaphore = Semaphore::const_new(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectorySize {
    pub bytes: u64,
    pub inodes: u64,
}

impl DirectorySize {
    /// The usage of everything below `path`. Other mounts are skipped, and a file with several hard links counts once.
    pub fn of(path: PathBuf) -> Self {
        let mut total = Self::default();
        let Ok(root) = std::fs::symlink_metadata(&path) else { return total };
        let mut seen = HashSet::new();
        let mut directories = vec![path];
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                // The entry may have been deleted meanwhile.
                let Ok(metadata) = entry.metadata() else { continue };
                if metadata.dev() != root.dev()
                    || metadata.nlink() > 1 && !metadata.is_dir() && !seen.insert(metadata.ino())
                {
                    continue;
                }
                total.bytes += metadata.blocks() * 512;
                total.inodes += 1;
                if metadata.is_dir() {
                    directories.push(entry.path());
                }
            }
        }
        total
    }
}

/// Measures one volume again and again, until it is dropped.
#[derive(Debug)]
pub struct DirectoryMeter {
    last: watch::Receiver<Option<DirectorySize>>,
    _task: AbortOnDropHandle<()>,
}

impl DirectoryMeter {
    /// `None` unless the volume is a directory of the provisioner `rancher.io/local-path`.
    pub fn start(bound: &BoundClaim, events: &KubeletEventRecorder) -> Option<Arc<Self>> {
        bound.volume.metadata.annotations.as_ref()?.get(PROVISIONED_BY).filter(|name| *name == LOCAL_PATH)?;
        let spec = bound.volume.spec.as_ref()?;
        let path = spec.local.as_ref().map(|local| &local.path).or(spec.host_path.as_ref().map(|host| &host.path))?;
        let request = bound.claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?;
        let alarm = OverRequestAlarm {
            claim: client::recorder::reference(&*bound.claim),
            request: Quantity::parse(&request.0).ok()?,
            last_sent: None,
        };
        let (results, last) = watch::channel(None);
        let task = task::spawn(measure(path.into(), results, alarm, events.clone()));
        Some(Arc::new(Self { last, _task: AbortOnDropHandle::new(task) }))
    }

    /// `None` until the first measurement has ended.
    pub fn last(&self) -> Option<DirectorySize> {
        *self.last.borrow()
    }
}

async fn measure(
    path: PathBuf,
    results: watch::Sender<Option<DirectorySize>>,
    mut alarm: OverRequestAlarm,
    events: KubeletEventRecorder,
) {
    while let Ok(turn) = MEASURING.acquire().await {
        let begun = Instant::now();
        let path = path.clone();
        if let Ok(usage) = task::spawn_blocking(move || DirectorySize::of(path)).await {
            results.send_replace(Some(usage));
            if let Some(text) = alarm.check(usage.bytes, Instant::now()) {
                events.about(alarm.claim.clone(), Warning, "VolumeOverRequest", &text);
            }
        }
        drop(turn);
        tokio::time::sleep(INTERVAL_MIN.max(begun.elapsed() * REST_FACTOR)).await;
    }
}

struct OverRequestAlarm {
    claim: ObjectReference,
    request: Quantity,
    last_sent: Option<Instant>,
}

impl OverRequestAlarm {
    /// The text of an Event, if one is due.
    fn check(&mut self, used: u64, now: Instant) -> Option<String> {
        if used <= self.request.value().unsigned_abs() {
            self.last_sent = None;
            return None;
        }
        if self.last_sent.is_some_and(|sent| now - sent < REMINDER) {
            return None;
        }
        self.last_sent = Some(now);
        let mebibytes = used.div_ceil(1 << 20);
        Some(format!(
            "The volume uses {mebibytes}Mi, more than the {} that the PVC requests. Only the node's disk limits it",
            self.request
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_holes_and_targets_of_symbolic_links_take_no_room() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("file"), vec![1; 1 << 20]).unwrap();
        std::fs::hard_link(root.path().join("file"), root.path().join("link")).unwrap();
        std::fs::File::create(root.path().join("hole")).unwrap().set_len(1 << 30).unwrap();
        std::os::unix::fs::symlink("/usr", root.path().join("outside")).unwrap();
        let usage = DirectorySize::of(root.path().to_owned());
        assert_eq!((usage.bytes >> 20, usage.inodes), (1, 3));
    }

    #[test]
    fn the_warning_comes_when_the_request_is_passed_and_before_it_expires() {
        let request = Quantity::parse("1Mi").unwrap();
        let mut alarm = OverRequestAlarm { claim: ObjectReference::default(), request, last_sent: None };
        let now = Instant::now();
        assert_eq!(alarm.check(1 << 20, now), None);
        assert!(alarm.check(3 << 20, now).unwrap().starts_with("The volume uses 3Mi, more than the 1Mi"));
        assert_eq!(alarm.check(4 << 20, now + INTERVAL_MIN), None);
        assert!(alarm.check(4 << 20, now + REMINDER).is_some());
    }
}

//! Rotates logs: a file that is too large is renamed and the runtime opens a new one. Older parts are compressed, and
//! the oldest removed.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use component_base::clock::until_beat;
use component_base::durable;
use component_base::task::spawn_blocking;
use cri::{RuntimeService, v1};
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::settings::LogLimits;
use kubelet_base::warn_once;

const INTERVAL: Duration = Duration::from_secs(10);
/// The longer interval while no log is growing fast.
const INTERVAL_IDLE: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum RotateError {
    #[error(transparent)]
    Runtime(#[from] cri::Error),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
}

/// Rotates periodically until dropped. `pods` returns the node's pods.
pub async fn run(runtime: Arc<dyn RuntimeService>, limits: LogLimits, pods: impl Fn() -> Vec<Arc<Pod>>) {
    let mut wait = INTERVAL;
    loop {
        tokio::time::sleep(until_beat(wait)).await;
        wait = match rotate_all(&*runtime, limits, &pods()).await {
            Ok(largest) if largest < limits.file_bytes / 2 => INTERVAL_IDLE,
            Ok(_) => INTERVAL,
            Err(error) => {
                tracing::debug!(%error, "cannot rotate logs");
                INTERVAL_IDLE
            }
        };
    }
}

/// Returns the size of the largest log. Looks at the directories of existing pods, and asks the runtime only if a log is
/// due.
async fn rotate_all(runtime: &dyn RuntimeService, limits: LogLimits, pods: &[Arc<Pod>]) -> Result<u64, RotateError> {
    let mut largest = 0;
    let mut due: Vec<PathBuf> = Vec::new();
    for pod in pods {
        let directory = super::log_directory(pod);
        for container in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Some(attempt) = super::last_attempt(&container.path()) else { continue };
            let path = container.path().join(format!("{attempt}.log"));
            let size = fs::metadata(&path).map(|m| m.len()).unwrap_or(0);
            largest = largest.max(size);
            if size > limits.file_bytes {
                due.push(path);
            }
        }
    }
    if due.is_empty() {
        return Ok(largest);
    }
    let running = v1::ContainerStateValue { state: v1::ContainerState::ContainerRunning as i32 };
    let filter = v1::ContainerFilter { state: Some(running), ..Default::default() };
    let containers = runtime.list_containers(Some(filter)).await?;
    for container in containers {
        if let Err(error) = rotate_if_due(runtime, &container.id, &due, limits.files).await {
            warn_once!(&container.id, error, container = container.id, "cannot rotate the log of a container");
        }
    }
    Ok(largest)
}

async fn rotate_if_due(
    runtime: &dyn RuntimeService,
    id: &str,
    due: &[PathBuf],
    files: usize,
) -> Result<(), RotateError> {
    let path = PathBuf::from(runtime.container_status(id).await?.log_path);
    if !due.contains(&path) {
        return Ok(());
    }

    let failed = |source| RotateError::File { path: path.clone(), source };
    let moved = move_away(&path).map_err(failed)?;
    if let Err(error) = runtime.reopen_container_log(id).await {
        // The runtime still writes to the renamed file, so rename it back.
        fs::rename(&moved, &path).map_err(failed)?;
        return Err(error.into());
    }

    let log = path.clone();
    let pruned = spawn_blocking(move || prune(&log, files)).await;
    pruned.map_err(io::Error::from).flatten().map_err(failed)
}

fn move_away(path: &Path) -> io::Result<PathBuf> {
    let stamp = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S");
    let moved = PathBuf::from(format!("{}.{stamp}", path.display()));
    fs::rename(path, &moved)?;
    Ok(moved)
}

/// The rotated parts of a log, oldest first.
pub fn parts(path: &Path) -> Vec<PathBuf> {
    let name = path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
    let prefix = format!("{name}.");
    let siblings = path.parent().and_then(|p| fs::read_dir(p).ok()).into_iter().flatten().flatten();
    let mut parts: Vec<PathBuf> = siblings
        .map(|e| e.path())
        .filter(|p| p.file_name().is_some_and(|n| n.to_string_lossy().starts_with(&prefix)))
        .filter(|p| p.extension().is_none_or(|e| e != "tmp"))
        .collect();
    parts.sort();
    parts
}

/// Compresses all parts except the newest, which may still be read, and removes the oldest above the limit.
fn prune(path: &Path, files: usize) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        kubelet_base::checkpoint::remove_temporary_files(directory);
    }
    let mut all = parts(path);
    while all.len() >= files.max(1) {
        fs::remove_file(all.remove(0))?;
    }
    for part in all.iter().rev().skip(1).filter(|p| p.extension().is_none_or(|e| e != "gz")) {
        let packed = PathBuf::from(format!("{}.gz", part.display()));
        durable::write_with(&packed, fs::metadata(part)?.mode() & 0o777, |file| {
            let mut encoder = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
            io::copy(&mut fs::File::open(part)?, &mut encoder)?;
            encoder.try_finish()
        })?;
        fs::remove_file(part)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_parts_are_packed_and_removed() {
        let directory = tempfile::tempdir().expect("a directory");
        let log = directory.path().join("0.log");
        for at in 0..6 {
            fs::write(directory.path().join(format!("0.log.2026010{at}-000000")), "x").expect("written");
        }
        fs::write(&log, "").expect("written");
        prune(&log, 5).expect("pruned");
        let names: Vec<String> =
            parts(&log).iter().map(|p| p.file_name().expect("a name").to_string_lossy().into_owned()).collect();
        assert_eq!(
            names,
            [
                "0.log.20260102-000000.gz",
                "0.log.20260103-000000.gz",
                "0.log.20260104-000000.gz",
                "0.log.20260105-000000"
            ]
        );
    }

    #[test]
    fn compression_gives_a_log_no_new_readers() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["0.log.1", "0.log.2"] {
            durable::write_with(&directory.path().join(name), 0o600, |_| io::Result::Ok(())).unwrap();
        }
        prune(&directory.path().join("0.log"), 5).unwrap();
        assert_eq!(fs::metadata(directory.path().join("0.log.1.gz")).unwrap().mode() & 0o777, 0o600);
    }
}

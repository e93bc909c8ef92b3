//! Container logs in the format of CRI runtimes: lines of `<time> <stream> <tag> <text>` in `<attempt>.log`, with the
//! older, rotated parts beside it. Follows `k8s.io/kubernetes/pkg/kubelet/logs`.

pub mod follow;
pub mod parse;
pub mod rotate;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;
use kubelet_base::pod::is_safe_name;
use kubelet_volumes::volumes::gone_is_fine;

/// Log collectors expect the files `<pod>_<namespace>_<container>-<id>.log` here.
const LEGACY: &str = "/var/log/containers";

/// `/var/log/pods/<namespace>_<name>_<uid>`
pub fn log_directory(pod: &Pod) -> PathBuf {
    log_directory_of(pod.namespace(), pod.name(), pod.uid())
}

fn log_directory_of(namespace: &str, name: &str, uid: &str) -> PathBuf {
    PathBuf::from(names::POD_LOGS).join(format!("{namespace}_{name}_{uid}"))
}

/// The log directory of a pod of which only the labels are known. `None` if the labels are not ours.
pub fn labelled_log_directory(labels: &BTreeMap<String, String>) -> Option<PathBuf> {
    let label = |name: &str| labels.get(name).filter(|value| is_safe_name(value));
    let namespace = label(names::POD_NAMESPACE)?;
    let name = label(names::POD_NAME)?;
    Some(log_directory_of(namespace, name, label(names::POD_UID)?))
}

/// Removes the logs of a deleted pod.
pub fn remove_logs(directory: &Path) -> std::io::Result<()> {
    match fs::remove_dir_all(directory) {
        // The pod's name is too long for a directory, so it has none.
        Err(error) if error.kind() == std::io::ErrorKind::InvalidFilename => Ok(()),
        outcome => gone_is_fine(outcome),
    }
}

/// Removes the log of one run of a container, with its older parts and its link. What is left goes with the pod.
pub fn remove_container_logs(container: &cri::v1::Container) {
    let Some(directory) = labelled_log_directory(&container.labels) else { return };
    let Some(run) = container.metadata.as_ref().filter(|run| is_safe_name(&run.name)) else { return };
    let label = |name: &str| container.labels.get(name).map_or("", String::as_str);

    let log = directory.join(&run.name).join(format!("{}.log", run.attempt));
    let link = legacy_path(label(names::POD_NAMESPACE), label(names::POD_NAME), &run.name, &container.id);
    for path in rotate::parts(&log).into_iter().chain([log, link]) {
        let _ = fs::remove_file(path);
    }
}

fn legacy_path(namespace: &str, pod: &str, container: &str, id: &str) -> PathBuf {
    let name = format!("{pod}_{namespace}_{container}-{id}");
    // Upstream cuts the name in the same way, to the 255 bytes that file systems allow.
    Path::new(LEGACY).join(format!("{name:.251}.log"))
}

pub fn link_legacy(pod: &Pod, container: &str, id: &str, attempt: u32) {
    let target = log_directory(pod).join(container).join(format!("{attempt}.log"));
    let link = legacy_path(pod.namespace(), pod.name(), container, id);
    let made = fs::create_dir_all(LEGACY).and_then(|()| std::os::unix::fs::symlink(target, link));
    if let Err(error) = made {
        tracing::debug!(%error, "cannot create log link");
    }
}

pub fn unlink_legacy(pod: &Pod, container: &str, id: &str) {
    let _ = fs::remove_file(legacy_path(pod.namespace(), pod.name(), container, id));
}

/// The highest attempt number with a log in a container's directory.
pub fn last_attempt(directory: &Path) -> Option<u32> {
    let names = fs::read_dir(directory).ok()?.flatten().map(|e| e.file_name());
    names.filter_map(|n| n.to_string_lossy().split('.').next()?.parse().ok()).max()
}

/// The last lines of a log, without timestamps and streams.
pub fn read_tail(path: &Path, lines_max: usize, bytes_max: usize) -> Option<String> {
    // Each line starts with its timestamp and stream, so read more than will be kept.
    let window = (bytes_max + lines_max * 64) as u64;
    let mut file = fs::File::open(path).ok()?;
    let length = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(window))).ok()?;
    let mut raw = Vec::new();
    file.take(window).read_to_end(&mut raw).ok()?;
    let raw = String::from_utf8_lossy(&raw);
    let mut text = String::new();
    let lines: Vec<&str> = raw.lines().collect();
    let mut kept: Vec<String> = Vec::new();
    for line in lines.iter().rev() {
        let Some(entry) = parse::line(line.as_bytes()) else { continue };
        kept.push(format!("{}{}", String::from_utf8_lossy(entry.text), if entry.partial { "" } else { "\n" }));
        if kept.len() >= lines_max {
            break;
        }
    }
    kept.iter().rev().for_each(|line| text.push_str(line));
    let cut = text.len().saturating_sub(bytes_max);
    let start = (cut..=text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(text.len());
    Some(text[start..].to_owned())
}

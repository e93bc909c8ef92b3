//! Reads a pod's state from the runtime.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{Read as _, Seek as _, SeekFrom};

use cri::{RuntimeService, v1};
use jiff::Timestamp;
use kubelet_base::names;

use super::{ContainerRunState, ContainerStatus, PodRuntimeStatus, SandboxStatus};

/// Returns everything that the runtime has of the pod with this uid. Exited containers never change, so those in
/// `known` are not queried again.
pub async fn observe(
    runtime: &dyn RuntimeService,
    uid: &str,
    known: &PodRuntimeStatus,
) -> Result<PodRuntimeStatus, cri::Error> {
    let label_selector: BTreeMap<_, _> = [(names::POD_UID.to_owned(), uid.to_owned())].into_iter().collect();
    let sandbox_filter = v1::PodSandboxFilter { label_selector: label_selector.clone(), ..Default::default() };
    let container_filter = v1::ContainerFilter { label_selector, ..Default::default() };
    let (sandboxes, containers) = tokio::try_join!(
        runtime.list_pod_sandboxes(Some(sandbox_filter)),
        runtime.list_containers(Some(container_filter)),
    )?;
    let mut status = PodRuntimeStatus::default();
    for sandbox in sandboxes {
        if let Some(read) = gone_is_none(runtime.pod_sandbox_status(&sandbox.id).await)? {
            status.sandboxes.push(sandbox_status(&read));
        }
    }
    for container in containers {
        let before = known.by_id(&container.id).filter(|c| c.state == ContainerRunState::Exited);
        let read = match before {
            Some(before) => Some(before.clone()),
            None => gone_is_none(runtime.container_status(&container.id).await)?
                .map(|read| container_status(&read, &container.pod_sandbox_id)),
        };
        status.containers.extend(read);
    }
    // The attempts count first, because the clock may have been set back.
    status.sandboxes.sort_by_key(|sandbox| Reverse((sandbox.attempt, sandbox.created_at)));
    status.containers.sort_by_key(|container| Reverse((container.restart_count, container.created_at)));
    Ok(status)
}

/// A container may be removed between the list and the status call.
fn gone_is_none<T>(outcome: Result<T, cri::Error>) -> Result<Option<T>, cri::Error> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

fn sandbox_status(read: &v1::PodSandboxStatus) -> SandboxStatus {
    let network = read.network.clone().unwrap_or_default();
    let mut ips = vec![network.ip];
    ips.extend(network.additional_ips.into_iter().map(|ip| ip.ip));
    ips.retain(|ip| !ip.is_empty());
    let options = read.linux.as_ref().and_then(|l| l.namespaces.as_ref()).and_then(|n| n.options.as_ref());
    SandboxStatus {
        id: read.id.clone(),
        ready: read.state() == v1::PodSandboxState::SandboxReady,
        attempt: read.metadata.as_ref().map_or(0, |m| m.attempt),
        created_at: read.created_at,
        ips,
        host_network: options.is_some_and(|o| o.network() == v1::NamespaceMode::Node),
    }
}

pub(crate) fn container_status(read: &v1::ContainerStatus, sandbox_id: &str) -> ContainerStatus {
    let metadata = read.metadata.clone().unwrap_or_default();
    let annotation = |key: &str| read.annotations.get(key).cloned().unwrap_or_default();
    let state = match read.state() {
        v1::ContainerState::ContainerCreated => ContainerRunState::Created,
        v1::ContainerState::ContainerRunning => ContainerRunState::Running,
        v1::ContainerState::ContainerExited => ContainerRunState::Exited,
        v1::ContainerState::ContainerUnknown => ContainerRunState::Unknown,
    };
    let message = if state == ContainerRunState::Exited { termination_message(read) } else { String::new() };
    ContainerStatus {
        id: read.id.clone(),
        name: metadata.name,
        sandbox_id: sandbox_id.to_owned(),
        state,
        restart_count: annotation(names::RESTART_COUNT).parse().unwrap_or(metadata.attempt),
        round: annotation(names::ROUND).parse().unwrap_or(0),
        hash: annotation(names::CONTAINER_HASH),
        created_at: nanoseconds(read.created_at),
        started_at: nanoseconds(read.started_at),
        finished_at: nanoseconds(read.finished_at),
        exit_code: read.exit_code,
        reason: read.reason.clone(),
        message,
        image: read.image.as_ref().map(|i| i.image.clone()).unwrap_or_default(),
        image_id: read.image_ref.clone(),
        log_path: read.log_path.clone(),
        user: read.user.clone().and_then(|user| user.linux),
        unconfirmed_until: None,
    }
}

pub fn nanoseconds(value: i64) -> Option<Timestamp> {
    if value == 0 { None } else { Timestamp::from_nanosecond(i128::from(value)).ok() }
}

/// The message that the container wrote to its termination message path, or the end of its log if its policy allows
/// that.
fn termination_message(read: &v1::ContainerStatus) -> String {
    let host_path = read.annotations.get(names::TERMINATION_MESSAGE_HOST_PATH);
    let written = host_path.and_then(|path| read_end(path, names::TERMINATION_MESSAGE_BYTES_MAX)).unwrap_or_default();
    let policy = read.annotations.get(names::TERMINATION_MESSAGE_POLICY).map(String::as_str);
    if !written.is_empty() {
        return written;
    }
    if policy == Some("FallbackToLogsOnError") && read.exit_code != 0 {
        let tail = crate::logs::read_tail(
            std::path::Path::new(&read.log_path),
            names::TERMINATION_LOG_LINES_MAX,
            names::TERMINATION_LOG_BYTES_MAX,
        );
        if let Some(tail) = tail.filter(|tail| !tail.is_empty()) {
            return tail;
        }
    }
    // The runtime's own message, e.g. why a start failed.
    read.message.clone()
}

fn read_end(path: &str, limit: usize) -> Option<String> {
    let mut file = std::fs::File::open(path).ok()?;
    file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(limit as u64))).ok()?;
    let mut end = Vec::new();
    file.take(limit as u64).read_to_end(&mut end).ok()?;
    Some(String::from_utf8_lossy(&end).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_is_the_end_of_the_file_or_else_that_of_the_runtime() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let annotations = [
            (names::TERMINATION_MESSAGE_HOST_PATH.to_owned(), file.path().display().to_string()),
            (names::TERMINATION_MESSAGE_POLICY.to_owned(), "FallbackToLogsOnError".to_owned()),
        ]
        .into();
        let read = v1::ContainerStatus {
            exit_code: 128,
            message: "no such program".into(),
            annotations,
            ..Default::default()
        };
        assert_eq!(termination_message(&read), "no such program");

        std::fs::write(&file, ".".repeat(5000) + "the cause").unwrap();
        assert!(termination_message(&read).ends_with("the cause"));
    }
}

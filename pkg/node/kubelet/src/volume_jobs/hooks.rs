//! The commands that a pod wants before and after a backup, in Velero's annotations.
//! See <https://velero.io/docs/main/backup-hooks/>.

use std::time::Duration;

use apimachinery::duration::parse_go_duration;
use apimachinery::json;
use client::EventType::Warning;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kubelet_base::pod::PodExt as _;

use crate::hooks::{HookError, run_command};
use crate::kubelet::Kubelet;

/// The reason of the Event.
pub const FAILED: &str = "BackupHookFailed";
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// The message goes into the volume's record and the claim's condition.
const MESSAGE_CHARACTERS_MAX: usize = 500;

#[derive(Clone, Copy, Debug)]
pub enum HookPhase {
    Pre,
    Post,
}

#[derive(Debug, thiserror::Error)]
pub enum BackupHookError {
    #[error("the annotation {key} of the pod {pod} must be {expected}")]
    Annotation { pod: String, key: String, expected: &'static str },
    #[error("the backup hook of the pod {pod} failed: {cause:.MESSAGE_CHARACTERS_MAX$}")]
    Failed { pod: String, cause: String },
}

#[derive(Debug, PartialEq)]
struct BackupHook {
    container: String,
    command: Vec<String>,
    timeout: Duration,
    fails_the_backup: bool,
}

impl BackupHook {
    fn of(pod: &Pod, phase: HookPhase) -> Result<Option<Self>, BackupHookError> {
        // Velero takes the annotations without a phase for the first hook too.
        let phases: &[&str] = if matches!(phase, HookPhase::Pre) { &["pre.", ""] } else { &["post."] };
        let key = |phase: &str, name: &str| format!("{phase}hook.backup.velero.io/{name}");
        let command = |phase: &&'static str| Some((*phase, pod.annotations().get(&key(phase, "command"))?));
        let Some((phase, command)) = phases.iter().find_map(command) else { return Ok(None) };
        let value = |name: &str| pod.annotations().get(&key(phase, name)).map(String::as_str);
        let wrong = |name, expected| BackupHookError::Annotation {
            pod: pod.name().to_owned(),
            key: key(phase, name),
            expected,
        };
        let command = match command.trim_start().starts_with('[') {
            true => json::from_str(command).map_err(|_| wrong("command", "a program, or a JSON list of texts"))?,
            false => vec![command.clone()],
        };
        let timeout = value("timeout").map(|text| {
            let nanos = parse_go_duration(text).and_then(|nanos| u64::try_from(nanos).ok()).filter(|nanos| *nanos > 0);
            let timeout = nanos.map(Duration::from_nanos).filter(|timeout| *timeout <= TIMEOUT_MAX);
            timeout.ok_or_else(|| wrong("timeout", "a duration such as 5m, and at most 1h"))
        });
        let fails_the_backup = match value("on-error") {
            None | Some("Fail") => true,
            Some("Continue") => false,
            Some(_) => return Err(wrong("on-error", "Fail or Continue")),
        };
        let first = pod.containers().first().map_or("", |container| &container.name);
        let container = value("container").unwrap_or(first).to_owned();
        Ok(Some(Self {
            container,
            command,
            timeout: timeout.transpose()?.unwrap_or(TIMEOUT_DEFAULT),
            fails_the_backup,
        }))
    }
}

/// The running containers by the last reported status.
fn running(kubelet: &Kubelet, pod: &Pod) -> impl Iterator<Item = ContainerStatus> + use<> {
    let status = kubelet.status_of(pod).unwrap_or_default();
    let all = [status.container_statuses, status.init_container_statuses].into_iter().flatten().flatten();
    all.filter(crate::status::containers::has_process)
}

pub fn is_running(kubelet: &Kubelet, pod: &Pod) -> bool {
    running(kubelet, pod).next().is_some()
}

pub async fn run(kubelet: &Kubelet, pod: &Pod, phase: HookPhase) -> Result<(), BackupHookError> {
    let Some(hook) = BackupHook::of(pod, phase)? else { return Ok(()) };
    let id = running(kubelet, pod).find(|container| container.name == hook.container).and_then(|it| it.container_id);
    let cause = match id.as_deref().and_then(|id| id.rsplit("://").next()) {
        None => format!("it has no running container {:?}", hook.container),
        Some(id) => match run_command(&*kubelet.runtime, id, hook.command, hook.timeout).await {
            Ok(()) => return Ok(()),
            // The command may have a password.
            Err(HookError::Exit { code, stderr, .. }) => format!("it exited with {code}: {}", stderr.trim()),
            Err(error) => error.to_string(),
        },
    };
    let error = BackupHookError::Failed { pod: pod.name().to_owned(), cause };
    if hook.fails_the_backup {
        return Err(error);
    }
    kubelet.events.pod(pod, Warning, FAILED, &error.to_string());
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn hook(annotations: Value, phase: HookPhase) -> Result<Option<BackupHook>, BackupHookError> {
        let pod =
            json!({"metadata": {"annotations": annotations}, "spec": {"containers": [{"name": "a"}, {"name": "b"}]}});
        BackupHook::of(&serde_json::from_value(pod).unwrap(), phase)
    }

    #[test]
    fn hooks_have_veleros_defaults() {
        let annotations = json!({
            "hook.backup.velero.io/command": "/bin/sync",
            "post.hook.backup.velero.io/command": r#"["rm", "a b"]"#,
            "post.hook.backup.velero.io/container": "b",
            "post.hook.backup.velero.io/timeout": "2m",
            "post.hook.backup.velero.io/on-error": "Continue",
        });
        let expected = |container: &str, command: &[&str], seconds, fails_the_backup| {
            let command = command.iter().map(ToString::to_string).collect();
            Some(BackupHook {
                container: container.into(),
                command,
                timeout: Duration::from_secs(seconds),
                fails_the_backup,
            })
        };
        assert_eq!(hook(annotations.clone(), HookPhase::Pre).unwrap(), expected("a", &["/bin/sync"], 30, true));
        assert_eq!(hook(annotations, HookPhase::Post).unwrap(), expected("b", &["rm", "a b"], 120, false));
        assert_eq!(hook(json!({}), HookPhase::Pre).unwrap(), None);
    }

    #[test]
    fn a_wrong_annotation_fails_the_backup() {
        for (name, value) in [("command", "[sync"), ("timeout", "soon"), ("timeout", "2h"), ("on-error", "ignore")] {
            let mut annotations = json!({"pre.hook.backup.velero.io/command": "sync"});
            annotations[format!("pre.hook.backup.velero.io/{name}")] = value.into();
            assert!(hook(annotations, HookPhase::Pre).unwrap_err().to_string().contains(name));
        }
    }
}

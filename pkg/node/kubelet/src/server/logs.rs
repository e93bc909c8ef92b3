//! `/containerLogs/{namespace}/{pod}/{container}`

use std::path::PathBuf;
use std::sync::Arc;

use axum::response::Response;
use component_base::task;
use http::{StatusCode, header};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kubelet_base::names::reason;
use kubelet_base::pod::PodExt as _;
use tokio::sync::{mpsc, watch};

use super::context::ServerContext;
use super::query::QueryParameters;
use super::responses::{streamed, text};
use crate::logs::follow::{LogOptions, QUEUE, stream};
use crate::runtime::{ContainerRunState, ContainerStatus, PodRuntimeStatus, observe};

pub async fn serve(
    context: &Arc<ServerContext>,
    namespace: &str,
    pod: &str,
    container: &str,
    query: &QueryParameters,
) -> Response {
    let options = match options(query) {
        Ok(options) => options,
        Err(error) => return text(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    let kubelet = &context.kubelet;
    let Some(found) = kubelet.find_pod(namespace, pod) else {
        return text(StatusCode::NOT_FOUND, &format!("pod \"{pod}\" does not exist"));
    };
    if found.find_container(container).is_none() {
        return text(StatusCode::NOT_FOUND, &format!("container \"{container}\" not found in pod \"{pod}\""));
    }
    let runtime = observe::observe(&*kubelet.runtime, found.uid(), &PodRuntimeStatus::default()).await;
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return text(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    let previous = query.flag(&["previous"]);
    let status = kubelet.status_of(&found).unwrap_or_default();
    let chosen = match choose(&found, container, &runtime, &status, previous) {
        Ok(chosen) => chosen,
        Err(error) => return text(StatusCode::BAD_REQUEST, &error.to_string()),
    };
    let (sender, receiver) = mpsc::channel(QUEUE);
    let ended = watch_end(context, chosen);
    task::spawn(stream(PathBuf::from(&chosen.log_path), options, ended, sender));
    let mut answer = Response::new(streamed(receiver));
    let kind = header::HeaderValue::from_static("text/plain");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}

/// The reason why no log can be sent. The messages about containers are upstream's.
#[derive(Debug, thiserror::Error)]
enum LogError {
    #[error("invalid value of {name}: {value:?}")]
    Number { name: &'static str, value: String },
    #[error("invalid value of sinceTime: {0}")]
    SinceTime(#[source] jiff::Error),
    #[error("previous terminated container \"{container}\" in pod \"{pod}\" not found")]
    NoPrevious { container: String, pod: String },
    #[error("container \"{container}\" in pod \"{pod}\" is waiting to start: {why}")]
    NotStarted { container: String, pod: String, why: String },
}

fn options(query: &QueryParameters) -> Result<LogOptions, LogError> {
    let number = |name: &'static str| -> Result<Option<u64>, LogError> {
        match query.get(name).filter(|v| !v.is_empty()) {
            None => Ok(None),
            Some(value) => value.parse().map(Some).map_err(|_| LogError::Number { name, value: value.to_owned() }),
        }
    };
    let since_seconds = number("sinceSeconds")?;
    let since = match query.get("sinceTime").filter(|v| !v.is_empty()) {
        Some(value) => Some(value.parse::<Timestamp>().map_err(LogError::SinceTime)?),
        None => {
            since_seconds.and_then(|seconds| Timestamp::now().checked_sub(std::time::Duration::from_secs(seconds)).ok())
        }
    };
    Ok(LogOptions {
        follow: query.flag(&["follow"]),
        tail_lines: number("tailLines")?.map(|n| usize::try_from(n).unwrap_or(usize::MAX)),
        since,
        timestamps: query.flag(&["timestamps"]),
        limit_bytes: number("limitBytes")?,
        only_stderr: match query.get("stream") {
            Some("Stdout") => Some(false),
            Some("Stderr") => Some(true),
            _ => None,
        },
    })
}

/// Selects the container instance whose log is requested.
fn choose<'a>(
    pod: &Pod,
    name: &str,
    runtime: &'a PodRuntimeStatus,
    status: &PodStatus,
    previous: bool,
) -> Result<&'a ContainerStatus, LogError> {
    let container = name.to_owned();
    let pod = pod.name().to_owned();
    if previous {
        // This is the run that `lastState` describes.
        let waiting_to_restart =
            runtime.find(name).filter(|c| c.state == ContainerRunState::Exited && is_waiting(status, name));
        return waiting_to_restart.or(runtime.previous(name)).ok_or(LogError::NoPrevious { container, pod });
    }
    // While a restart is under way, the last run has the log.
    let started = runtime.find(name).filter(|c| c.state != ContainerRunState::Created);
    started.or(runtime.previous(name)).ok_or_else(|| {
        let reason = waiting_reason(status, name).unwrap_or_else(|| reason::CONTAINER_CREATING.to_owned());
        let why = match reason.as_str() {
            reason::IMAGE_PULL => "image can't be pulled".to_owned(),
            reason::IMAGE_PULL_BACKOFF => "trying and failing to pull image".to_owned(),
            _ => reason,
        };
        LogError::NotStarted { container, pod, why }
    })
}

fn waiting_reason(status: &PodStatus, name: &str) -> Option<String> {
    let all = [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses];
    let found = all.into_iter().flatten().flatten().find(|s| s.name == name)?;
    found.state.as_ref()?.waiting.as_ref()?.reason.clone()
}

fn is_waiting(status: &PodStatus, name: &str) -> bool {
    waiting_reason(status, name).is_some()
}

/// A receiver that becomes true when the container exits.
fn watch_end(context: &Arc<ServerContext>, container: &ContainerStatus) -> watch::Receiver<bool> {
    let (sender, receiver) = watch::channel(container.state != ContainerRunState::Running);
    if container.state == ContainerRunState::Running {
        let kubelet = context.kubelet.clone();
        let id = container.id.clone();
        task::spawn(async move {
            tokio::select! {
                () = kubelet.pleg.wait_for_exit(&*kubelet.runtime, &id) => drop(sender.send(true)),
                () = sender.closed() => {}
            }
        });
    }
    receiver
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_container_without_a_log_says_why() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p"}})).expect("a pod");
        let cases = [
            ("ErrImagePull", "image can't be pulled"),
            ("ImagePullBackOff", "trying and failing to pull image"),
            ("PodInitializing", "PodInitializing"),
        ];
        for (reason, why) in cases {
            let status = json!({"containerStatuses": [{"name": "c", "image": "", "imageID": "", "ready": false,
                "restartCount": 0, "state": {"waiting": {"reason": reason}}}]});
            let status = serde_json::from_value(status).expect("a status");
            let refusal = choose(&pod, "c", &PodRuntimeStatus::default(), &status, false).expect_err("no log");
            assert_eq!(refusal.to_string(), format!("container \"c\" in pod \"p\" is waiting to start: {why}"));
        }
    }

    #[test]
    fn the_previous_log_of_a_container_that_backs_off_is_that_of_its_last_crash() {
        let run = |id: &str| {
            let empty = observe::container_status(&cri::v1::ContainerStatus::default(), "");
            ContainerStatus { id: id.into(), name: "a".into(), state: ContainerRunState::Exited, ..empty }
        };
        let runtime = PodRuntimeStatus { sandboxes: Vec::new(), containers: vec![run("last"), run("earlier")] };
        for (state, expected) in [("waiting", "last"), ("terminated", "earlier")] {
            let status = serde_json::json!({"containerStatuses": [{"name": "a", "state": {state: {"reason": "any"}}}]});
            let status = serde_json::from_value(status).unwrap();
            assert_eq!(choose(&Pod::default(), "a", &runtime, &status, true).unwrap().id, expected);
        }
    }
}

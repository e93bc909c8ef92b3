//! exec, attach and port-forward: forwards the client's upgrade request to the runtime's streaming server.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use cri::v1;
use http::StatusCode;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;

use super::context::ServerContext;
use super::missed_output::{self, HasOutput};
use super::query::{ContainerPath, QueryParameters};
use super::responses::text;
use super::{channels, tunnel, upgrade};
use crate::runtime::{ContainerRunState, ContainerStatus, PodRuntimeStatus, observe};

const RUN_TIMEOUT: Duration = Duration::from_secs(600);

/// The pod, and its running container with this name.
async fn running(context: &ServerContext, path: &ContainerPath) -> Result<(Arc<Pod>, ContainerStatus), Box<Response>> {
    let ContainerPath { namespace, pod, container } = path;
    let (found, runtime) = observed(context, namespace, pod).await?;
    let runs = |c: &&ContainerStatus| c.state == ContainerRunState::Running && !context.kubelet.pleg.has_exited(&c.id);
    match runtime.find(container).filter(runs) {
        Some(running) => Ok((found, running.clone())),
        None if found.find_container(container).is_none() => {
            Err(Box::new(text(StatusCode::NOT_FOUND, &format!("container {container} is not valid for pod {pod}"))))
        }
        None => {
            let message = format!("container not found (\"{container}\")");
            Err(Box::new(text(StatusCode::INTERNAL_SERVER_ERROR, &message)))
        }
    }
}

async fn observed(
    context: &ServerContext,
    namespace: &str,
    pod: &str,
) -> Result<(Arc<Pod>, PodRuntimeStatus), Box<Response>> {
    let kubelet = &context.kubelet;
    let Some(found) = kubelet.find_pod(namespace, pod) else {
        return Err(Box::new(text(StatusCode::NOT_FOUND, "pod does not exist")));
    };
    let runtime = observe::observe(&*kubelet.runtime, found.uid(), &PodRuntimeStatus::default()).await;
    match runtime {
        Ok(runtime) => Ok((found, runtime)),
        Err(error) => Err(Box::new(text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()))),
    }
}

fn failed(error: &cri::Error) -> Response {
    text(StatusCode::INTERNAL_SERVER_ERROR, &error.message())
}

pub struct RequestedStreams {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
    /// For an attach to a new container.
    pub has_output: Option<HasOutput>,
}

impl RequestedStreams {
    /// Accepts both the kubelet's own names of these parameters and the API's.
    fn of(query: &QueryParameters) -> Result<Self, Box<Response>> {
        let tty = query.flag(&["tty"]);
        let streams = Self {
            stdin: query.flag(&["input", "stdin"]),
            stdout: query.flag(&["output", "stdout"]),
            // A terminal has a single output stream.
            stderr: query.flag(&["error", "stderr"]) && !tty,
            tty,
            has_output: None,
        };
        if !streams.stdin && !streams.stdout && !streams.stderr {
            let message = "you must specify at least 1 of stdin, stdout, stderr";
            return Err(Box::new(text(StatusCode::BAD_REQUEST, message)));
        }
        Ok(streams)
    }
}

pub async fn exec(
    State(context): State<Arc<ServerContext>>,
    Path(path): Path<ContainerPath>,
    query: QueryParameters,
    request: Request,
) -> Response {
    let opened = async {
        let streams = RequestedStreams::of(&query)?;
        let (_, container) = running(&context, &path).await?;
        let asked = v1::ExecRequest {
            container_id: container.id,
            cmd: query.all("command"),
            tty: streams.tty,
            stdin: streams.stdin,
            stdout: streams.stdout,
            stderr: streams.stderr,
        };
        Ok((context.kubelet.runtime.exec(asked).await.map_err(|e| Box::new(failed(&e)))?, streams))
    };
    connect(opened.await, request).await
}

pub async fn attach(
    State(context): State<Arc<ServerContext>>,
    Path(path): Path<ContainerPath>,
    query: QueryParameters,
    request: Request,
) -> Response {
    let opened = async {
        let streams = RequestedStreams::of(&query)?;
        let (found, container) = running(&context, &path).await?;
        // The container decides whether it has a terminal, not the client.
        let tty = found.find_container(&path.container).and_then(|c| c.tty).unwrap_or(false);
        let has_output = missed_output::watch(&context.kubelet, &container).filter(|_| streams.stdout);
        let streams = RequestedStreams { stderr: streams.stderr && !tty, tty, has_output, ..streams };
        let asked = v1::AttachRequest {
            container_id: container.id,
            stdin: streams.stdin,
            stdout: streams.stdout,
            stderr: streams.stderr,
            tty,
        };
        Ok((context.kubelet.runtime.attach(asked).await.map_err(|e| Box::new(failed(&e)))?, streams))
    };
    connect(opened.await, request).await
}

/// Connects the client to the streams at the runtime's URL.
async fn connect(opened: Result<(String, RequestedStreams), Box<Response>>, request: Request) -> Response {
    match opened {
        Ok((url, streams)) if channels::is_wanted(request.headers()) => channels::serve(&url, streams, request).await,
        Ok((url, _)) => upgrade::pass_on(&url, request).await,
        Err(answer) => *answer,
    }
}

pub async fn port_forward(
    State(context): State<Arc<ServerContext>>,
    Path(path): Path<ContainerPath>,
    query: QueryParameters,
    request: Request,
) -> Response {
    let opened = async {
        let ContainerPath { namespace, pod, .. } = &path;
        let (_, runtime) = observed(&context, namespace, pod).await?;
        let Some(sandbox) = runtime.ready_sandbox() else {
            let message = format!("unable to do port forwarding: pod {pod} has no running sandbox");
            return Err(Box::new(text(StatusCode::INTERNAL_SERVER_ERROR, &message)));
        };
        let named = query.all("port").into_iter().chain(query.all("ports"));
        let port =
            named.flat_map(|list| list.split(',').filter_map(|p| p.parse().ok()).collect::<Vec<i32>>()).collect();
        let asked = v1::PortForwardRequest { pod_sandbox_id: sandbox.id.clone(), port };
        context.kubelet.runtime.port_forward(asked).await.map_err(|e| Box::new(failed(&e)))
    };
    match opened.await {
        Ok(url) if tunnel::is_wanted(request.headers()) => tunnel::serve(&url, request).await,
        Ok(url) => upgrade::pass_on(&url, request).await,
        Err(answer) => *answer,
    }
}

/// Runs a command without streaming and returns its output.
pub async fn run(
    State(context): State<Arc<ServerContext>>,
    Path(path): Path<ContainerPath>,
    query: QueryParameters,
) -> Response {
    let command = query.get("cmd").unwrap_or_default().split(' ').map(str::to_owned).collect();
    let (_, container) = match running(&context, &path).await {
        Ok(found) => found,
        Err(answer) => return *answer,
    };
    match context.kubelet.runtime.exec_sync(&container.id, command, RUN_TIMEOUT).await {
        Ok(output) => text(StatusCode::OK, &String::from_utf8_lossy(&[output.stdout, output.stderr].concat())),
        Err(error) => failed(&error),
    }
}

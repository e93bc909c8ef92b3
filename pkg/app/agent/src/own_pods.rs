//! Under another network plugin, asks for this node's pods of DNS and the gateway, and finds their network namespaces.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use built_in_pods::{BuiltInPart, LocalPod, Pod, PodNamespace};
use client::{Informers, WatchScope, raw};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::task::{spawn_blocking, supervise};
use cri::{RemoteRuntime, RuntimeService as _};
use k8s_openapi::api::core::v1::Node;
use kubelet::config::RuntimeChoice;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use crate::node::LocalNode;

/// The delays between looks for the sandbox of a pod that has an address. The runtime may be starting.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);
const FAILURES_BEFORE_WARNING: u32 = 8;

/// `own_node` has the kubelet's identity.
pub fn start(
    node: &LocalNode,
    runtime: &RuntimeChoice,
    own_node: &Informers,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    if !node.has_other_plugin() {
        return Ok(());
    }
    let (endpoint, is_private) = match runtime {
        RuntimeChoice::Private(private) => (private.socket().display().to_string(), true),
        RuntimeChoice::Endpoint(endpoint) => (endpoint.clone(), false),
    };
    let runtime = RemoteRuntime::new(&endpoint)?;

    let informers = node.saved_informers("built-in-pods", own_node.client().clone(), shutdown);
    let mut parts = Vec::new();
    for (part, found, is_used) in [
        (BuiltInPart::Dns, &node.dns_pod, !node.is_disabled("dns")),
        (BuiltInPart::Gateway, &node.gateway_pod, node.is_server && !node.is_disabled("ingress")),
    ] {
        parts.push((part, is_used));
        if is_used {
            let scope = part.pods().fields(&format!("spec.nodeName={}", node.name));
            shutdown.spawn_until_triggered(follow(informers.get(scope), runtime.clone(), found.clone()));
        }
    }

    let labels = NodeLabels { informers: own_node.clone(), name: node.name.clone(), parts, runtime, is_private };
    supervise("labels for built-in pods", shutdown, move || labels.clone().maintain());
    Ok(())
}

#[derive(Clone)]
struct NodeLabels {
    informers: Informers,
    name: String,
    /// Each part, and whether this node runs it.
    parts: Vec<(BuiltInPart, bool)>,
    runtime: RemoteRuntime,
    is_private: bool,
}

impl NodeLabels {
    async fn maintain(self) -> anyhow::Result<()> {
        let has_image = self.is_private || self.import_image().await?;
        let path = format!("/api/v1/nodes/{}", self.name);

        let mut changes = self.informers.get::<Node>(WatchScope::object("", &self.name)).subscribe();
        while let Some(change) = changes.next().await {
            let Some(node) = change.new else { continue };
            for (part, is_used) in &self.parts {
                let label = part.node_label();
                let value = (*is_used && has_image).to_string();
                if node.metadata.labels.as_ref().and_then(|labels| labels.get(label)) != Some(&value) {
                    let patch = serde_json::json!({"metadata": {"labels": {label: value}}});
                    raw::send(self.informers.client(), "PATCH", &path, &patch).unread().await?;
                }
            }
        }
        Ok(())
    }

    /// Gives the pause image to a runtime that has its own for sandboxes. Returns false if the runtime takes no imports.
    async fn import_image(&self) -> anyhow::Result<bool> {
        if !cri::containerd::is_containerd(&self.runtime.version().await?) {
            tracing::warn!(
                "DNS and the Ingress controller have pods only with containerd; policies see this node's address instead"
            );
            return Ok(false);
        }
        kubelet_images::import::pause(&self.runtime.containerd(), &self.runtime, &Default::default()).await?;
        Ok(true)
    }
}

struct OpenSandbox {
    pod_uid: String,
    namespace: Arc<PodNamespace>,
    /// Becomes readable when the sandbox ends.
    process: AsyncFd<OwnedFd>,
}

impl OpenSandbox {
    #[allow(deprecated, reason = "the `unsafe` replacement of `AsyncFd::new` asks for what an `OwnedFd` guarantees")]
    async fn find(runtime: &RemoteRuntime, pod_uid: &str) -> anyhow::Result<Option<Self>> {
        let Some(found) = runtime.sandbox_process(pod_uid).await? else { return Ok(None) };
        let pid = Pid::from_raw(found.pid).context("the sandbox has no process")?;
        let process = AsyncFd::new(pidfd_open(pid, PidfdFlags::empty())?)?;
        let namespace = PodNamespace::open(File::open(format!("/proc/{pid}/ns/net"))?, found.addresses).await?;
        Ok(Some(Self { pod_uid: pod_uid.to_owned(), namespace: Arc::new(namespace), process }))
    }
}

async fn follow(pods: client::Informer<Pod>, runtime: RemoteRuntime, found: watch::Sender<LocalPod>) {
    let mut changes = pods.subscribe();
    pods.synced().await;
    loop {
        let sandbox = next_sandbox(&pods, &runtime, &found).await;
        while let Some(pod) = pods.store().list().into_iter().find(|pod| pod.metadata.uid == sandbox.pod_uid) {
            let namespace = Some(sandbox.namespace.clone());
            found.send_replace(LocalPod { is_known: true, namespace, is_ready: pod.is_ready() });
            tokio::select! {
                Some(_) = changes.next() => {}
                _ = sandbox.process.readable() => break,
            }
        }

        found.send_replace(LocalPod { is_known: true, ..LocalPod::default() });
        if let Ok(Err(error)) = spawn_blocking(move || sandbox.namespace.reset_connections()).await {
            tracing::warn!(%error, "cannot reset the connections of a built-in pod that has ended");
        }
    }
}

async fn next_sandbox(
    pods: &client::Informer<Pod>,
    runtime: &RemoteRuntime,
    found: &watch::Sender<LocalPod>,
) -> OpenSandbox {
    let mut changes = pods.subscribe();
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        // Plugins learn the address of a pod from its status.
        let mut candidates = pods.store().list();
        candidates.retain(|pod| pod.addresses().next().is_some() && pod.metadata.deletion_timestamp.is_none());

        let mut has_failed = false;
        for pod in &candidates {
            match OpenSandbox::find(runtime, &pod.metadata.uid).await {
                Ok(Some(sandbox)) => return sandbox,
                Ok(None) => {}
                Err(error) => {
                    has_failed = true;
                    if backoff.failures() == FAILURES_BEFORE_WARNING {
                        tracing::warn!(%error, pod = pod.metadata.name, "cannot enter a built-in pod; retrying");
                    }
                }
            }
        }
        if !has_failed {
            found.send_if_modified(|pod| !std::mem::replace(&mut pod.is_known, true));
        }

        tokio::select! {
            Some(_) = changes.next() => backoff.reset(),
            () = backoff.wait(), if !candidates.is_empty() => {}
            else => std::future::pending().await,
        }
    }
}

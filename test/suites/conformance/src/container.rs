//! A pod with one container whose command, output and end matter.

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::POD;
use crate::logs::{Log, staying};
use crate::samples::{BUSYBOX, pod_spec};
use crate::wait::eventually;
use crate::websocket::messages;

/// A container that runs a shell script.
pub fn shell(script: &str) -> Value {
    json!({"name": "main", "image": BUSYBOX, "command": ["sh", "-c", script]})
}

/// A container that runs a shell script whose [`output`] the test reads.
pub fn printing(script: &str) -> Value {
    shell(&staying(script))
}

/// Returns an object with further fields.
pub fn with(mut object: Value, more: Value) -> Value {
    if let (Some(object), Value::Object(more)) = (object.as_object_mut(), more) {
        object.extend(more);
    }
    object
}

/// The pod `one`, which is not restarted. `more` are further fields of its `spec`.
pub async fn create(cluster: &Cluster, container: Value, more: Value) -> anyhow::Result<Value> {
    let spec = with(with(pod_spec(container), json!({"restartPolicy": "Never"})), more);
    cluster.of(POD).create(&json!({"metadata": {"name": "one"}, "spec": spec})).await
}

/// Runs the pod `one` to its end. Its log may be incomplete: see [`crate::logs`].
pub async fn run(cluster: &Cluster, container: Value, more: Value) -> anyhow::Result<Value> {
    create(cluster, container, more).await?;
    ended(cluster).await
}

/// Runs the pod `one`, whose container writes `line`, and ends with `code` once its log has the line. `fields` are
/// further fields of the container.
pub async fn write_and_end(cluster: &Cluster, line: &str, code: u8, fields: Value) -> anyhow::Result<Value> {
    let script = format!("echo {line}; until [ -e /end ]; do sleep 0.1; done; exit {code}");
    create(cluster, with(shell(&script), fields), json!({})).await?;
    follow(cluster, "one", "main").await?.until(&[line]).await?;
    exec(cluster, &["touch", "/end"]).await?;
    ended(cluster).await
}

async fn ended(cluster: &Cluster) -> anyhow::Result<Value> {
    let has_ended = |pod: &Value| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    cluster.of(POD).until("one", "the container MUST end", has_ended).await
}

async fn started(cluster: &Cluster, pod: &str) -> anyhow::Result<Value> {
    cluster.of(POD).until(pod, "the pod MUST start", |pod| pod["status"]["phase"] != "Pending").await
}

/// Follows the log of a container once its pod has started.
pub async fn follow(cluster: &Cluster, pod: &str, container: &str) -> anyhow::Result<Log> {
    started(cluster, pod).await?;
    Log::follow(&cluster.client, &format!("{}/{pod}", cluster.of(POD).path()), container).await
}

/// Starts the pod `one` with a container of [`printing`], and returns its output.
pub async fn output(cluster: &Cluster, container: Value, more: Value) -> anyhow::Result<String> {
    create(cluster, container, more).await?;
    follow(cluster, "one", "main").await?.all().await
}

/// Starts the pod `one` with a container that keeps running. `check` gets the pod, and the entries of a file in
/// `/proc` about its main process: `cmdline` or `environ`.
pub async fn check_process(
    cluster: &Cluster,
    container: Value,
    file: &str,
    check: impl Fn(&Value, &[&str]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    create(cluster, container, json!({})).await?;
    let pod = started(cluster, "one").await?;
    // A container counts as started a moment before its program replaces that of the runtime.
    eventually(async || {
        let entries = exec(cluster, &["cat", &format!("/proc/1/{file}")]).await?;
        check(&pod, &Vec::from_iter(entries.split_terminator('\0')))
    })
    .await
}

/// Runs a command in the pod `one` over a WebSocket, and returns its standard output. The words must fit into a URL.
pub async fn exec(cluster: &Cluster, command: &[&str]) -> anyhow::Result<String> {
    let path = format!("{}/one/exec?stdout=1&stderr=1&command={}", cluster.of(POD).path(), command.join("&command="));
    let messages = messages(&cluster.client, &path, "channel.k8s.io").await?;
    // The first byte of a message tells the channel.
    let output = messages.iter().filter_map(|message| message.strip_prefix(&[1])).flatten().copied();
    Ok(String::from_utf8(output.collect())?)
}

/// Returns the log of a pod with one container.
pub async fn log(cluster: &Cluster, pod: &str) -> anyhow::Result<String> {
    cluster.text("GET", &format!("{}/{pod}/log", cluster.of(POD).path()), "").await.context("the log")
}

/// The status of a pod's first container.
pub fn status(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

//! Pods that report the content of their volumes.
//!
//! A [`Case`] is data: the objects that exist before the pod, the mounts and questions of each container, the expected
//! answers, and changes with the answers that follow. Containers run the questions as shell commands and write the
//! answers to their logs.

use anyhow::Context as _;
use futures::future::try_join_all;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{CORE_EVENT, Kind, POD};
use crate::logs::{Log, staying};
use crate::must::{covers, must};
use crate::samples::{BUSYBOX, push};

/// The mode of a file in a container: readable for everyone, or only for its owner.
pub const READABLE: &str = "-rw-r--r-- 0:0";
pub const PRIVATE: &str = "-r-------- 0:0";

/// A change to the cluster while the containers run.
pub enum Change {
    Create(Kind, Value),
    Merge(Kind, &'static str, Value),
    Delete(Kind, &'static str),
}

struct Question {
    command: String,
    answer: String,
    /// The answer after the changes.
    later: String,
}

#[derive(Default)]
struct Container {
    resources: Value,
    mounts: Vec<Value>,
    questions: Vec<Question>,
}

/// A pod. Mounts and questions are added to its last container.
pub struct Case {
    objects: Vec<(Kind, Value)>,
    pod: Value,
    image: &'static str,
    containers: Vec<Container>,
    changes: Vec<Change>,
    /// The reason why the pod must not start.
    obstacle: Option<String>,
}

impl Case {
    pub fn new(name: &str) -> Self {
        let spec = json!({
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "automountServiceAccountToken": false,
            "volumes": [], "containers": [],
        });
        let pod = json!({"metadata": {"name": name}, "spec": spec});
        let containers = vec![Container::default()];
        Self { objects: Vec::new(), pod, image: BUSYBOX, containers, changes: Vec::new(), obstacle: None }
    }

    /// Creates an object before the pod.
    pub fn with(mut self, kind: Kind, object: Value) -> Self {
        self.objects.push((kind, object));
        self
    }

    /// Sets a field of the pod's `metadata` or `spec`.
    pub fn set(mut self, part: &str, field: &str, value: Value) -> Self {
        self.pod[part][field] = value;
        self
    }

    /// Runs all containers with this image, which needs a shell.
    pub fn image(mut self, image: &'static str) -> Self {
        self.image = image;
        self
    }

    /// Runs all containers as this user.
    pub fn user(mut self, user: u32) -> Self {
        self.pod["spec"]["securityContext"]["runAsUser"] = json!(user);
        self
    }

    /// Sets the container's requests and limits.
    pub fn resources(self, resources: Value) -> Self {
        self.last(|container| container.resources = resources)
    }

    /// Adds another container.
    pub fn beside(mut self) -> Self {
        self.containers.push(Container::default());
        self
    }

    /// Mounts a new volume.
    pub fn mounts(self, at: &str, source: Value) -> Self {
        self.mounts_part(at, "", source)
    }

    /// Mounts a file or directory of a new volume.
    pub fn mounts_part(mut self, at: &str, part: &str, mut source: Value) -> Self {
        let count = self.pod["spec"]["volumes"].as_array().map_or(0, Vec::len);
        source["name"] = json!(format!("volume-{count}"));
        push(&mut self.pod["spec"]["volumes"], source);
        self.shares(at, part)
    }

    /// Mounts the last volume again, or a part of it.
    pub fn shares(self, at: &str, part: &str) -> Self {
        let name = self.pod["spec"]["volumes"].as_array().and_then(|all| all.last()).map(|volume| &volume["name"]);
        let mount = json!({"name": name, "mountPath": at, "subPath": part});
        self.last(|container| container.mounts.push(mount))
    }

    /// Runs a shell command and compares its output.
    pub fn asks(self, command: impl Into<String>, answer: impl Into<String>) -> Self {
        // The shell drops trailing empty lines.
        let answer = answer.into().trim_end_matches('\n').to_owned();
        let question = Question { command: command.into(), later: answer.clone(), answer };
        self.last(|container| container.questions.push(question))
    }

    /// Runs a command whose output only the caller can check: see [`texts`](Self::texts).
    pub fn shows(self, command: impl Into<String>) -> Self {
        self.asks(command, "")
    }

    /// Checks a file's mode, owner and content.
    pub fn reads(self, path: &str, access: &str, content: &str) -> Self {
        self.asks(look_at(path), format!("{access}\n{content}"))
    }

    /// Checks that a file does not exist.
    pub fn misses(self, path: &str) -> Self {
        self.asks(look_at(path), MISSING)
    }

    /// After the changes, the last file must have this content.
    pub fn then_reads(self, access: &str, content: &str) -> Self {
        self.later(format!("{access}\n{content}"))
    }

    /// After the changes, the last file must be gone.
    pub fn then_misses(self) -> Self {
        self.later(MISSING.to_owned())
    }

    /// Changes something once all containers have reported the initial state.
    pub fn changes(mut self, change: Change) -> Self {
        self.changes.push(change);
        self
    }

    /// The pod MUST NOT start, and an Event must contain the reason.
    pub fn is_held_up(mut self, why: &str) -> Self {
        self.obstacle = Some(why.to_owned());
        self
    }

    fn last(mut self, change: impl FnOnce(&mut Container)) -> Self {
        if let Some(last) = self.containers.last_mut() {
            change(last);
        }
        self
    }

    fn later(self, answer: String) -> Self {
        self.last(|container| {
            if let Some(question) = container.questions.last_mut() {
                question.later = answer;
            }
        })
    }

    /// Runs the pod and compares the answers of its containers.
    pub async fn run(self, cluster: &Cluster) -> anyhow::Result<()> {
        if let Some(why) = &self.obstacle {
            let pod = self.create(cluster).await?;
            return held_up(cluster, &pod, why).await;
        }
        let mut logs = self.start(cluster).await?;
        self.compare(&mut logs, |question| &question.answer).await?;
        if self.changes.is_empty() {
            return Ok(());
        }
        for change in &self.changes {
            match change {
                Change::Create(kind, object) => cluster.of(*kind).create(object).await?,
                Change::Merge(kind, name, patch) => cluster.of(*kind).patch(name, patch).await?,
                Change::Delete(kind, name) => cluster.of(*kind).delete(name).await?,
            };
        }
        self.compare(&mut logs, |question| &question.later).await.context("after the change")
    }

    /// Runs the pod and returns the output of each container.
    pub async fn texts(self, cluster: &Cluster) -> anyhow::Result<Vec<String>> {
        try_join_all(self.start(cluster).await?.into_iter().map(Log::all)).await
    }

    async fn compare(&self, logs: &mut [Log], answer: impl Fn(&Question) -> &str) -> anyhow::Result<()> {
        for (log, container) in logs.iter_mut().zip(&self.containers) {
            let lines: Vec<&str> = container.questions.iter().flat_map(|q| answer(q).split('\n')).collect();
            log.until(&lines).await?;
        }
        Ok(())
    }

    /// Creates the objects and the pod.
    async fn create(&self, cluster: &Cluster) -> anyhow::Result<Value> {
        try_join_all(self.objects.iter().map(async |(kind, object)| cluster.of(*kind).create(object).await)).await?;
        cluster.of(POD).create(&self.object()).await
    }

    /// Starts the pod and returns each container's log once all containers have started.
    async fn start(&self, cluster: &Cluster) -> anyhow::Result<Vec<Log>> {
        let pod = self.create(cluster).await?;
        if let Err(error) = started(cluster, &pod).await {
            let events = cluster.of(CORE_EVENT).items("").await?;
            let messages: Vec<&str> = events.iter().filter_map(|event| event["message"].as_str()).collect();
            return Err(error.context(format!("Events: {}", messages.join("; "))));
        }
        let path = format!("{}/{}", cluster.of(POD).path(), pod["metadata"]["name"].as_str().unwrap_or_default());
        let names = (0..self.containers.len()).map(container_name);
        try_join_all(names.map(async |name| Log::follow(&cluster.client, &path, &name).await)).await
    }

    /// Returns the pod's manifest.
    pub fn object(&self) -> Value {
        let mut pod = self.pod.clone();
        for (i, container) in self.containers.iter().enumerate() {
            let script = container.script(!self.changes.is_empty());
            let described = json!({
                "name": container_name(i), "image": self.image, "command": ["sh", "-c", script],
                "volumeMounts": container.mounts, "resources": container.resources,
            });
            push(&mut pod["spec"]["containers"], described);
        }
        pod
    }
}

fn container_name(i: usize) -> String {
    format!("container-{i}")
}

const MISSING: &str = "missing";

fn look_at(path: &str) -> String {
    format!("if [ -e {path} ]; then stat -L -c '%A %u:%g' {path}; cat {path}; else echo {MISSING}; fi")
}

impl Container {
    /// Returns the script of a container: it prints all answers, and again whenever one changes.
    fn script(&self, goes_on: bool) -> String {
        let asked: String = self.questions.iter().map(|q| format!("echo \"$({{ {}; }} 2>&1)\"\n", q.command)).collect();
        if goes_on {
            let again = "[ \"$now\" = \"$before\" ] || echo \"$now\"; before=$now; sleep 0.1";
            format!("look() {{\n{asked}}}\nwhile :; do now=$(look); {again}; done")
        } else {
            staying(&asked)
        }
    }
}

/// Waits until every container has started.
async fn started(cluster: &Cluster, pod: &Value) -> anyhow::Result<()> {
    let version = pod["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let mut watch = cluster.of(POD).watch("", version).await?;
    let name = &pod["metadata"]["name"];
    let starts = |p: &Value| p["metadata"]["name"] == *name && p["status"]["phase"] != "Pending";
    watch.expect("MODIFIED", "the pod starts", starts).await.map(drop)
}

/// Waits until an Event explains why the pod does not start, and checks that its status agrees.
async fn held_up(cluster: &Cluster, pod: &Value, why: &str) -> anyhow::Result<()> {
    let version = pod["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let mut events = cluster.of(CORE_EVENT).watch("", version).await?;
    let says = |event: &Value| event["message"].as_str().is_some_and(|message| message.contains(why));
    let event = events.expect("ADDED", why, says).await?.object;
    must(event["reason"] == "FailedMount", "the volume MUST be the reason", &event)?;
    let message = "containers with unready status: [container-0]";
    let ready = json!({"type": "Ready", "status": "False", "reason": "ContainersNotReady", "message": message});
    let status = json!({"phase": "Pending", "conditions": [ready]});
    let waits = |p: &Value| p["metadata"]["name"] == pod["metadata"]["name"] && covers(&p["status"], &status);
    cluster.of(POD).watch("", version).await?.expect("MODIFIED", "the pod waits", waits).await.map(drop)
}

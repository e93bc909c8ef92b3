//! Applies objects that people really install, as Helm or a GitOps tool would.

use std::collections::{BTreeMap, HashMap};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use e2e::http::{Connection, Target};
use futures::{StreamExt as _, TryStreamExt as _};
use http_body_util::BodyExt as _;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::load::until;

const UNKNOWN_KIND: &str = "the server lacks the kind";
/// Projects that are installed at the same time.
const INSTALLERS: usize = 4;
const WINDOW_LOG: u32 = 27;
/// These send requests to servers that do not run here, or change the rules for the benchmark's own requests.
const SKIPPED_GROUPS: [&str; 3] =
    ["admissionregistration.k8s.io/", "apiregistration.k8s.io/", "flowcontrol.apiserver.k8s.io/"];

#[derive(Deserialize)]
struct CorpusLine {
    project: String,
    object: Value,
}

/// The objects of each project.
pub struct Corpus {
    definitions: Vec<Vec<Value>>,
    others: Vec<Vec<Value>>,
}

impl Corpus {
    /// Reads every `step`th project of the directory's `objects.jsonl.zst`.
    pub fn read(directory: &Path, step: usize) -> anyhow::Result<Self> {
        Ok(Self::of(Self::projects(directory)?.into_values().step_by(step)))
    }

    /// Reads these projects, and keeps their workloads from starting pods.
    pub fn read_stopped(directory: &Path, names: &[&str]) -> anyhow::Result<Self> {
        let mut projects = Self::projects(directory)?;
        let mut take = |name: &str| projects.remove(name).with_context(|| format!("the corpus lacks {name}"));
        let chosen = names.iter().map(|name| Ok(take(name)?.into_iter().filter_map(stopped).collect()));
        Ok(Self::of(chosen.collect::<anyhow::Result<Vec<_>>>()?.into_iter()))
    }

    /// Reads only the CRDs of a project.
    pub fn read_definitions(directory: &Path, name: &str) -> anyhow::Result<Self> {
        Ok(Self { others: Vec::new(), ..Self::read_stopped(directory, &[name])? })
    }

    /// The same objects in the namespaces of the copy with this number.
    pub fn copy(self, number: usize) -> Self {
        let earlier = std::iter::repeat_n(Vec::new(), number * self.others.len());
        let definitions = if number == 0 { self.definitions } else { Vec::new() };
        Self { definitions, others: earlier.chain(self.others).collect() }
    }

    /// The same objects so many times more, each time in other namespaces, without the definitions.
    pub fn copies(&self, count: usize) -> Self {
        let blank = self.others.iter().map(|_| Vec::new());
        let others = blank.chain(std::iter::repeat_n(&self.others, count).flatten().cloned()).collect();
        Self { definitions: Vec::new(), others }
    }

    fn of(projects: impl Iterator<Item = Vec<Value>>) -> Self {
        let is_definition = |object: &Value| object["kind"] == "CustomResourceDefinition";
        let (definitions, others) = projects.map(|objects| objects.into_iter().partition(is_definition)).unzip();
        Self { definitions, others }
    }

    fn projects(directory: &Path) -> anyhow::Result<BTreeMap<String, Vec<Value>>> {
        let path = directory.join("objects.jsonl.zst");
        let mut text = zstd::Decoder::new(std::fs::File::open(&path).with_context(|| path.display().to_string())?)?;
        text.window_log_max(WINDOW_LOG)?;
        let mut projects: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for line in BufReader::new(text).lines() {
            let CorpusLine { project, object } = serde_json::from_str(&line?)?;
            projects.entry(project).or_default().extend(harmless(object));
        }
        Ok(projects)
    }

    pub fn objects(&self) -> usize {
        self.definitions.iter().chain(&self.others).map(Vec::len).sum()
    }

    /// Applies all definitions, then the other objects of each project in a namespace of its own. Returns how many the
    /// server has accepted.
    pub async fn apply(&self, target: &Target) -> anyhow::Result<usize> {
        let mut accepted = 0;
        for projects in [&self.definitions, &self.others] {
            let installs = projects.iter().enumerate().map(|(number, objects)| install(target, number, objects));
            let counts: Vec<_> = futures::stream::iter(installs).buffer_unordered(INSTALLERS).try_collect().await?;
            accepted += counts.iter().sum::<usize>();
        }
        Ok(accepted)
    }
}

/// The objects of all projects that have one kind. Workloads among them start no pods.
pub struct Kind {
    pub name: String,
    pub definition: Option<Value>,
    pub objects: Vec<Value>,
}

impl Kind {
    /// The most frequent kind comes first.
    pub fn read_all(directory: &Path) -> anyhow::Result<Vec<Self>> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (mut definitions, mut by_kind) = (HashMap::new(), BTreeMap::<_, Vec<Value>>::new());
        for object in Corpus::projects(directory)?.into_values().flatten() {
            if object["spec"]["versions"][0]["schema"].is_object() {
                definitions
                    .insert((text(&object["spec"]["group"]), text(&object["spec"]["names"]["kind"])), object.clone());
            }
            let group = text(&object["apiVersion"]).rsplit_once('/').map(|(group, _)| group.to_owned());
            let objects = by_kind.entry((group.unwrap_or_default(), text(&object["kind"]))).or_default();
            objects.extend(if object["kind"] == "Pod" { Some(object) } else { stopped(object) });
        }
        let kind =
            |(key, objects): ((String, String), _)| Self { definition: definitions.remove(&key), name: key.1, objects };
        let mut kinds = Vec::from_iter(by_kind.into_iter().map(kind));
        kinds.sort_by_key(|kind| std::cmp::Reverse(kind.objects.len()));
        Ok(kinds)
    }
}

/// The object without anything that would break the cluster; `None` if nothing remains.
fn harmless(mut object: Value) -> Option<Value> {
    let version = object["apiVersion"].as_str()?;
    let name = object["metadata"]["name"].as_str()?;
    let is_plain_name =
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.:".contains(&byte));
    let is_built_in = name.starts_with("system:") || name == "cluster-admin" || object["kind"] == "Node";
    if !is_plain_name || is_built_in || SKIPPED_GROUPS.iter().any(|group| version.starts_with(group)) {
        return None;
    }
    if object["kind"] == "CustomResourceDefinition" {
        object["spec"].as_object_mut()?.remove("conversion");
    }
    object["metadata"].as_object_mut()?.remove("namespace");
    Some(object)
}

/// No registry has the images, and the ports of the node are not for these Services.
fn stopped(mut object: Value) -> Option<Value> {
    match object["kind"].as_str()? {
        "Pod" => return None,
        "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController" => object["spec"]["replicas"] = 0.into(),
        "DaemonSet" => object["spec"]["template"]["spec"]["nodeSelector"] = json!({"no": "node"}),
        "Job" | "CronJob" => object["spec"]["suspend"] = true.into(),
        "Service" if object["spec"]["type"] == "LoadBalancer" => object["spec"]["type"] = "NodePort".into(),
        _ => {}
    }
    Some(object)
}

async fn install(target: &Target, project: usize, objects: &[Value]) -> anyhow::Result<usize> {
    if objects.is_empty() {
        return Ok(0);
    }
    let mut installer = Installer::new(target, format!("project-{project}")).await?;
    installer
        .apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": installer.namespace}}))
        .await?;
    // Pods need this account, and its controller may be late.
    installer.apply(&json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}})).await?;
    let mut accepted = 0;
    for object in objects {
        accepted += usize::from(installer.apply(object).await?);
    }
    Ok(accepted)
}

pub struct Installer {
    pub connection: Connection,
    /// The resources of each API version, by its path.
    discovery: HashMap<String, Value>,
    namespace: String,
}

impl Installer {
    /// `namespace` is for the objects that name none.
    pub async fn new(target: &Target, namespace: String) -> anyhow::Result<Self> {
        Ok(Self { connection: target.connect().await?, discovery: HashMap::new(), namespace })
    }

    /// Returns false if the server refuses the object, or lacks its kind.
    async fn apply(&mut self, object: &Value) -> anyhow::Result<bool> {
        Ok(self.refusal_of(object).await?.is_none())
    }

    /// Tries for a while, because a new kind or the account of a new namespace may be late.
    pub async fn insist_on(&mut self, object: &Value) -> anyhow::Result<()> {
        let mut refusal = None;
        let applying = until(Duration::from_secs(60), async || {
            refusal = self.refusal_of(object).await?;
            self.discovery.retain(|_, _| refusal.is_none());
            Ok(refusal.is_none())
        });
        applying.await.with_context(|| format!("{}: {}", object["kind"], refusal.unwrap_or_default()))
    }

    pub async fn delete(&mut self, object: &Value) -> anyhow::Result<()> {
        let path = self.path_of(object).await?.context(UNKNOWN_KIND)?;
        self.connection.call(Method::DELETE, &path, "").await.map(drop)
    }

    /// The name of the objects' resource with its group, unless the server does not serve it soon.
    pub async fn await_resource(&mut self, objects: &[Value]) -> Option<String> {
        let mut found = None;
        let finding = until(Duration::from_secs(3), async || {
            self.discovery.clear();
            for object in objects {
                if let Some(path) = self.path_of(object).await? {
                    let (plural, group) =
                        (path.rsplit('/').nth(1), path.strip_prefix("/apis/").and_then(|it| it.split('/').next()));
                    found = Some(Vec::from_iter(plural.into_iter().chain(group)).join("."));
                    break;
                }
            }
            Ok(found.is_some())
        });
        finding.await.ok().and(found)
    }

    pub async fn refusal_of(&mut self, object: &Value) -> anyhow::Result<Option<String>> {
        let Some(path) = self.path_of(object).await? else { return Ok(Some(UNKNOWN_KIND.to_owned())) };
        let path = format!("{path}?fieldManager=bench&force=true");
        let headers = [("accept", "application/json"), ("content-type", "application/apply-patch+yaml")];
        let answer = self.connection.send_with(Method::PATCH, &path, &headers, object.to_string().into()).await?;
        let is_refused = !answer.status().is_success();
        let body = answer.into_body().collect().await?.to_bytes();
        Ok(is_refused.then(|| String::from_utf8_lossy(&body).into_owned()))
    }

    async fn path_of(&mut self, object: &Value) -> anyhow::Result<Option<String>> {
        let version = object["apiVersion"].as_str().unwrap_or_default();
        let root = format!("/{}/{version}", if version.contains('/') { "apis" } else { "api" });
        if root.parse::<hyper::Uri>().is_err() {
            return Ok(None);
        }
        if !self.discovery.contains_key(&root) {
            let (_, document) = self.connection.exchange(Method::GET, &root, "").await?;
            self.discovery.insert(root.clone(), serde_json::from_slice(&document).unwrap_or_default());
        }
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or(&self.namespace);
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let mut resources = self.discovery[&root]["resources"].as_array().into_iter().flatten();
        Ok(resources.find_map(|resource| {
            let plural = resource["name"].as_str().filter(|name| !name.contains('/'))?;
            let scope = if resource["namespaced"] == true { format!("/namespaces/{namespace}") } else { "".into() };
            (resource["kind"] == object["kind"]).then(|| format!("{root}{scope}/{plural}/{name}"))
        }))
    }
}

//! Custom kinds with schemas as large as those of published operators: creation of their objects, and the cost of a
//! thousand definitions.
//!
//! The schemas come from this repository's OpenAPI documents, just as operators generate theirs from the same types.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use hyper::{Method, StatusCode};
use serde_json::{Map, Value, json};

use e2e::http::Target;

use crate::drive::Until;
use crate::load::{Size, posts, until};
use crate::report::Report;
use crate::subject::Subject;

const GROUP: &str = "bench.example.com";
/// One in ten definitions has the schema of a pod, the others that of a Service. The average is 60 KB, as in published
/// operators.
const LARGE_EVERY: usize = 10;
const SERVED_WITHIN: Duration = Duration::from_secs(600);

/// Generates definitions whose `spec` is that of a built-in kind.
pub struct Definitions {
    pod: String,
    service: String,
}

impl Definitions {
    pub fn new() -> anyhow::Result<Self> {
        let path = e2e::host::repository().join("api/openapi-spec/v3/api__v1_openapi.json");
        let text = std::fs::read(&path).with_context(|| path.display().to_string())?;
        let document: Value = serde_json::from_slice(&text)?;
        let schemas = document["components"]["schemas"].as_object().context("the document has schemas")?;
        let spec = |name: &str| {
            Ok::<_, anyhow::Error>(expanded(schemas, schemas.get(name).context("the type is there")?).to_string())
        };
        Ok(Self { pod: spec("io.k8s.api.core.v1.PodSpec")?, service: spec("io.k8s.api.core.v1.ServiceSpec")? })
    }

    /// Returns the definition of the kind `Thing<number>`.
    fn text(&self, number: usize) -> String {
        let spec = if number.is_multiple_of(LARGE_EVERY) { &self.pod } else { &self.service };
        let plural = plural(number);
        let kind = format!("Thing{number}");
        format!(
            r#"{{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition",
            "metadata":{{"name":"{plural}.{GROUP}","labels":{{"bench":"true"}}}},
            "spec":{{"group":"{GROUP}","scope":"Namespaced",
            "names":{{"plural":"{plural}","singular":"thing{number}","kind":"{kind}","listKind":"{kind}List"}},
            "versions":[{{"name":"v1","served":true,"storage":true,
            "schema":{{"openAPIV3Schema":{{"type":"object","properties":{{"spec":{spec}}}}}}}}}]}}}}"#
        )
    }
}

fn plural(number: usize) -> String {
    format!("thing{number}s")
}

/// Returns a schema without references, as definitions require.
fn expanded(schemas: &Map<String, Value>, schema: &Value) -> Value {
    const KEPT: &[&str] = &[
        "x-kubernetes-list-type",
        "x-kubernetes-list-map-keys",
        "x-kubernetes-map-type",
        "x-kubernetes-int-or-string",
    ];
    let reference = schema["$ref"].as_str().or_else(|| schema["allOf"][0]["$ref"].as_str());
    let of = |name: &str| schemas.get(name.trim_start_matches("#/components/schemas/"));
    let mut out = match reference.and_then(of) {
        Some(referred) => expanded(schemas, referred),
        None => json!({}),
    };
    if schema.get("oneOf").is_some() || schema["format"] == "int-or-string" {
        return json!({"x-kubernetes-int-or-string": true, "description": schema["description"]});
    }
    for (key, value) in schema.as_object().into_iter().flatten() {
        out[key] = match &**key {
            "properties" => {
                value.as_object().into_iter().flatten().map(|(k, v)| (k.clone(), expanded(schemas, v))).collect()
            }
            "items" | "additionalProperties" => expanded(schemas, value),
            "type" | "format" | "description" | "required" | "enum" => value.clone(),
            "default" if !value.is_object() => value.clone(),
            key if KEPT.contains(&key) => value.clone(),
            _ => continue,
        };
    }
    out
}

/// Creates custom resources in the same way as the row for ConfigMaps.
pub async fn creates(subject: &Subject, size: Size, namespace: &str, report: &mut Report) -> anyhow::Result<()> {
    let target = &subject.target;
    let definitions = Definitions::new()?;
    let note = format!(", schema of {} KB", definitions.pod.len() / 1000);
    posts(target, 1, move |_| (DEFINITIONS.to_owned(), definitions.text(0))).await?;
    served(target, 0).await?;
    let path = format!("/apis/{GROUP}/v1/namespaces/{namespace}/{}", plural(0));
    let make = move |i: usize| (path.clone(), thing(&format!("t{i:06}")));
    let driven = subject.drive(Method::POST, Until::Answers(size.creates), make).await?;
    report.load("create custom resource (300 B), 32 clients, durable", &target.name, &driven, &note);
    discard(target).await
}

/// Defines a kind with two versions and creates `count` objects. Returns their path in the version that is not stored.
pub async fn in_two_versions(target: &Target, namespace: &str, count: usize) -> anyhow::Result<String> {
    let mut definition: Value = serde_json::from_str(&Definitions::new()?.text(0))?;
    let stored = definition["spec"]["versions"][0].take();
    let mut other = stored.clone();
    (other["name"], other["storage"]) = ("v2".into(), false.into());
    definition["spec"]["versions"] = json!([stored, other]);
    posts(target, 1, move |_| (DEFINITIONS.to_owned(), definition.to_string())).await?;
    served(target, 0).await?;
    let path = |version: &str| format!("/apis/{GROUP}/{version}/namespaces/{namespace}/{}", plural(0));
    let collection = path("v1");
    posts(target, count, move |i| (collection.clone(), thing(&format!("v{i:06}")))).await?;
    Ok(path("v2"))
}

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// 300 bytes, like the ConfigMap it is compared with.
fn thing(name: &str) -> String {
    format!(
        r#"{{"apiVersion":"{GROUP}/v1","kind":"Thing0","metadata":{{"name":"{name}"}},"spec":{{"containers":[{{"name":"main","image":"registry.example.com/prometheus:v3","args":["--web.enable-lifecycle"],"resources":{{"requests":{{"cpu":"100m","memory":"400Mi"}}}}}}],"serviceAccountName":"prometheus"}}}}"#
    )
}

/// Waits until the kind with this number is served.
async fn served(target: &Target, number: usize) -> anyhow::Result<()> {
    let path = format!("/apis/{GROUP}/v1/{}?limit=1", plural(number));
    let mut connection = target.connect().await?;
    until(SERVED_WITHIN, async || Ok(connection.exchange(Method::GET, &path, "").await?.0 == StatusCode::OK))
        .await
        .with_context(|| format!("{path} is not served"))
}

/// Deletes the definitions, and waits until their names are free.
pub async fn discard(target: &Target) -> anyhow::Result<()> {
    let path = format!("{DEFINITIONS}?labelSelector=bench%3Dtrue");
    crate::load::discard(target, &path).await?;
    let mut connection = target.connect().await?;
    let first = format!("{path}&limit=1");
    let gone = async || {
        let list: Value = serde_json::from_slice(&connection.call(Method::GET, &first, "").await?)?;
        Ok(list["items"].as_array().is_none_or(Vec::is_empty))
    };
    until(SERVED_WITHIN, gone).await.context("the definitions are not deleted")
}

/// Creates this many definitions. Returns the time until all kinds are served and the memory they take.
pub async fn many(subject: &Subject, size: Size, report: &mut Report) -> anyhow::Result<()> {
    let target = &subject.target;
    let definitions = Definitions::new()?;
    let count = size.definitions;
    let before = memory_mb(subject).await?;
    let started = Instant::now();
    posts(target, count, move |i| (DEFINITIONS.to_owned(), definitions.text(i))).await?;
    for number in 0..count {
        served(target, number).await?;
    }
    let note = format!("({count} definitions)");
    report.add(
        "create definitions, until all kinds are served",
        &target.name,
        started.elapsed().as_secs_f64(),
        "s",
        &note,
    );
    let grown = memory_mb(subject).await? - before;
    report.add("memory that the definitions added", &target.name, grown, "MB", note);
    Ok(())
}

/// From the processes if they are known, otherwise from the server's metrics.
async fn memory_mb(subject: &Subject) -> anyhow::Result<f64> {
    if let Some(memory) = subject.processes.memory_mb() {
        return Ok(memory);
    }
    let metrics = subject.target.connect().await?.call(Method::GET, "/metrics", "").await?;
    let metrics = String::from_utf8_lossy(&metrics);
    let bytes = metrics.lines().find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
    Ok(bytes.context("the server tells no process_resident_memory_bytes")?.trim().parse::<f64>()? / 1e6)
}

/// Waits until a restarted server serves the last definition.
pub async fn all_served(target: &Target, size: Size) -> anyhow::Result<()> {
    served(target, size.definitions - 1).await
}

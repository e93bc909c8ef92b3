//! The requests of kubectl, Helm and operators, one at a time: tables, metadata, selectors, writes and OpenAPI.

use std::time::Instant;

use anyhow::ensure;
use bytes::Bytes;
use e2e::http::Connection;
use futures::future::try_join_all;
use http_body_util::BodyExt as _;
use hyper::Method;
use serde_json::{Value, json};

use crate::report::{Report, Row};
use crate::subject::Subject;

const DEPLOYMENTS: usize = 200;
/// Linux counts CPU time in steps of 10 ms, so a row needs many requests.
const ROUNDS: usize = 5;
const READS: usize = 200;
const WATCHES: usize = 100;

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const OPENAPI_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
const APPLY: &str = "application/apply-patch+yaml";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const METADATA: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
const METADATA_PROTOBUF: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

/// The row, the query, the media type and the compression of each read.
const LISTS: [(&str, &str, &str, &str); 5] = [
    ("Table of 200 Deployments", "", TABLE, "identity"),
    ("Table of 200 Deployments, gzip", "", TABLE, "gzip"),
    ("metadata of 200 Deployments", "", METADATA, "identity"),
    ("metadata of 200 Deployments, protobuf", "", METADATA_PROTOBUF, "identity"),
    ("1 of 200 Deployments by label", "?labelSelector=app%3Dd7", JSON, "identity"),
];

/// The row and the media type of each watch.
const WATCHED: [(&str, &str); 3] = [
    ("watch of 200 Deployments, Table", TABLE),
    ("watch of 200 Deployments, metadata", "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"),
    (
        "watch of 200 Deployments, metadata, protobuf",
        "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
    ),
];

/// One request.
struct Call {
    method: Method,
    path: String,
    headers: [(&'static str, &'static str); 2],
    body: Bytes,
}

fn get(path: &str, accept: &'static str, encoding: &'static str) -> Call {
    let headers = [("accept", accept), ("accept-encoding", encoding)];
    Call { method: Method::GET, path: path.to_owned(), headers, body: Bytes::new() }
}

/// Measures all rows in a collection of Deployments, and leaves them there.
pub async fn all(subject: &Subject, collection: &str, report: &mut Report) -> anyhow::Result<()> {
    let write = |number: usize, manager: &str, content: &'static str, body: Value| Call {
        method: Method::PATCH,
        path: format!("{collection}/d{}?fieldManager={manager}", number % DEPLOYMENTS),
        headers: [("accept", JSON), ("content-type", content)],
        body: body.to_string().into(),
    };
    let apply = |number| write(number, "helm", APPLY, deployment(number % DEPLOYMENTS, number / DEPLOYMENTS));
    let mut connection = subject.target.connect().await?;
    for number in 0..DEPLOYMENTS {
        send(&mut connection, apply(number)).await?;
    }
    let writes = DEPLOYMENTS..DEPLOYMENTS * (ROUNDS + 1);
    report.push(measure(subject, "server-side apply of a Deployment", writes.clone().map(apply)).await?);
    let patch = |number: usize| {
        let container = json!({"name": "web", "env": [{"name": "PATCH", "value": number.to_string()}]});
        write(number, "kubectl-patch", STRATEGIC, json!({"spec": {"template": {"spec": {"containers": [container]}}}}))
    };
    report.push(measure(subject, "strategic merge patch of a Deployment", writes.clone().map(patch)).await?);
    reads(subject, collection, report).await?;
    let update = |number: usize| Call {
        method: Method::PUT,
        path: format!("{collection}/d{}", number % DEPLOYMENTS),
        headers: [("accept", PROTOBUF), ("content-type", PROTOBUF)],
        body: schema::protobuf::encode(&deployment(number % DEPLOYMENTS, number)).unwrap_or_default().into(),
    };
    report.push(measure(subject, "update of a Deployment, protobuf", writes.map(update)).await?);
    Ok(())
}

async fn reads(subject: &Subject, collection: &str, report: &mut Report) -> anyhow::Result<()> {
    for (what, query, accept, encoding) in LISTS {
        let read = |_| get(&format!("{collection}{query}"), accept, encoding);
        report.push(measure(subject, what, (0..READS).map(read)).await?);
    }
    for (what, accept) in WATCHED {
        report.push(watches(subject, what, collection, accept).await?);
    }
    for (what, path, accept) in [
        ("OpenAPI v3 of apps/v1, gzip", "/openapi/v3/apis/apps/v1", JSON),
        ("OpenAPI v2, protobuf, gzip", "/openapi/v2", OPENAPI_PROTOBUF),
    ] {
        report.push(measure(subject, what, (0..READS).map(|_| get(path, accept, "gzip"))).await?);
    }
    Ok(())
}

/// Lists custom resources at a path whose version is not the stored one.
pub async fn other_version(subject: &Subject, path: &str, report: &mut Report) -> anyhow::Result<()> {
    let reads = (0..READS).map(|_| get(path, JSON, "identity"));
    report.push(measure(subject, "200 custom resources in another version", reads).await?);
    Ok(())
}

/// Opens many watches at once. Each gets an event for every object, and ends after two seconds.
async fn watches(subject: &Subject, what: &'static str, collection: &str, accept: &'static str) -> anyhow::Result<Row> {
    let mut connections = try_join_all((0..WATCHES).map(|_| subject.target.connect())).await?;
    let path = format!("{collection}?watch=true&resourceVersion=0&timeoutSeconds=2");
    let spent = subject.processes.cpu_micros();
    let sizes = try_join_all(connections.iter_mut().map(|one| send(one, get(&path, accept, "identity")))).await?;
    let cpu = subject.processes.cpu_since(spent, WATCHES);
    let value = sizes.iter().sum::<usize>() as f64 / WATCHES as f64 / 1000.0;
    Ok(Row { what, server: subject.target.name.clone(), value, unit: "KB", cpu, note: String::new() })
}

/// Sends the requests in turn. The row has the median latency.
async fn measure(subject: &Subject, what: &'static str, calls: impl Iterator<Item = Call>) -> anyhow::Result<Row> {
    let mut connection = subject.target.connect().await?;
    let mut latencies = Vec::new();
    let mut bytes = 0;
    let spent = subject.processes.cpu_micros();
    for call in calls {
        let started = Instant::now();
        bytes = send(&mut connection, call).await?;
        latencies.push(started.elapsed());
    }
    let cpu = subject.processes.cpu_since(spent, latencies.len());
    latencies.sort();
    let value = latencies[latencies.len() / 2].as_secs_f64() * 1000.0;
    Ok(Row {
        what,
        server: subject.target.name.clone(),
        value,
        unit: "ms",
        cpu,
        note: format!("({} KB)", bytes / 1000),
    })
}

/// Returns the size of the response.
async fn send(connection: &mut Connection, call: Call) -> anyhow::Result<usize> {
    let answer = connection.send_with(call.method, &call.path, &call.headers, call.body).await?;
    let status = answer.status();
    let body = answer.into_body().collect().await?.to_bytes();
    ensure!(status.is_success(), "{}: {status} {}", call.path, String::from_utf8_lossy(&body));
    Ok(body.len())
}

/// A Deployment as charts write it. It has no replicas, so controllers start no pods.
fn deployment(number: usize, release: usize) -> Value {
    let name = format!("d{number}");
    let labels = json!({"app": name, "app.kubernetes.io/managed-by": "Helm", "app.kubernetes.io/part-of": "shop"});
    let probe = json!({"httpGet": {"path": "/healthz", "port": "http"}, "periodSeconds": 5});
    let env: Vec<Value> =
        (0..6).map(|i| json!({"name": format!("SETTING_{i}"), "value": format!("value-{i}")})).collect();
    let container = json!({
        "name": "web", "image": format!("example.com/shop/web:1.{release}"), "env": env,
        "ports": [{"name": "http", "containerPort": 8080}], "livenessProbe": probe, "readinessProbe": probe,
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
        "securityContext": {"runAsNonRoot": true, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "settings", "mountPath": "/etc/web"}],
    });
    let pod = json!({"containers": [container], "volumes": [{"name": "settings", "configMap": {"name": name}}]});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "labels": labels},
        "spec": {"replicas": 0, "selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    })
}

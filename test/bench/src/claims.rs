//! Claims and volumes: binding rate, latency of one more claim, memory per claim, and scheduling of pods that use them.

use std::time::{Duration, Instant};

use hyper::Method;
use serde_json::{Value, json};

use e2e::http::{Connection, Target};

use crate::load::{Size, add_nodes, discard, pod_maker, posts, until_scheduled};
use crate::report::Report;
use crate::subject::Subject;

const VOLUMES: &str = "/api/v1/persistentvolumes";
const PATIENCE: Duration = Duration::from_secs(600);
/// Claims that are added to the existing ones, one at a time.
const MORE: usize = 20;

fn volume(name: &str) -> String {
    let spec = json!({
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "bench",
        "nfs": {"server": "bench", "path": "/"},
    });
    let metadata = json!({"name": name, "labels": {"bench": "true"}});
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}).to_string()
}

fn claim(name: &str) -> String {
    let resources = json!({"requests": {"storage": "1Gi"}});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "bench", "resources": resources});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}).to_string()
}

async fn until_phase(connection: &mut Connection, path: &str, phase: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let object: Value = serde_json::from_slice(&connection.call(Method::GET, path, "").await?)?;
        if object["status"]["phase"] == phase {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < deadline, "{path} is not {phase}: {object}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

pub async fn claims(subject: &Subject, size: Size, namespace: &str, report: &mut Report) -> anyhow::Result<()> {
    let target = &subject.target;
    let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
    let before = subject.processes.memory_mb();
    let started = Instant::now();
    posts(target, size.claims, |i: usize| (VOLUMES.to_owned(), volume(&format!("bench-{i:06}")))).await?;
    let create = path.clone();
    posts(target, size.claims, move |i: usize| (create.clone(), claim(&format!("c{i:06}")))).await?;
    let created = started.elapsed().as_secs_f64();
    let mut connection = target.connect().await?;
    for i in 0..size.claims {
        until_phase(&mut connection, &format!("{path}/c{i:06}"), "Bound").await?;
    }
    let seconds = started.elapsed().as_secs_f64();
    let cost =
        before.zip(subject.processes.memory_mb()).map(|(before, after)| (after - before) * 1000.0 / size.claims as f64);
    let cost = cost.map_or(String::new(), |kilobytes| format!(", {kilobytes:.1} KB of memory each"));
    let note = format!("({} claims and volumes, created in {created:.1} s{cost})", size.claims);
    report.add("bind claims to volumes", &target.name, size.claims as f64 / seconds, "/s", note);

    let mut times = Vec::new();
    for i in 0..MORE {
        let name = format!("more-{i}");
        connection.call(Method::POST, VOLUMES, volume(&name)).await?;
        until_phase(&mut connection, &format!("{VOLUMES}/{name}"), "Available").await?;
        let started = Instant::now();
        connection.call(Method::POST, &path, claim(&name)).await?;
        until_phase(&mut connection, &format!("{path}/{name}"), "Bound").await?;
        times.push(started.elapsed().as_secs_f64() * 1000.0);
    }
    times.sort_by(f64::total_cmp);
    let note = format!("(median of {MORE}, the longest {:.1} ms)", times[MORE - 1]);
    report.add("bind one more claim", &target.name, times[MORE / 2], "ms", note);

    scheduled(target, size, namespace, report).await?;
    discard(target, &path).await?;
    discard(target, &format!("{VOLUMES}?labelSelector=bench%3Dtrue")).await
}

/// Pods with a bound claim each.
async fn scheduled(target: &Target, size: Size, namespace: &str, report: &mut Report) -> anyhow::Result<()> {
    let count = size.schedule.min(size.claims);
    add_nodes(target, size).await?;
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    let create = path.clone();
    let pod = pod_maker(None);
    let started = Instant::now();
    let make = move |i: usize| {
        let volumes =
            format!(r#""volumes":[{{"name":"v","persistentVolumeClaim":{{"claimName":"c{i:06}"}}}}],"containers":"#);
        (create.clone(), pod(&format!("v{i:06}")).replacen(r#""containers":"#, &volumes, 1))
    };
    posts(target, count, make).await?;
    until_scheduled(target, &path).await?;
    let rate = count as f64 / started.elapsed().as_secs_f64();
    let note = format!("({count} pods on {} nodes)", size.nodes);
    report.add("schedule pods with claims", &target.name, rate, "pods/s", note);
    discard(target, &format!("{path}?gracePeriodSeconds=0")).await?;
    discard(target, "/api/v1/nodes?labelSelector=bench%3Dtrue").await
}

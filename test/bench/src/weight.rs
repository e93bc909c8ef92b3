//! What a node needs for Leases, for many Secrets and for many namespaces.

use std::path::PathBuf;
use std::time::Duration;

use futures::future::try_join_all;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::homelab::load::{self, Clients};
use crate::homelab::machine::{Machine, System};
use crate::node::{anonymous_mb, cpu_ticks, proc_field, written_bytes};
use crate::report::Report;

const NETWORKING: &str = "/apis/networking.k8s.io/v1";
/// The loops have done their work by then, and freed memory has gone back to the system.
const SETTLING: Duration = Duration::from_secs(25);
const RENEWING: Duration = Duration::from_secs(60);
/// Each takes 267 kB in the store.
const RELEASES: usize = 375;
const CHANGES: usize = 10;
/// A node saves its policies once a second.
const CHANGE_PAUSE: Duration = Duration::from_millis(1100);
/// The number of namespaces, and the rows for one more Ingress and one more policy.
const SIZES: [(usize, [&str; 2]); 2] = [
    (200, ["200 namespaces: CPU time of one more Ingress", "200 namespaces: CPU time of one more policy"]),
    (2000, ["2,000 namespaces: CPU time of one more Ingress", "2,000 namespaces: CPU time of one more policy"]),
];

/// The root of its API, its plural, and the object.
type NewObject = (&'static str, &'static str, Value);

#[derive(clap::Args)]
pub struct Options {
    /// Also measure this other binary of Coracle
    #[arg(long, value_name = "PROGRAM")]
    previous: Option<PathBuf>,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-weight.json")]
    pub output: PathBuf,
}

pub async fn all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    e2e::hosts::prepare()?;
    let previous = options.previous.as_ref().map(|path| path.canonicalize().map(System::Previous)).transpose()?;
    let systems = [System::Coracle].into_iter().chain(previous);
    let mut machines = systems.map(Machine::start).collect::<anyhow::Result<Vec<_>>>()?;

    leases(&machines, report).await?;
    secrets(&mut machines, report).await?;
    namespaces(&mut machines, report).await
}

async fn leases(machines: &[Machine], report: &mut Report) -> anyhow::Result<()> {
    try_join_all(machines.iter().map(|machine| load::add_leases(&machine.target))).await?;
    let holders = Vec::from_iter(machines.iter().map(Clients::start_holders));
    sleep(SETTLING).await;

    let before = machines.iter().map(|it| written_bytes(it.host.pid())).collect::<anyhow::Result<Vec<_>>>()?;
    sleep(RENEWING).await;
    for ((machine, before), holders) in machines.iter().zip(before).zip(holders) {
        holders.check()?;
        let each_day = (written_bytes(machine.host.pid())? - before) / RENEWING.as_secs_f64() * 86_400.0;
        report.add("ten Leases: written by Coracle", machine.name, each_day / 1e9, "GB a day", "");
    }
    Ok(())
}

async fn secrets(machines: &mut [Machine], report: &mut Report) -> anyhow::Result<()> {
    for machine in machines.iter() {
        load::add_releases(&machine.target, 0..RELEASES).await?;
        create(machine, "default", ingress("default", "web")).await?;
    }
    restart(machines).await?;
    for machine in machines.iter() {
        let peak = proc_field(machine.host.pid(), "status", "VmHWM:")? / 1000.0;
        report.add("100 MB of Secrets and an Ingress: peak of a start (RSS)", machine.name, peak, "MB", "");
        machine.host.kubectl()?.run("delete --raw /api/v1/namespaces/default/secrets")?;
    }
    Ok(())
}

async fn namespaces(machines: &mut [Machine], report: &mut Report) -> anyhow::Result<()> {
    for machine in machines.iter() {
        machine.host.kubectl()?.run("run web --image=coracle.invalid/web:v1")?;
        create(machine, "default", policy("default", "web")).await?;
    }
    let mut existing = 0;
    for (count, rows) in SIZES {
        try_join_all(machines.iter().map(|machine| add_namespaces(machine, existing..count))).await?;
        existing = count;
        sleep(SETTLING).await;
        for (what, make) in rows.into_iter().zip([ingress, policy]) {
            let costs = try_join_all(machines.iter().map(|machine| cost_of_one_more(machine, count, make))).await?;
            machines.iter().zip(costs).for_each(|(machine, cost)| report.add(what, machine.name, cost, "ms", ""));
        }
    }

    restart(machines).await?;
    for machine in machines.iter() {
        let memory = anonymous_mb(machine.host.pid())?;
        report.add("2,000 namespaces: anonymous memory after a start", machine.name, memory, "MB", "");
    }
    Ok(())
}

async fn add_namespaces(machine: &Machine, numbers: std::ops::Range<usize>) -> anyhow::Result<()> {
    let mut connection = machine.target.connect().await?;
    let metadata = json!({"name": "web"});
    let service = json!({"metadata": metadata, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}});
    let pod =
        json!({"restartPolicy": "Never", "containers": [{"name": "job", "image": "coracle.invalid/busybox:test"}]});
    // It is never due.
    let schedule = json!({"schedule": "0 0 31 2 *", "jobTemplate": {"spec": {"template": {"spec": pod}}}});
    let cron_job = json!({"metadata": metadata, "spec": schedule});
    for name in numbers.map(|number| format!("team-{number}")) {
        connection.call(Method::POST, "/api/v1/namespaces", json!({"metadata": {"name": name}}).to_string()).await?;
        let same = [("/api/v1", "services", service.clone()), ("/apis/batch/v1", "cronjobs", cron_job.clone())];
        for (root, plural, object) in same.into_iter().chain([ingress(&name, "web"), policy(&name, "web")]) {
            connection.call(Method::POST, &format!("{root}/namespaces/{name}/{plural}"), object.to_string()).await?;
        }
    }
    Ok(())
}

/// In milliseconds, with a new connection for each object.
async fn cost_of_one_more(machine: &Machine, round: usize, make: fn(&str, &str) -> NewObject) -> anyhow::Result<f64> {
    let before = cpu_ticks(machine.host.pid())?;
    for number in 0..CHANGES {
        create(machine, "team-0", make("team-0", &format!("more-{round}-{number}"))).await?;
        sleep(CHANGE_PAUSE).await;
    }
    Ok((cpu_ticks(machine.host.pid())? - before) * 10.0 / CHANGES as f64)
}

async fn create(machine: &Machine, namespace: &str, (root, plural, object): NewObject) -> anyhow::Result<()> {
    let path = format!("{root}/namespaces/{namespace}/{plural}");
    machine.target.connect().await?.call(Method::POST, &path, object.to_string()).await.map(drop)
}

async fn restart(machines: &mut [Machine]) -> anyhow::Result<()> {
    for machine in machines {
        machine.host.terminate()?;
        machine.host.relaunch()?;
        machine.host.kubectl()?.until_ok("get --raw /readyz")?;
    }
    sleep(SETTLING).await;
    Ok(())
}

fn ingress(namespace: &str, name: &str) -> NewObject {
    let path =
        json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
    let rules = json!([{"host": format!("{name}.{namespace}.example"), "http": {"paths": [path]}}]);
    (NETWORKING, "ingresses", json!({"metadata": {"name": name}, "spec": {"rules": rules}}))
}

fn policy(namespace: &str, name: &str) -> NewObject {
    let rules = json!([{"from": [{"namespaceSelector": {"matchLabels": {"team": namespace}}}]}]);
    (NETWORKING, "networkpolicies", json!({"metadata": {"name": name}, "spec": {"podSelector": {}, "ingress": rules}}))
}

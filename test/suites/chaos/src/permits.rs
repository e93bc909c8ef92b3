//! Pods with permits on machines that are cut off, frozen and rebooted. All write to one recorder outside the cluster,
//! which stays reachable. No record of an old pod may follow the first of its successor.

mod recorder;
mod schedule;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::hosts::application::{NAMES, SERVERS, pod_processes};
use e2e::hosts::{self, Host};
use e2e::kubectl::eventually;
use parking_lot::Mutex;
use serde_json::Value;
use testkit::Wait;

use self::recorder::Records;
use crate::machines::Machines;
use crate::seeds::Seeds;

/// The pods of `protected.yaml`.
const ROLES: usize = NAMES.len() + 1;
const HEALING_LIMIT: Duration = Duration::from_secs(120);

#[derive(clap::Args, Clone)]
pub struct Options {
    #[command(flatten)]
    pub seeds: Seeds,
    /// Cut a machine off and move its pods before their permits end, to see that the judge notices
    #[arg(long)]
    unsafe_wait: bool,
}

pub async fn play(machines: &mut Machines, seed: u64, options: &Options) -> anyhow::Result<()> {
    let records = recorder::start()?;
    hosts::start(&mut machines.hosts, SERVERS, "")?;
    let k = machines.hosts[0].kubectl()?;
    k.until("get nodes -o jsonpath={.items[*].spec.taints}", |taints| taints.trim().is_empty())?;
    k.apply(&include_str!("permits/protected.yaml").replace("RECORDER", &recorder::address()))?;
    eventually(|| all_write(&machines.hosts, &records)).context("before the first fault")?;
    ensure!(machines.hosts.iter().all(|host| !pod_processes(host).is_empty()), "a machine has no protected pod");

    let schedule = if options.unsafe_wait { schedule::without_wait(seed) } else { schedule::of_seed(seed) };
    machines.follow(schedule.steps).await?;
    let repaired = Instant::now();
    let healed = Wait::polling().until_blocking(|| all_write(&machines.hosts, &records));
    records.lock().judge()?;
    healed.context("after the last repair")?;
    testkit::expect_within("healing after the last repair", repaired.elapsed(), HEALING_LIMIT);

    let gaps = records.lock().gaps();
    ensure!(!schedule.must_move || !gaps.is_empty(), "no pod has moved");
    let shortest =
        gaps.iter().min().map_or(String::new(), |gap| format!(", at least {gap:.1?} after the old one's end"));
    testkit::summarize(&format!("{} pods got a successor{shortest}", gaps.len()));
    Ok(())
}

/// Each role has a pod that writes and has a permit, and the machines run no other.
fn all_write(hosts: &[Host], records: &Mutex<Records>) -> anyhow::Result<()> {
    let writing = records.lock().active();
    ensure!(writing == ROLES, "{writing} of {ROLES} pods write");
    let running = hosts.iter().flat_map(pod_processes).count();
    ensure!(running == ROLES, "{running} pods run instead of {ROLES}");
    let k = hosts[0].kubectl()?;
    k.run("--request-timeout=5s wait --for=condition=Ready nodes,pods --all --timeout=0")?;
    let nodes: Value = serde_json::from_str(&k.run("--request-timeout=5s get nodes -o json")?)?;
    let covered: usize = nodes["items"].as_array().into_iter().flatten().filter_map(covered_pods).sum();
    ensure!(covered == ROLES, "{covered} of {ROLES} pods have a permit");
    Ok(())
}

fn covered_pods(node: &Value) -> Option<usize> {
    let record: Value = serde_json::from_str(node["metadata"]["annotations"]["coracle.io/permits"].as_str()?).ok()?;
    Some(record["pods"].as_object().filter(|_| record["state"] == "Granted")?.len())
}

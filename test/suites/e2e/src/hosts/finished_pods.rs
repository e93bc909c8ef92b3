//! Pods that finish while Coracle is killed again and again.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::life::restart;
use super::together::step;
use super::{Host, explained, hosts, start};
use crate::kubectl::{Kubectl, eventually};

const KILLS: usize = 50;
/// About the life of one pod, so that the kills meet each of its steps.
const LONGEST_PAUSE_MILLIS: u64 = 1000;
/// The node checks its network with two links of its own, which have the last addresses of its range.
const OWN_ADDRESSES: [&str; 2] = [".253", ".254"];

/// Starts the Job `short`, whose pods end at once.
pub fn start_short_job(k: &Kubectl, completions: usize, parallelism: usize) -> anyhow::Result<()> {
    let container = json!({"name": "main", "image": "coracle.invalid/busybox:test", "command": ["true"]});
    // A pod whose start is cut short may fail, which must neither end the Job nor delay it.
    let ignore = json!({"action": "Ignore", "onExitCodes": {"operator": "NotIn", "values": [0]}});
    let spec = json!({
        "completions": completions, "parallelism": parallelism, "podFailurePolicy": {"rules": [ignore]},
        "template": {"spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [container]}},
    });
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "short"}, "spec": spec});
    k.apply(&job.to_string()).map(drop)
}

/// A finished pod holds no address and no link, at whatever moment of its end Coracle was killed.
pub fn leave_no_address() -> anyhow::Result<()> {
    let mut random = StdRng::seed_from_u64(testkit::seed(rand::random::<u32>().into()));
    explained(hosts(1, 0)?, |hosts| {
        step("the node is Ready", || start(hosts, 1, ""))?;
        let host = &mut hosts[0];
        let k = host.kubectl()?;
        start_short_job(&k, 100_000, 4)?;

        let mut finished = 0;
        step(&format!("{KILLS} kills"), || {
            for kill in 1..=KILLS {
                finished = more_succeed(&k, finished).with_context(|| format!("the Job stands before kill {kill}"))?;
                std::thread::sleep(Duration::from_millis(random.random_range(0..LONGEST_PAUSE_MILLIS)));
                restart(host, true)?;
            }
            Ok(())
        })?;

        finished = more_succeed(&k, finished)?;
        k.run(r#"patch job short -p '{"spec":{"parallelism":0}}'"#)?;
        k.until("get job short -o jsonpath={.status.active}", str::is_empty)?;
        k.until("get pods --field-selector status.phase!=Succeeded,status.phase!=Failed -o name", str::is_empty)?;
        step("no address and no link is left", || eventually(|| holds_nothing(host)))?;

        // The deletion of a pod would free its address too.
        let kept = k.run("get pods -o name")?.lines().count();
        ensure!(kept >= finished, "only {kept} of {finished} finished pods are kept");
        testkit::summarize(&format!("{kept} finished pods hold nothing after {KILLS} kills"));
        Ok(())
    })
}

/// Waits until the running server has seen a pod succeed, and returns the number of all that have.
fn more_succeed(k: &Kubectl, at_least: usize) -> anyhow::Result<usize> {
    let line = "get job short -o jsonpath={.status.succeeded}";
    let count = |text: &str| text.parse().unwrap_or(0);
    let before = count(&k.until(line, |text| count(text) >= at_least)?);
    Ok(count(&k.until(line, |text| count(text) > before)?))
}

fn holds_nothing(host: &Host) -> anyhow::Result<()> {
    let files = host.run("ls /var/lib/coracle/agent/cni")?;
    let addresses = files.lines().filter(|file| file.starts_with("10."));
    let (own, held): (Vec<_>, Vec<_>) = addresses.partition(|it| OWN_ADDRESSES.iter().any(|end| it.ends_with(end)));
    ensure!(!own.is_empty(), "the node's own addresses are not among {files}");

    let links = host.run("ip -o link")?.lines().filter(|link| link.contains(": veth")).count();
    let links = links.saturating_sub(OWN_ADDRESSES.len());
    ensure!(held.is_empty() && links == 0, "finished pods hold {links} links, and the addresses {held:?}");
    Ok(())
}

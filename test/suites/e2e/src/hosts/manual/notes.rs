//! What the guides about data start from: the tutorial's servers, and its application with a file of notes.

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{HOME, Manual, machine};
use crate::host::work_dir;
use crate::hosts::scenarios::wait_nodes;
use crate::hosts::{Host, installing};
use crate::kubectl::eventually;

const TUTORIAL: &str = "docs/tutorial.md";
const START: &str = "1. Start three servers";
/// The hosts reach no registry.
pub const IMAGE: (&str, &str) = ("busybox:1.37", "coracle.invalid/busybox:test");
pub const FIRST_NOTE: &str = "Buy milk";

/// Starts blank machines, which are named from `server-1` on.
pub fn machines(count: u8) -> anyhow::Result<Vec<Host>> {
    installing::pack(&work_dir().join("dist"))?;
    (1..=count).map(|number| machine(&format!("server-{number}"), number)).collect()
}

/// Makes the hosts the servers of one cluster.
pub fn install(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    manual.follow(&hosts[0], (TUTORIAL, START, 0), &[])?;
    join(manual, hosts)
}

/// Lets the other hosts join the first one, as servers.
pub fn join(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    let token = format!("={}", manual.follow(&hosts[0], (TUTORIAL, START, 1), &[])?);
    for host in &hosts[1..] {
        manual.follow(host, (TUTORIAL, START, 2), &[("ADDRESS", &hosts[0].address), ("=TOKEN", &token)])?;
    }

    let count = hosts.len();
    wait_nodes(&hosts[0].kubectl()?, hosts, count)
}

/// Runs the application with a PVC of this class, and writes the first note.
pub fn deploy(manual: &Manual, server: &Host, class: &str) -> anyhow::Result<()> {
    const STEP: &str = "2. Run an application with data";
    manual.follow(server, (TUTORIAL, STEP, 1), &[IMAGE, ("copied", class)])?;
    manual.follow(server, (TUTORIAL, STEP, 2), &[]).map(drop)
}

/// The application's row in `coracle volume ls`.
pub fn volume(server: &Host) -> anyhow::Result<Value> {
    let rows: Vec<Value> = serde_json::from_str(&server.coracle("volume ls -n notes -o json")?)?;
    rows.into_iter().next().context("no volume is listed")
}

/// Follows a block with `coracle backup setup`.
pub fn set_up_backups(
    manual: &Manual,
    server: &Host,
    place: (&str, &str, usize),
    bucket: &bucket::Server,
) -> anyhow::Result<()> {
    let url = bucket.url();
    manual.follow(server, place, &[("BUCKET_URL", &url), ("ACCESS_KEY", "test"), ("SECRET_KEY", "a-secret")]).map(drop)
}

pub fn copy_recovery_file(from: &Host, to: &Host) -> anyhow::Result<()> {
    let file = format!("{HOME}/recovery.key");
    std::fs::copy(from.path(&file), to.path(&file))?;
    Ok(())
}

/// Waits until the server's Ingress controller answers with the first note, and no other.
pub fn until_served(server: &Host) -> anyhow::Result<()> {
    eventually(|| {
        let served = server.run("curl -fsS --max-time 3 http://localhost/notes.txt")?;
        ensure!(served.trim() == FIRST_NOTE, "the application serves {served:?}");
        Ok(())
    })
}

/// Runs `work` while only this node takes new pods.
pub fn on_node<T>(server: &Host, node: &str, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let k = server.kubectl()?;
    k.run(&format!("cordon -l kubernetes.io/hostname!={node}"))?;
    let result = work()?;
    k.run(&format!("uncordon -l kubernetes.io/hostname!={node}"))?;
    Ok(result)
}

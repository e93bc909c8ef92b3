//! A store that is filled with Helm's releases. It refuses them before a server's memory is full, and can be emptied.

use std::fs;

use anyhow::{Context as _, bail, ensure};

use crate::hosts::remedies::{only, until_clean, verdict};
use crate::hosts::together::{start, step};
use crate::hosts::volumes::lean_hosts;
use crate::hosts::{Host, explained};
use crate::kubectl::eventually;

const MIB: u64 = 1 << 20;
const SECRET_BYTES: usize = 450_000;
const SECRETS_MAX: usize = 1000;

pub fn refuse_in_time() -> anyhow::Result<()> {
    explained(lean_hosts(1, 0)?, |hosts| {
        hosts[0].limit_memory(256 * MIB)?;
        start(hosts, 1, "")?;
        let server = &mut hosts[0];
        server.kubectl()?.run("create ingress web --rule web.example/*=web:80")?;

        step("256 MiB are filled", || fill(server))?;
        step("the server starts after a kill", || kill_and_start(server, 256))?;
        step("it is emptied", || empty(server))?;

        kill_and_start(server, 512)?;
        step("512 MiB are filled", || fill(server))?;
        step("200 MiB are too few", || is_too_small(server))?;
        step("the server starts with its memory", || kill_and_start(server, 512))?;
        step("it is emptied", || empty(server))
    })
}

/// The small server does not lead, and gets none of the requests.
pub fn limit_the_others() -> anyhow::Result<()> {
    explained(lean_hosts(3, 0)?, |hosts| {
        hosts[2].limit_memory(256 * MIB)?;
        start(hosts, 3, "")?;
        step("the store is filled", || fill(&mut hosts[0]))?;
        step("the small server starts after a kill", || kill_and_start(&mut hosts[2], 256))?;
        step("the store is emptied", || empty(&mut hosts[0]))?;
        hosts[2].check_alive()
    })
}

fn fill(server: &mut Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let file = server.dir.join("release");
    fs::write(&file, "x".repeat(SECRET_BYTES))?;
    let create = |number| k.run(&format!("create secret generic release-{number} --from-file={}", file.display()));

    let Some((count, refusal)) = (0..SECRETS_MAX).find_map(|number| Some((number, create(number).err()?))) else {
        bail!("the store does not fill");
    };
    println!("    {count} Secrets, then: {refusal}");
    ensure!(refusal.to_string().contains("memory of the smallest server"), "{refusal:#}");
    let found = only(server, "", "StoreFailing", "the smallest server's memory")?;
    ensure!(!found.remedy.contains("store-quota"), "{found:?}");
    server.check_alive()
}

fn kill_and_start(server: &mut Host, mebibytes: u64) -> anyhow::Result<()> {
    server.kill()?;
    server.limit_memory(mebibytes * MIB)?;
    server.relaunch()?;
    server.kubectl()?.until_ok("get --raw /readyz")?;
    server.check_alive()
}

fn is_too_small(server: &mut Host) -> anyhow::Result<()> {
    server.kill()?;
    let checkpoint = server.path("/var/lib/coracle/server/db/state.redb");
    let before = fs::metadata(&checkpoint)?.modified()?;
    server.limit_memory(200 * MIB)?;
    server.relaunch()?;

    eventually(|| server.check_alive().err().context("the server runs"))?;
    verdict(server, "server-1", "MiB of memory, and this server has 200 MiB")?;
    ensure!(fs::metadata(&checkpoint)?.modified()? == before, "the checkpoint was written");
    Ok(())
}

fn empty(server: &mut Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.run("delete secrets --all --wait=false")?;
    until_clean(server)?;
    k.run("create secret generic small --from-literal=a=b")?;
    server.check_alive()
}

//! A store that is filled with Helm's releases, or with small objects. It refuses them before a server's memory is full, and can be emptied.

use std::fs;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use crate::hosts::remedies::{only, until_clean, verdict};
use crate::hosts::together::{start, step};
use crate::hosts::volumes::lean_hosts;
use crate::hosts::{Host, explained};
use crate::kubectl::eventually;

const MIB: u64 = 1 << 20;
const SECRET_BYTES: usize = 450_000;
const SECRETS_MAX: usize = 1000;
const APPLICATIONS_MAX: usize = 10_000;
const BATCH: usize = 100;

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

/// The caches of the loops take more memory for these than the store does.
pub fn count_small_objects() -> anyhow::Result<()> {
    explained(lean_hosts(1, 0)?, |hosts| {
        hosts[0].limit_memory(256 * MIB)?;
        start(hosts, 1, "")?;
        let server = &mut hosts[0];
        step("256 MiB are filled", || fill_with_applications(server))?;
        step("the server starts after a kill", || kill_and_start(server, 256))?;
        step("it is emptied", || {
            for collection in ["/apis/apps/v1/namespaces/default/deployments", "/api/v1/namespaces/default/services"] {
                server.kubectl()?.run(&format!("delete --raw {collection}"))?;
            }
            server.kubectl()?.until_ok("create configmap small")?;
            server.check_alive()
        })
    })
}

fn fill_with_applications(server: &mut Host) -> anyhow::Result<()> {
    let (k, file) = (server.kubectl()?, server.dir.join("applications.json"));
    for batch in 0..APPLICATIONS_MAX / BATCH {
        let objects = (batch * BATCH..(batch + 1) * BATCH).flat_map(application);
        fs::write(&file, objects.map(|object| object.to_string()).collect::<String>())?;
        if let Err(refusal) = k.run(&format!("create --validate=false -f {}", file.display())) {
            println!("    refused after {} applications", batch * BATCH);
            ensure!(refusal.to_string().contains("memory of the smallest server"), "{refusal:#}");
            return server.check_alive();
        }
    }
    bail!("the store does not fill")
}

/// One that is scaled to zero.
fn application(number: usize) -> [Value; 3] {
    let name = format!("web-{number}");
    let (metadata, labels) = (json!({"name": name}), json!({"app": name}));
    let pod = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}});
    let deployment = json!({"replicas": 0, "selector": {"matchLabels": labels}, "template": pod});
    let service = json!({"selector": labels, "ports": [{"port": 80}]});
    let backend = json!({"service": {"name": name, "port": {"number": 80}}});
    let rule = json!({"host": name, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
    [
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": deployment}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service}),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": {"rules": [rule]}}),
    ]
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

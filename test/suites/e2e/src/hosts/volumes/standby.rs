//! PostgreSQL returns from its standby copy after a power cut, with no person.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::databases::{DatabaseLoad, Databases};
use super::{STORAGE, lean_hosts, row, standby_class, text, until_event};
use crate::hosts::Host;
use crate::hosts::joining::refused;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::{Kubectl, eventually};

const DELAY: Duration = Duration::from_secs(30);
const WRITES_LOST: &str =
    r#"-n shop get pvc tables -o 'jsonpath={.status.conditions[?(@.type=="WritesLost")].message}'"#;

pub fn takes_over() -> anyhow::Result<()> {
    explained(lean_hosts(3, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, ""))?;
        let k = hosts[0].kubectl()?;
        k.apply(&standby_class(&format!(", promoteAfter: {DELAY:?}, maxLoss: 2m")))?;
        k.run("cordon server-1 server-2 server-3")?;
        let databases = step("the databases run", || Databases::of_scale(&k, "often", 1, DatabaseLoad::Light))?;
        k.run("uncordon server-1 server-2 server-3")?;
        step("the return is predicted", || predicted(&k, &hosts[0]))?;
        step("the power is cut", || power_cut(&k, hosts, &databases))?;
        step("the machine returns", || returns(&k, hosts))?;
        step("deleted claims leave no copy", || {
            k.run("delete namespace shop")?;
            k.until("get pv -o name", |names| names.trim().is_empty())?;
            let copies =
                |host: &Host| std::fs::read_dir(host.path(&format!("{STORAGE}/_copies"))).into_iter().flatten();
            let left: Vec<_> = hosts.iter().flat_map(copies).collect();
            ensure!(left.is_empty(), "{left:?}");
            Ok(())
        })
    })
}

fn predicted(k: &Kubectl, server: &Host) -> anyhow::Result<()> {
    let ready = Timestamp::now();
    eventually(|| {
        for claim in super::databases::CLAIMS {
            ensure!(super::time(&row(server, claim)?["standby"]["time"])? > ready, "the copy is from before the start");
        }
        Ok(())
    })?;
    refused(server, "volume promote -n shop tables", &["is not lost"])?;
    let without_permit = server.command(&server.program).args(["availability", "agent-1"]).output()?.stdout;
    ensure!(
        String::from_utf8_lossy(&without_permit).contains("no permit"),
        "{}",
        String::from_utf8_lossy(&without_permit)
    );
    k.run("-n shop annotate statefulset db coracle.io/failover=permit")?;
    until_event(k, "PermitGranted")?;
    let prediction = server.coracle("availability agent-1")?;
    ensure!(prediction.contains("starts from the standby copy"), "{prediction}");
    let status = server.coracle("status")?;
    ensure!(status.contains("The standby copy of shop/wal on server-"), "{status}");
    Ok(())
}

fn power_cut(k: &Kubectl, hosts: &mut [Host], databases: &Databases) -> anyhow::Result<()> {
    let cut = Instant::now();
    hosts[3].switch_off()?;
    let message = k.until(WRITES_LOST, |message| !message.is_empty())?;
    let promoted = Timestamp::now();
    databases.postgres.until_alive()?;
    println!("    PostgreSQL commits again after {:.1?}, with a delay of {DELAY:?}: {message}", cut.elapsed());
    testkit::expect_within("the takeover", cut.elapsed(), DELAY + Duration::from_secs(60));
    let named =
        message.split(' ').find_map(|word| word.trim_end_matches('.').parse::<Timestamp>().ok()).context("no time")?;
    // The application goes on after the last number that it has.
    let kept = databases.postgres.first_after(promoted)? - 1;
    ensure!(kept >= databases.postgres.before(named), "commits from before {named} are missing");
    let check = "$(echo /usr/lib/postgresql/*/bin)/pg_amcheck && psql -Atc \"select count(*) = max(n) from ledger\"";
    let said = k.run(&format!("-n shop exec db-0 -- sh -c 'PATH=$(echo /usr/lib/postgresql/*/bin):$PATH; {check}'"))?;
    ensure!(said.trim() == "t", "the ledger has a gap");
    refused(&hosts[0], "status", &["a promotion has lost writes"])?;
    let metrics = hosts[..3]
        .iter()
        .map(|server| server.kubectl()?.run("get --raw /metrics"))
        .collect::<anyhow::Result<String>>()?;
    ensure!(
        metrics.contains(r#"coracle_volume_writes_lost{namespace="shop",persistentvolumeclaim="tables"} 1"#),
        "no metric"
    );
    Ok(())
}

fn returns(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[3].boot()?;
    hosts[3].relaunch()?;
    let old = eventually(|| {
        let old = row(&hosts[0], "tables")?["oldDirectories"][0].clone();
        ensure!(old["isSetAside"] == true && old["removeAt"].is_null(), "{old}");
        Ok(hosts[3].path(text(&old["path"])))
    })?;
    until_event(k, "VolumeSetAside")?;
    ensure!(hosts[3].path(text(&row(&hosts[0], "tables")?["path"])).is_file(), "a pod could mount the old data");
    for claim in ["tables", "wal", "sqlite"] {
        hosts[0].coracle(&format!("volume acknowledge -n shop {claim}"))?;
    }
    k.until(WRITES_LOST, str::is_empty)?;
    eventually(|| hosts[0].coracle("status"))?;
    ensure!(old.join("db/PG_VERSION").exists(), "the old directory is gone");
    Ok(())
}

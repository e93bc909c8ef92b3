//! Mistakes in files and commands, and the ways back that the messages name.

use anyhow::{Context as _, ensure};

use super::{restart, until_settled};
use crate::hosts::remedies::{self, follow, until_clean, verdict};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{hosts, start, step};
use crate::hosts::tunnels::run_pods;
use crate::hosts::{Host, joining, traffic};
use crate::kubectl::eventually;

const AUDIT_DISK: &str = "/etc/coracle/audit";
const SET_AUDIT: &str = "settings set audit-policy-file=/etc/coracle/policy audit-log-path=/etc/coracle/audit/log";

fn edit(server: &mut Host, file: &str) -> anyhow::Result<()> {
    server.write("etc/config.yaml", file)?;
    restart(server)
}

fn until_all_have(servers: &[Host], key: &str, expected: &str) -> anyhow::Result<()> {
    for server in servers {
        server.kubectl()?.until_ok("get --raw /readyz")?;
        eventually(|| {
            let found = server.coracle(&format!("settings --get {key}"))?;
            ensure!(found == expected, "{} has {found:?} as {key}", server.name);
            Ok(())
        })?;
    }
    // A server that restarts is unknown.
    eventually(|| {
        let listed = servers[0].coracle("settings list")?;
        let is_unknown = |server: &Host| listed.contains(&format!("{} are unknown", server.name));
        ensure!(!listed.contains("Settings:") && !servers.iter().any(is_unknown), "{listed}");
        Ok(())
    })
}

/// The error of a start that must fail.
fn failed_start(server: &Host) -> anyhow::Result<String> {
    let outcome = server.run(&format!("timeout 60 {} {}", server.program.display(), server.launched()));
    let said = outcome.err().context("the server has started")?.to_string();
    Ok(said.rsplit_once("error: ").with_context(|| format!("the start has no error: {said}"))?.1.to_owned())
}

pub fn one_file_harms_no_other_server() -> anyhow::Result<()> {
    explained(hosts(2, 0)?, |servers| {
        start(servers, 2, "")?;
        let k = servers[0].kubectl()?;
        run_pods(&k, &["server-2"])?;
        k.run("expose pod server-2 --name=web --port=8080")?;
        k.run("create ingress web --rule='web.example/*=web:8080'")?;
        eventually(|| traffic::ask(&servers[1].address, 80))?;

        step("a value that the command refuses has no effect from a file", || {
            // With this Service, the check fails on any kernel.
            k.run("expose pod server-2 --name=vpn --type=LoadBalancer --protocol=UDP --port=51820")?;
            edit(&mut servers[1], "flannel-backend: wireguard-native\n")?;
            let refusal = verdict(&servers[0], "", "server server-2 keeps the cluster's flannel-backend")?;
            let backends = k.run("get nodes -o jsonpath={..annotations}")?.replace('\\', "");
            ensure!(backends.contains(r#""backend":"vxlan"#) && !backends.contains(r#""backend":"wire"#), "{backends}");
            eventually(|| traffic::ask(&servers[0].address, 80))?;

            servers[1].write("etc/config.yaml", "")?;
            follow(&mut servers[1], &refusal.remedy, "")?;
            until_settled(&servers[1])
        })?;

        step("one server leaves out the gateway and DNS", || {
            let objects = "-n kube-system get ingressclass/coracle service/kube-dns -o jsonpath={..uid}";
            let before = k.until_ok(objects)?;
            edit(&mut servers[1], "disable: [ingress, dns]\n")?;
            until_all_have(&servers[..1], "disable", "")?;
            eventually(|| traffic::ask(&servers[0].address, 80))?;
            ensure!(traffic::ask(&servers[1].address, 80).is_err(), "the second server keeps its gateway");
            ensure!(k.run(objects)? == before, "the second server has removed shared objects");
            Ok(())
        })?;

        step("the class goes with the last gateway", || {
            edit(&mut servers[0], "disable: [ingress]\n")?;
            k.until("get ingressclasses -o name", |names| !names.contains("coracle")).map(drop)
        })
    })
}

pub fn can_be_undone() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |servers| {
        for server in &*servers {
            server.write("etc/config.yaml", "snapshot-retention: 7\n")?;
            server.write("etc/policy", "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}")?;
            server.run(&format!("mkdir {AUDIT_DISK}"))?;
            server.run(&format!("mount -t tmpfs -o size=16m audit {AUDIT_DISK}"))?;
        }
        joining::grow(servers)?;

        step("the files hold again", || back_to_files(servers))?;
        step("other ranges stop the start", || keep_ranges(&mut servers[2]))?;
        step("a strict audit log on full disks is turned off", || unset_without_api(servers))?;
        step("a server that cannot start asks the others", || ask_others(servers))?;
        step("a returning server cannot use a new value", || unset_unusable(servers))?;
        step("a setting is undone without a quorum", || unset_without_quorum(servers))
    })
}

fn back_to_files(servers: &mut [Host]) -> anyhow::Result<()> {
    servers[0].coracle("settings set snapshot-retention=9")?;
    let difference = verdict(&servers[0], "", "has 7 as snapshot-retention in its files")?;
    follow(&mut servers[0], &difference.remedy, "")?;
    until_all_have(servers, "snapshot-retention", "7")?;

    edit(&mut servers[1], "snapshot-retention: 8\n")?;
    let difference = verdict(&servers[0], "", "but uses 8")?;
    servers[1].write("etc/config.yaml", "snapshot-retention: 7\n")?;
    follow(&mut servers[1], &difference.remedy, "")?;
    until_all_have(servers, "snapshot-retention", "7")?;
    until_clean(&servers[0])
}

fn keep_ranges(server: &mut Host) -> anyhow::Result<()> {
    server.terminate()?;
    server.write("etc/config.yaml", "cluster-cidr: 10.62.0.0/16\nservice-cidr: 10.63.0.0/16\n")?;
    let error = failed_start(server)?;
    ensure!(error.contains("cluster-cidr 10.42.0.0/16 and service-cidr 10.43.0.0/16"), "{error}");
    edit(server, "")
}

fn unset_without_api(servers: &[Host]) -> anyhow::Result<()> {
    joining::wait_members(&servers[0], 3)?;
    servers[0].coracle(&format!("{SET_AUDIT} audit-log-mode=blocking-strict"))?;
    let clients = servers.iter().map(Host::kubectl).collect::<anyhow::Result<Vec<_>>>()?;
    for (server, k) in servers.iter().zip(&clients) {
        ensure!(server.run(&format!("cp /dev/zero {AUDIT_DISK}/other --sparse=never")).is_err(), "the disk has no end");
        eventually(|| k.run("get namespaces").err().context("the audit log still has room"))?;
    }

    ensure!(servers[0].coracle("settings list")?.contains("blocking-strict"), "the list lacks the mode");
    servers[0].coracle("settings unset audit-log-mode")?;
    for (server, k) in servers.iter().zip(&clients) {
        k.until_ok("get namespaces")?;
        server.run(&format!("rm {AUDIT_DISK}/other"))?;
    }
    Ok(())
}

fn stop_and_break_disk(server: &mut Host) -> anyhow::Result<()> {
    server.terminate()?;
    server.run(&format!("mount -o remount,ro {AUDIT_DISK}")).map(drop)
}

/// Runs a command while the first server is down. That one has no `--server` that would lead it to the others.
fn change_without_first(servers: &mut [Host], command: &str) -> anyhow::Result<()> {
    joining::wait_members(&servers[1], 3)?;
    stop_and_break_disk(&mut servers[0])?;
    eventually(|| {
        ensure!(servers[1].coracle("settings list")?.contains("server-1 are unknown"), "server-1 counts as up");
        Ok(())
    })?;
    servers[1].coracle(command)?;
    servers[0].relaunch()
}

fn ask_others(servers: &mut [Host]) -> anyhow::Result<()> {
    change_without_first(servers, "settings unset audit-policy-file audit-log-path")?;
    until_all_have(servers, "audit-log-path", "")
}

fn unset_unusable(servers: &mut [Host]) -> anyhow::Result<()> {
    change_without_first(servers, SET_AUDIT)?;
    let problem = verdict(&servers[0], "", "server server-1 cannot use the cluster's settings")?;
    follow(&mut servers[0], &problem.remedy, "")?;
    until_all_have(servers, "audit-log-path", "")?;
    servers[0].run(&format!("mount -o remount,rw {AUDIT_DISK}")).map(drop)
}

fn unset_without_quorum(servers: &mut [Host]) -> anyhow::Result<()> {
    joining::wait_members(&servers[0], 3)?;
    servers[0].coracle(SET_AUDIT)?;
    servers[1..].iter_mut().try_for_each(stop_and_break_disk)?;

    let advice = servers[0].coracle("settings unset audit-policy-file audit-log-path")?;
    let error = failed_start(&servers[1])?;
    remedies::restart(&mut servers[0], &advice)?;

    ensure!(servers[1].coracle("settings list")?.contains("audit-log-path"), "a stopped server has no list");
    let advice = follow(&mut servers[1], &error, "coracle settings unset")?;
    remedies::restart(&mut servers[1], &advice)?;
    until_all_have(&servers[..2], "audit-log-path", "")?;

    servers[2].relaunch()?;
    until_all_have(servers, "audit-log-path", "")
}

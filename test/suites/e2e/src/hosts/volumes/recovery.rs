//! `coracle recover` brings back a namespace, a moment, and PostgreSQL after the loss of all machines.

mod outside;

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use self::outside::Outside;
use super::{claims, directory, lean_host, lean_hosts, refused, standby_class, time};
use crate::host::EVICTION;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::{GATEWAY, Host, s3};
use crate::kubectl::eventually;

/// The programs of PostgreSQL come from the host.
const APPLICATION: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: app, namespace: shop}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 65534}
      volumes:
      - {name: usr, hostPath: {path: /usr}}
      - {name: data, persistentVolumeClaim: {claimName: data}}
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        env: [{name: PGDATA, value: /data/db}, {name: PGHOST, value: /tmp}, {name: PGDATABASE, value: postgres}]
        command: [sh, -c, 'SCRIPT']
        volumeMounts:
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: usr, subPath: lib, mountPath: /lib, readOnly: true}
        - {name: usr, subPath: lib64, mountPath: /lib64, readOnly: true}
        - {name: data, mountPath: /data}
";
/// Like most applications, both create their data if there is none.
const POSTGRES: &str = "cd /usr/lib/postgresql/*/bin; [ -e $PGDATA ] || ./initdb -A trust -N; rm -f $PGDATA/postmaster.pid; \
    exec ./postgres -k /tmp -c shared_buffers=16MB";
const ONE_FILE: &str = "[ -e /data/db ] || echo blank >/data/db; exec sleep 3600";
const RETAINING: &str = "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: kept}\n\
    provisioner: rancher.io/local-path\nvolumeBindingMode: WaitForFirstConsumer\nreclaimPolicy: Retain";
const PSQL: &str = "/usr/lib/postgresql/*/bin/psql -qAtc";
const VIRTUAL_ADDRESS: &str = "172.30.8.200";

pub(super) struct Administrator {
    pub bucket: bucket::Server,
    pub key: String,
}

pub fn recovered() -> anyhow::Result<()> {
    let mut all = lean_hosts(3, 0)?;
    all.push(lean_host("spare", 4)?);
    let (key, recipient) = s3::recovery_key("recover.key")?;
    let admin = Administrator { bucket: bucket::Server::start(GATEWAY.parse()?)?, key };
    let only_bucket = admin.blank_config("one");
    let production = format!(
        "{only_bucket}{recipient}\nlog-archive: true\nlog-archive-interval: 1s\nvolume-backups: true\n\
         service-cidr: 10.53.0.0/16\nvip: {VIRTUAL_ADDRESS}\n"
    );
    for host in &all {
        host.write("etc/config.yaml", &production)?;
    }

    explained(all, |hosts| {
        start(&mut hosts[..3], 3, "")?;
        step("four applications have backups", || deploy(&hosts[0]))?;
        step("deleted namespaces return", || admin.namespaces(&hosts[0]))?;
        step("a namespace goes back to a moment", || admin.moment_of_namespace(&hosts[0]))?;
        step("three servers go back to a moment", || admin.moment_of_cluster(&hosts[0]))?;
        refused(&hosts[3], &admin.line("--yes"), &["--rehearsal", "are running"])?;
        refused(&hosts[0], &admin.line("--yes --rehearsal"), &["spare machine"])?;

        let outside = Outside::start(&hosts[0])?;
        let old_name = hosts[0].kubectl()?.run("-n kept get pod app-0 -o jsonpath={.spec.nodeName}")?;
        admin.archived_moment(&hosts[0])?;
        for host in &mut hosts[..3] {
            host.switch_off()?;
        }
        step("a rehearsal only reads the bucket, and reaches nothing else", || admin.rehearse(&hosts[3], &outside))?;
        hosts[3].switch_off()?;

        // It has the name of one lost machine, and the address of another.
        let blank = lean_host("blank", if old_name == "server-1" { 2 } else { 1 })?;
        blank.write("etc/config.yaml", &format!("{only_bucket}node-name: {old_name}\n"))?;
        step("a blank machine with an old name brings everything back", || admin.everything(&blank))
    })
}

/// An agent loses a directory, and later outlives the only server.
pub fn with_a_survivor() -> anyhow::Result<()> {
    let all = lean_hosts(1, 1)?;
    let (key, recipient) = s3::recovery_key("survivor.key")?;
    let admin = Administrator { bucket: bucket::Server::start(GATEWAY.parse()?)?, key };
    let settings = admin.bucket.settings("one");
    explained(all, |hosts| {
        hosts[0].write("etc/config.yaml", &format!("{settings}{recipient}\nvolume-backups: true\n"))?;
        start(hosts, 1, "")?;
        let k = hosts[0].kubectl()?;
        k.run("cordon server-1")?;
        k.run("create namespace shop")?;
        k.apply(&(APPLICATION.replace("SCRIPT", ONE_FILE) + &claims(&["data"], "local-path")))?;
        inside(&hosts[0], "shop", "[ -s /data/db ] && echo saved >/data/db")?;
        hosts[0].coracle("volume backup -A")?;

        step("a lost directory returns in the running cluster", || {
            std::fs::remove_dir_all(directory(hosts, "data")?)?;
            admin.recover(&hosts[0], "--yes")?;
            ensure!(inside(&hosts[0], "shop", "cat /data/db")? == "saved", "the pod has other data");
            Ok(())
        })?;

        inside(&hosts[0], "shop", "echo newer >/data/db")?;
        hosts[0].coracle("snapshot save")?;
        hosts[0].switch_off()?;
        step("the agent keeps its newer data", || {
            let blank = lean_host("new-name", 1)?;
            blank.write("etc/config.yaml", &EVICTION.trim_start_matches('-').replacen('=', ": ", 1))?;
            let flags = Vec::from_iter(
                settings.lines().map(|line| format!("--{}", line.replacen(": ", "=", 1).replace('\'', ""))),
            );
            admin.recover(&blank, &format!("{} --yes", flags.join(" ")))?;

            let nodes = blank.kubectl()?.run("get nodes -o jsonpath={.items[*].metadata.name}")?;
            ensure!(nodes == "agent-1 new-name", "the nodes are {nodes}");
            ensure!(inside(&blank, "shop", "cat /data/db")? == "newer", "the backup has replaced newer data");
            crate::hosts::wait_members(&blank, 1)
        })
    })
}

/// Runs a script in the application's pod, as soon as that works.
fn inside(server: &Host, namespace: &str, script: &str) -> anyhow::Result<String> {
    let k = server.kubectl()?;
    eventually(|| {
        let output = k.command(&format!("-n {namespace} exec app-0 -- sh -c")).arg(script).output()?;
        ensure!(output.status.success(), "{namespace}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    })
}

fn deploy(server: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.apply(&format!("{}---\n{RETAINING}", standby_class("")))?;
    for (namespace, class) in [("shop", "local-path"), ("copied", "often"), ("kept", "kept"), ("cache", "local-path")] {
        let script = if namespace == "shop" { POSTGRES } else { ONE_FILE };
        k.run(&format!("create namespace {namespace}"))?;
        k.apply(&(APPLICATION.replace("SCRIPT", script) + &claims(&["data"], class)).replace("shop", namespace))?;
    }
    k.run("-n cache annotate pvc data coracle.io/backup=none")?;

    inside(server, "shop", &format!("{PSQL} 'create table orders as select generate_series(1, 1000) n'"))?;
    for (namespace, text) in [("copied", "precious"), ("kept", "early"), ("cache", "warm")] {
        inside(server, namespace, &format!("[ -s /data/db ] && echo {text} >/data/db"))?;
    }
    server.coracle("volume backup -A").map(drop)
}

fn check_data(server: &Host, cache: &str) -> anyhow::Result<()> {
    let rows = inside(server, "shop", &format!("{PSQL} 'select count(*), sum(n) from orders'"))?;
    ensure!(rows == "1000|500500", "PostgreSQL has {rows}");
    for (namespace, expected) in [("copied", "precious"), ("kept", "precious"), ("cache", cache)] {
        let text = inside(server, namespace, "grep . /data/db")?;
        ensure!(text == expected, "{namespace} has {text:?}");
    }
    Ok(())
}

impl Administrator {
    /// Starts a bucket, and a cluster of one server that sends all its backups to the folder `one`.
    pub fn start_cluster(hosts: &mut [Host]) -> anyhow::Result<Self> {
        let (key, recipient) = s3::recovery_key("recovery.key")?;
        let bucket = bucket::Server::start(GATEWAY.parse()?)?;
        let backups = "volume-backups: true\nlog-archive: true\nlog-archive-interval: 1s\n";
        hosts[0].write("etc/config.yaml", &format!("{}{recipient}\n{backups}", bucket.settings("one")))?;
        step("nodes are Ready", || start(hosts, 1, ""))?;
        Ok(Self { bucket, key })
    }

    /// The `config.yaml` of a machine that knows only this folder of the bucket.
    pub fn blank_config(&self, folder: &str) -> String {
        let (_, thresholds) = EVICTION.split_once('=').unwrap_or_default();
        format!("{}eviction-hard: {thresholds}\n", self.bucket.settings(folder))
    }

    fn line(&self, flags: &str) -> String {
        // Only the file as the argument restores a whole cluster.
        let flag = if flags.contains("-n ") { "--recovery-key=" } else { "" };
        format!("recover {flag}{} {flags}", self.key)
    }

    pub fn command(&self, host: &Host, flags: &str) -> Command {
        let mut command = host.command(&host.program);
        // The command may start a server, which must not start this machine's watchdog.
        command.args(self.line(flags).split(' ')).env("CORACLE_WATCHDOG_DEVICE", "/run/no-watchdog");
        command
    }

    pub fn recover(&self, host: &Host, flags: &str) -> anyhow::Result<String> {
        let output = self.command(host, flags).output()?;
        let said = String::from_utf8([output.stdout, output.stderr].concat())?;
        println!("{said}");
        ensure!(output.status.success(), "recover {flags}: {said}");
        Ok(said)
    }

    /// Returns a moment after all writes so far, when the bucket has it.
    pub fn archived_moment(&self, server: &Host) -> anyhow::Result<Timestamp> {
        let moment = Timestamp::from_second(Timestamp::now().as_second() + 3)?;
        eventually(|| {
            let drill =
                server.coracle(&format!("snapshot drill --skip-volumes -o json --recovery-key={}", self.key))?;
            let reached = time(&serde_json::from_str::<serde_json::Value>(&drill)?["time"])?;
            ensure!(reached > moment, "the archive ends at {reached}");
            Ok(moment)
        })
    }

    fn namespaces(&self, server: &Host) -> anyhow::Result<()> {
        let k = server.kubectl()?;
        inside(server, "kept", "echo precious >/data/db")?;
        self.archived_moment(server)?;
        k.run("delete namespace shop kept")?;
        k.until("get pv -o jsonpath={..claimRef.namespace}", |all| !all.contains("shop"))?;

        let plan = self.recover(server, "-n shop --dry-run")?;
        ensure!(plan.contains("the backup of") && plan.contains("StatefulSet shop/app"), "{plan}");
        refused(server, &self.line("-n shop"), &["--yes"])?;
        k.lacks("namespace shop")?;

        self.recover(server, "-n shop --yes")?;
        ensure!(
            self.recover(server, "-n kept --yes")?.contains("its directory on"),
            "the retained volume is passed over"
        );
        ensure!(self.recover(server, "-n shop")?.contains("Nothing of that state is missing"), "a repetition has work");
        check_data(server, "warm")
    }

    fn moment_of_namespace(&self, server: &Host) -> anyhow::Result<()> {
        let moment = self.archived_moment(server)?;
        inside(server, "copied", "echo mistake >/data/db")?;
        server.coracle("volume backup -n copied data")?;
        server.kubectl()?.run("-n copied scale statefulset app --replicas=0")?;

        self.recover(server, &format!("-n copied --to={moment} --yes"))?;
        check_data(server, "warm")
    }

    fn moment_of_cluster(&self, server: &Host) -> anyhow::Result<()> {
        server.coracle("volume backup -A")?;
        let moment = self.archived_moment(server)?;
        inside(server, "shop", &format!("{PSQL} 'delete from orders'"))?;
        server.kubectl()?.run("delete namespace copied")?;

        self.recover(server, &format!("--to={moment} --yes"))?;
        check_data(server, "warm")?;
        crate::hosts::wait_members(server, 3)
    }

    fn rehearse(&self, spare: &Host, outside: &Outside) -> anyhow::Result<()> {
        let contents =
            || Vec::from_iter(self.bucket.state().objects.iter().map(|(key, it)| (key.clone(), it.bytes.clone())));
        let before = contents();
        // Production has filled the queues.
        outside.take_clients();
        outside.take_askers();
        let said = self.recover(spare, "--rehearsal --yes")?;
        check_data(spare, "blank")?;
        outside.check_closed(spare)?;
        let opening = said.split('`').find(|part| part.starts_with("echo open")).context("no step opens it")?;
        ensure!(spare.command("sh".as_ref()).args(["-c", opening]).status()?.success(), "{opening} has failed");
        outside.check_open(spare)?;

        let status = String::from_utf8(spare.command(&spare.program).arg("status").output()?.stdout)?;
        ensure!(status.contains("is a rehearsal"), "{status}");
        ensure!(spare.kubectl()?.run("get nodes -o name")?.trim() == "node/spare", "an old Node is left");
        ensure!(!spare.run("ip address")?.contains(VIRTUAL_ADDRESS), "the spare has production's address");

        spare.coracle("snapshot save")?;
        let listed = spare.coracle("snapshot ls")?;
        let remote =
            listed.split_whitespace().find(|word| word.starts_with("s3://")).context("no snapshot is listed")?;
        refused(spare, &format!("snapshot delete {remote}"), &["rehearsal"])?;
        refused(spare, "volume backup -A", &["backup"])?;
        ensure!(contents() == before, "the rehearsal has changed the bucket");
        Ok(())
    }

    fn everything(&self, blank: &Host) -> anyhow::Result<()> {
        let mut interrupted = self.command(blank, "--yes").stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(interrupted.stdout.take().context("no output")?).lines().map_while(Result::ok);
        let has_started = lines.any(|line| line.contains("The server runs"));
        interrupted.kill()?;
        interrupted.wait()?;
        ensure!(has_started, "the first run has not started the server");

        self.recover(blank, "--yes")?;
        check_data(blank, "blank")?;
        ensure!(blank.kubectl()?.run("get nodes -o name")?.lines().count() == 1, "a lost Node is left");

        inside(blank, "cache", "echo later >/data/db")?;
        ensure!(self.recover(blank, "--yes")?.contains("each PVC that exists has its data"), "a repetition has work");
        check_data(blank, "later")?;
        blank.coracle("volume backup -A").map(drop)
    }
}

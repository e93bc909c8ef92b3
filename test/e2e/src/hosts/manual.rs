//! Follows the manual: the `sh` blocks of its pages run unchanged on three hosts, except for the placeholders in
//! capitals. The test fails if it leaves a block out.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};

use super::Host;
use super::scenarios::{explained, wait_nodes};
use super::together::step;
use crate::host::{self, repository};
use crate::kubectl::eventually;

/// The reader's working directory, which contains the release archive.
pub(super) const HOME: &str = "/run/reader";
/// Blocks that other commands test: they build this program and start this test.
const ELSEWHERE: &[(&str, &str)] = &[("README.md", "Run it")];
/// Other scenarios follow these pages.
pub(super) const VOLUMES: &str = "docs/volumes.md";
pub(super) const TUTORIAL: &str = "docs/tutorial.md";

/// A pod that does not fit on any node yet.
const STUCK: &str = "
apiVersion: v1
kind: Pod
metadata: {name: stuck}
spec:
  nodeSelector: {disk: fast}
  containers: [{name: main, image: coracle.invalid/web:v1}]
";

/// Replaces systemd and runs the installed units. A server is ready when its API responds, an agent when its container
/// runtime does.
const SYSTEMCTL: &str = r#"#!/bin/sh
verb= unit=
for word; do
    case $word in -*) ;; *) if [ -n "$verb" ]; then unit=${word%.service}; else verb=$word; fi ;; esac
done
pid=$(cat "/run/$unit.pid" 2>/dev/null || echo 0)
runs() { grep -qs '^State:[[:space:]]*[^[:space:]XZ]' "/proc/$pid/status"; }
stop() {
    ! runs || kill "$pid"
    while runs; do sleep 0.1; done
}
is_ready() {
    case $unit in
        coracle) coracle kubectl get --raw /readyz && coracle kubectl get node "$(hostname)" ;;
        *) [ -S /run/coracle/containerd/containerd.sock ] ;;
    esac >/dev/null 2>&1
}
start() {
    # A system without systemd has no such directory, and this one has none to make control groups.
    rm -rf /run/systemd
    command=$(sed -n 's/^ExecStart=//p' "/etc/systemd/system/$unit.service")
    (
        set -a
        [ ! -e "/etc/coracle/$unit.env" ] || . "/etc/coracle/$unit.env"
        eval "exec setsid $command" </dev/null >>LOG 2>&1
    ) &
    pid=$!
    echo "$pid" >"/run/$unit.pid"
    until is_ready; do
        runs || { tail -n 5 LOG >&2; exit 1; }
        sleep 0.2
    done
}
case $verb in
    show) echo "$pid" ;;
    stop) stop ;;
    start) start ;;
    restart) stop; start ;;
esac
"#;

/// A block of commands from the manual.
struct Block {
    page: String,
    heading: String,
    text: String,
}

pub(super) struct Manual {
    blocks: Vec<Block>,
    followed: RefCell<BTreeSet<usize>>,
}

impl Manual {
    pub fn read() -> anyhow::Result<Self> {
        let mut pages = vec!["README.md".to_owned()];
        for entry in fs::read_dir(repository().join("docs"))?.flatten() {
            pages.push(format!("docs/{}", entry.file_name().to_string_lossy()));
        }
        pages.sort();
        let mut blocks = Vec::new();
        for page in pages {
            blocks.extend(commands(&page, &fs::read_to_string(repository().join(&page))?));
        }
        Ok(Self { blocks, followed: RefCell::default() })
    }

    /// Runs the block with this index below a heading and returns its output.
    pub fn follow(&self, host: &Host, place: (&str, &str, usize), words: &[(&str, &str)]) -> anyhow::Result<String> {
        self.follow_to_exit_code(0, host, place, words)
    }

    /// The same for a block that must end with this exit code.
    pub fn follow_to_exit_code(
        &self,
        code: i32,
        host: &Host,
        (page, heading, number): (&str, &str, usize),
        words: &[(&str, &str)],
    ) -> anyhow::Result<String> {
        let mut found = self.blocks.iter().enumerate().filter(|(_, b)| b.page == page && b.heading == heading);
        let (index, block) = found.nth(number).with_context(|| format!("{page} has no such block at {heading:?}"))?;
        self.followed.borrow_mut().insert(index);
        let text = words.iter().fold(block.text.clone(), |text, (word, value)| text.replace(word, value));
        let script = format!("cd {HOME}; mkdir -p /run/systemd/system; {text}");
        let output =
            host.command(Path::new("timeout")).args(["120", "bash", "-euo", "pipefail", "-c", &script]).output()?;
        if output.status.code() != Some(code) {
            let said = String::from_utf8_lossy(&output.stderr);
            bail!("{page}, {heading}, on {}, ended with {}: {text}{}", host.name, output.status, said.trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Fails if a block of these pages has not run.
    pub fn finish(&self, is_own_page: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        let followed = self.followed.borrow();
        let rest =
            self.blocks.iter().enumerate().filter(|(index, b)| !followed.contains(index) && is_own_page(&b.page));
        let rest = rest.map(|(_, b)| (b.page.as_str(), b.heading.as_str())).filter(|place| !ELSEWHERE.contains(place));
        let rest: Vec<_> = rest.collect();
        ensure!(rest.is_empty(), "no step of this test runs the blocks at {rest:?}");
        Ok(())
    }
}

/// Returns the `sh` blocks of a page.
fn commands(page: &str, text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut heading = String::new();
    let mut open = None::<String>;
    for line in text.lines() {
        match (&mut open, line) {
            (None, "```sh") => open = Some(String::new()),
            (None, _) if line.starts_with('#') => line.trim_start_matches('#').trim().clone_into(&mut heading),
            (None, _) => {}
            (Some(_), "```") => {
                let text = open.take().unwrap_or_default();
                blocks.push(Block { page: page.to_owned(), heading: heading.clone(), text });
            }
            (Some(text), _) => *text += &format!("{line}\n"),
        }
    }
    blocks
}

/// Starts a new machine with the release archive.
pub(super) fn machine(name: &str, number: u8) -> anyhow::Result<Host> {
    let new = Host::start(name, number)?;
    new.stand_in("systemctl", &SYSTEMCTL.replace("LOG", &new.log_path().display().to_string()))?;
    mount_own_directories(&new)?;
    for archive in fs::read_dir(host::work_dir().join("dist"))?.flatten() {
        new.run(&format!("cp {} {HOME}", archive.path().display()))?;
    }
    let (_, thresholds) = host::EVICTION.split_once('=').unwrap_or_default();
    fs::write(new.dir.join("etc/config.yaml"), format!("eviction-hard: {thresholds}\n"))?;
    Ok(new)
}

/// Gives a machine its own programs and units, which outlive a power cut. Call it again after a boot.
pub(super) fn mount_own_directories(machine: &Host) -> anyhow::Result<()> {
    for (part, place) in [("units", "/etc/systemd/system"), ("programs", "/usr/local/bin")] {
        let directory = machine.dir.join(part);
        fs::create_dir_all(&directory)?;
        machine.run(&format!("mount --bind {} {place}", directory.display()))?;
    }
    machine.run(&format!("mkdir -p {HOME}")).map(drop)
}

pub fn followed() -> anyhow::Result<()> {
    super::installing::pack(&host::work_dir().join("dist"))?;
    let hosts = vec![machine("server-1", 1)?, machine("server-2", 2)?, machine("agent-1", 11)?];
    let manual = Manual::read()?;
    explained(hosts, |hosts| {
        step("install a server and use it", || first_server(&manual, hosts))?;
        step("add a server and an agent", || more_machines(&manual, hosts))?;
        step("find out why a pod is Pending", || pending(&manual, hosts))?;
        step("declare the agent off", || declare_off(&manual, hosts))?;
        step("remove the agent", || {
            manual.follow(&hosts[0], ("docs/cluster.md", "Remove a machine", 0), &[("NAME", "agent-1 --yes")])
        })?;
        step("save and restore a snapshot", || backup(&manual, hosts))?;
        step("let the other server join again", || {
            let token = format!("{} --yes", hosts[0].token()?);
            let words = [("SERVER", hosts[0].address.as_str()), ("TOKEN", &token)];
            manual.follow(&hosts[1], ("docs/cluster.md", "Let a server join again", 0), &words)?;
            let status = eventually(|| hosts[0].coracle("status"))?;
            ensure!(status.contains("server-2"), "the servers are {status}");
            hosts[1].run("systemctl stop coracle").map(drop)
        })?;
        step("reset the cluster", || {
            manual.follow(&hosts[0], ("docs/cluster.md", "Reset to one server", 0), &[]).map(drop)
        })?;
        step("upgrade", || manual.follow(&hosts[0], ("docs/upgrade.md", "Upgrade", 0), &[]).map(drop))?;
        manual.finish(|page| ![VOLUMES, TUTORIAL].contains(&page))
    })
}

fn first_server(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    let server = &hosts[0];
    manual.follow(server, ("docs/install.md", "Install a server", 0), &[])?;
    let nodes = manual.follow(server, ("docs/install.md", "Install a server", 1), &[])?;
    ensure!(nodes.contains("server-1"), "the first cluster has {nodes:?}");
    let prediction = manual.follow(server, ("docs/failover.md", "Check before it happens", 0), &[])?;
    ensure!(prediction.contains("If server-1 is lost"), "the prediction is {prediction:?}");
    manual.follow(server, ("docs/storage.md", "Volumes on the node's disk", 0), &[])?;
    let service = manual.follow(server, ("docs/networking.md", "Services", 0), &[])?;
    ensure!(service.contains("NodePort"), "the Service is {service:?}");
    let k = server.kubectl()?;
    k.run("wait --for=condition=Available deployment/web --timeout=60s")?;
    let page = manual.follow(server, ("docs/networking.md", "Ingress", 0), &[("SERVER", &server.address)])?;
    ensure!(page.contains("web-"), "the Ingress serves {page:?}");
    k.run("delete ingress,service,deployment web")?;
    manual.follow(server, ("docs/security.md", "Pods", 0), &[])?;
    // The README uses the kubeconfig of `hack/up`.
    server.run(&format!("mkdir -p {HOME}/build/up"))?;
    server.run(&format!("cp /etc/coracle/coracle.yaml {HOME}/build/up/kubeconfig.yaml"))?;
    let listed = manual.follow(server, ("README.md", "Run it", 1), &[])?;
    ensure!(listed.contains("service/web"), "listed: {listed}");
    Ok(())
}

fn more_machines(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    let server = &hosts[0];
    let address = hosts[0].address.clone();
    let token = manual.follow(server, ("docs/cluster.md", "Add a server", 0), &[])?;
    let words = [("SERVER", address.as_str()), ("=TOKEN", &format!("={token}"))];
    manual.follow(&hosts[1], ("docs/cluster.md", "Add a server", 1), &words)?;
    let status = eventually(|| manual.follow(server, ("docs/cluster.md", "Add a server", 2), &[]))?;
    ensure!(status.contains("server-2"), "the servers are {status}");
    let verdict = eventually(|| manual.follow(server, ("docs/upgrade.md", "When a server may be stopped", 0), &[]))?;
    let verdict: serde_json::Value = serde_json::from_str(&verdict)?;
    ensure!(verdict["mayStopOne"] == false, "two servers need each other, but the status is {verdict}");
    let token = manual.follow(server, ("docs/cluster.md", "Add an agent", 0), &[])?;
    let words = [("SERVER", address.as_str()), ("=TOKEN", &format!("={token}"))];
    manual.follow(&hosts[2], ("docs/cluster.md", "Add an agent", 1), &words)?;
    let k = server.kubectl()?;
    wait_nodes(&k, hosts, 3)
}

fn pending(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    const PAGE: &str = "docs/troubleshooting.md";
    let server = &hosts[0];
    let k = hosts[0].kubectl()?;
    k.apply(STUCK)?;
    let told = eventually(|| {
        let told = manual.follow(server, (PAGE, "A pod does not run", 0), &[("POD", "stuck")])?;
        ensure!(told.contains("FailedScheduling"), "no reason yet: {told}");
        Ok(told)
    })?;
    let cause = "node(s) didn't match Pod's node affinity/selector";
    ensure!(told.contains(cause), "the pod waits for something else: {told}");
    let page = fs::read_to_string(repository().join(PAGE))?;
    ensure!(page.contains(cause), "{PAGE} does not know the cause {cause:?}");
    k.run("label node server-1 disk=fast")?;
    k.run("wait --for=condition=Ready pod/stuck --timeout=60s")?;
    manual.follow(server, (PAGE, "A node is missing or NotReady", 0), &[])?;
    manual.follow(server, (PAGE, "Servers", 0), &[]).map(drop)
}

fn declare_off(manual: &Manual, hosts: &[Host]) -> anyhow::Result<()> {
    const PAGE: &str = "docs/failover.md";
    manual.follow(&hosts[0], (PAGE, "Check before it happens", 1), &[])?;
    let k = hosts[0].kubectl()?;
    k.apply(&super::stateful::WORKLOAD.replace("KIND", "StatefulSet").replace("APP", "db"))?;
    manual.follow(&hosts[0], (PAGE, "Permits", 0), &[])?;
    eventually(|| {
        let events = manual.follow(&hosts[0], (PAGE, "Permits", 1), &[])?;
        ensure!(events.contains("permits need 3 voting servers"), "the Events are {events}");
        Ok(())
    })?;
    manual.follow(&hosts[0], (PAGE, "Risks of permits", 0), &[])?;
    k.run("delete statefulset db --cascade=foreground")?;
    let said = manual.follow(&hosts[0], (PAGE, "Pods that must be alone", 0), &[("NODE", "agent-1")])?;
    ensure!(said == "node/agent-1 tainted", "kubectl says {said:?}");
    Ok(())
}

fn backup(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    const PAGE: &str = "docs/backup.md";
    let server = &hosts[0];
    let listed = manual.follow(server, (PAGE, "Save", 0), &[])?;
    let name =
        listed.split_whitespace().find(|word| word.starts_with("on-demand-")).context("no snapshot is listed")?;
    manual.follow(server, (PAGE, "Health of the store", 0), &[])?;
    let k = server.kubectl()?;
    k.run("create configmap later")?;
    hosts[1].run("systemctl stop coracle")?;
    manual.follow(server, (PAGE, "Restore", 0), &[("FILE", name)])?;
    let restored = k.until_ok("get deployments,configmaps -o name")?;
    ensure!(restored.contains("deployment.apps/web") && !restored.contains("later"), "restored: {restored}");
    Ok(())
}

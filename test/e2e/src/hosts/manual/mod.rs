//! Follows the manual: the `sh` blocks of its pages run unchanged on three hosts, except for the placeholders in
//! capitals. The test fails if it leaves a block out.

mod blocks;
mod machine;

use std::fs;

use anyhow::{Context as _, ensure};

pub(super) use self::blocks::Manual;
pub(super) use self::machine::{HOME, machine, mount_own_directories};
use super::Host;
use super::scenarios::{explained, wait_nodes};
use super::together::step;
use crate::host::{self, repository};
use crate::kubectl::eventually;

/// Other scenarios follow these pages.
pub(super) const VOLUMES: &str = "docs/reference/volumes.md";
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
            manual.follow(&hosts[0], ("docs/reference/cluster.md", "Remove a machine", 0), &[("NAME", "agent-1 --yes")])
        })?;
        step("save and restore a snapshot", || backup(&manual, hosts))?;
        step("let the other server join again", || {
            let token = format!("{} --yes", hosts[0].token()?);
            let words = [("SERVER", hosts[0].address.as_str()), ("TOKEN", &token)];
            manual.follow(&hosts[1], ("docs/reference/cluster.md", "Let a server join again", 0), &words)?;
            let status = eventually(|| hosts[0].coracle("status"))?;
            ensure!(status.contains("server-2"), "the servers are {status}");
            hosts[1].run("systemctl stop coracle").map(drop)
        })?;
        step("reset the cluster", || {
            manual.follow(&hosts[0], ("docs/reference/cluster.md", "Reset to one server", 0), &[]).map(drop)
        })?;
        step("upgrade", || manual.follow(&hosts[0], ("docs/reference/upgrade.md", "Upgrade", 0), &[]).map(drop))?;
        manual.finish(&["README.md"])
    })
}

fn first_server(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    let server = &hosts[0];
    manual.follow(server, ("docs/reference/install.md", "Install a server", 0), &[])?;
    let nodes = manual.follow(server, ("docs/reference/install.md", "Install a server", 1), &[])?;
    ensure!(nodes.contains("server-1"), "the first cluster has {nodes:?}");
    let prediction = manual.follow(server, ("docs/reference/failover.md", "Check before it happens", 0), &[])?;
    ensure!(prediction.contains("If server-1 is lost"), "the prediction is {prediction:?}");
    manual.follow(server, ("docs/reference/storage.md", "Volumes on the node's disk", 0), &[])?;
    let service = manual.follow(server, ("docs/reference/networking.md", "Services", 0), &[])?;
    ensure!(service.contains("NodePort"), "the Service is {service:?}");
    let k = server.kubectl()?;
    k.run("wait --for=condition=Available deployment/web --timeout=60s")?;
    let page = manual.follow(server, ("docs/reference/networking.md", "Ingress", 0), &[("SERVER", &server.address)])?;
    ensure!(page.contains("web-"), "the Ingress serves {page:?}");
    k.run("delete ingress,service,deployment web")?;
    manual.follow(server, ("docs/reference/security.md", "Pods", 0), &[])?;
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
    let token = manual.follow(server, ("docs/reference/cluster.md", "Add a server", 0), &[])?;
    let words = [("SERVER", address.as_str()), ("=TOKEN", &format!("={token}"))];
    manual.follow(&hosts[1], ("docs/reference/cluster.md", "Add a server", 1), &words)?;
    let status = eventually(|| manual.follow(server, ("docs/reference/cluster.md", "Add a server", 2), &[]))?;
    ensure!(status.contains("server-2"), "the servers are {status}");
    let verdict =
        eventually(|| manual.follow(server, ("docs/reference/upgrade.md", "When a server may be stopped", 0), &[]))?;
    let verdict: serde_json::Value = serde_json::from_str(&verdict)?;
    ensure!(verdict["mayStopOne"] == false, "two servers need each other, but the status is {verdict}");
    let token = manual.follow(server, ("docs/reference/cluster.md", "Add an agent", 0), &[])?;
    let words = [("SERVER", address.as_str()), ("=TOKEN", &format!("={token}"))];
    manual.follow(&hosts[2], ("docs/reference/cluster.md", "Add an agent", 1), &words)?;
    let k = server.kubectl()?;
    wait_nodes(&k, hosts, 3)
}

fn pending(manual: &Manual, hosts: &mut [Host]) -> anyhow::Result<()> {
    const PAGE: &str = "docs/reference/troubleshooting.md";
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
    const PAGE: &str = "docs/reference/failover.md";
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
    const PAGE: &str = "docs/reference/backup.md";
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

//! A machine that was away agrees with the others again, without a restart.

use anyhow::{Context as _, ensure};

use super::Host;
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::kubectl::{Kubectl, eventually};

const FLAGS: &str = " --node-monitor-grace-period=15s --default-not-ready-toleration-seconds=200 --default-unreachable-toleration-seconds=100";

/// The machines have no default route.
pub fn an_agent_returns() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        hosts.iter().try_for_each(|host| host.run("ip route del default").map(drop))?;
        step("nodes are Ready", || start(hosts, 1, FLAGS))?;
        let k = hosts[0].kubectl()?;
        for host in hosts.iter() {
            let address = k.run(&format!("get node {} -o 'jsonpath={{.status.addresses[0].address}}'", host.name))?;
            ensure!(address == host.address, "{} is at {address}", host.name);
        }
        let spec = r#"{"spec":{"nodeName":"agent-1","automountServiceAccountToken":false}}"#;
        k.run(&format!("run web --image=coracle.invalid/web:v1 --overrides '{spec}'"))?;
        k.run("wait --for=condition=Ready pod/web")?;
        let seconds = k.run("get pod web -o 'jsonpath={.spec.tolerations[*].tolerationSeconds}'")?;
        ensure!(seconds == "200 100", "the tolerations last {seconds:?}");
        cut_off(&k, hosts)?;
        deleted_meanwhile(&k, &mut hosts[1])
    })
}

fn cut_off(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[1].unplug()?;
    step("the agent is lost", || k.run("wait --for=condition=Ready=False pod/web --timeout=38s").map(drop))?;
    k.run(r#"patch pod web --subresource=status --type=merge -p '{"status":{"podIP":"10.42.9.9","podIPs":[{"ip":"10.42.9.9"}]}}'"#)?;
    hosts[1].plug_in()?;
    step("node and pod are Ready again", || k.run("wait --for=condition=Ready node/agent-1 pod/web").map(drop))?;
    let address = k.run("get pod web -o 'jsonpath={.status.podIP}'")?;
    ensure!(k.run("exec web -- hostname -i")?.trim() == address, "the pod is not at {address}");
    ensure!(hosts[0].log_tail(usize::MAX).contains("has sent no heartbeat"), "the log names no cause");
    Ok(())
}

/// The agent boots without a server and starts its only pod, which was deleted while it was off.
fn deleted_meanwhile(k: &Kubectl, agent: &mut Host) -> anyhow::Result<()> {
    let uid = k.run("get pod web -o 'jsonpath={.metadata.uid}'")?;
    agent.reboot()?;
    agent.unplug()?;
    k.run("delete pod web --force")?;
    agent.relaunch()?;
    let is_web = |pid: &u32| std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "web\n");
    step("the saved pod runs", || {
        eventually(|| {
            ensure!(agent.processes().iter().any(is_web), "the pod does not run");
            Ok(())
        })
    })?;
    agent.plug_in()?;
    step("nothing is left of it", || {
        eventually(|| {
            ensure!(!agent.processes().iter().any(is_web), "the pod still runs");
            let groups = agent.run(&format!("find /sys/fs/cgroup -name pod{uid}"))?;
            ensure!(groups.is_empty(), "control groups are left: {groups}");
            Ok(())
        })
    })
}

/// The server that runs the controllers is frozen for longer than all Leases last.
pub fn a_server_thaws() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, " --node-monitor-grace-period=20s"))?;
        let holder = "-n kube-system get lease kube-controller-manager -o 'jsonpath={.spec.holderIdentity}'";
        let holder = hosts[0].kubectl()?.run(holder)?;
        let at = hosts.iter().position(|host| holder.starts_with(&host.name));
        let at = at.with_context(|| format!("the controllers run on {holder:?}"))?;
        let frozen = &hosts[at];
        let k = hosts[(at + 1) % 3].kubectl()?;
        let wait = |state: &str| k.run(&format!("wait --for=condition=Ready={state} node/{}", frozen.name));
        frozen.signal("STOP")?;
        step("its node is lost", || eventually(|| wait("Unknown")).map(drop))?;
        frozen.signal("CONT")?;
        step("its node is back", || wait("True").map(drop))?;
        k.until_ok(&format!("-n kube-system get lease apiserver-{}", frozen.name))?;
        let log = frozen.log_tail(usize::MAX);
        let is_verdict =
            |line: &&str| line.contains("has not renewed its lease") || line.contains("has sent no heartbeat");
        let verdicts: Vec<&str> = log.lines().filter(is_verdict).collect();
        ensure!(verdicts.is_empty(), "the thawed server took others for dead: {verdicts:?}");
        Ok(())
    })
}

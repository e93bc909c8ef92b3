//! Restarts of the service and reboots of the host.

use anyhow::ensure;

use super::Host;
use super::scenarios::replace_web_pods;
use super::scenarios::{explained, wait_nodes};
use super::together::{hosts, start, step};
use crate::kubectl::{Kubectl, eventually};

/// Returns the running containers with their start times, so that a replaced container is noticed.
fn containers(k: &Kubectl) -> anyhow::Result<String> {
    k.run(
        "get pods -A --sort-by=.metadata.name -o 'jsonpath={range .items[*].status.containerStatuses[*]}\
         {.containerID} {.restartCount} {.state.running.startedAt}{\"\\n\"}{end}'",
    )
}

fn runtime(host: &Host) -> anyhow::Result<String> {
    host.run("cat /run/coracle/containerd/containerd.pid")
}

/// Restarts servers and agents, orderly and by SIGKILL. Pods keep running under the same containerd.
pub fn restarts() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let k = hosts[0].kubectl()?;
        k.run("create deployment web --image=coracle.invalid/web:v1 --replicas=6")?;
        k.run("rollout status deployment/web")?;
        let before = containers(&k)?;
        ensure!(before.lines().count() == 6, "{before}");
        let runtimes = hosts.iter().map(runtime).collect::<anyhow::Result<Vec<_>>>()?;
        for killed in [false, true] {
            let what = if killed { "kill -9 leaves pods alone" } else { "a restart leaves pods alone" };
            step(what, || {
                hosts.iter_mut().try_for_each(|host| restart(host, killed))?;
                for host in hosts.iter() {
                    heartbeat(&k, &host.name)?;
                }
                wait_nodes(&k, hosts, 2)?;
                let after = containers(&k)?;
                ensure!(after == before, "containers were\n{before}and are\n{after}");
                Ok(())
            })?;
        }
        let now = hosts.iter().map(runtime).collect::<anyhow::Result<Vec<_>>>()?;
        ensure!(now == runtimes, "containerd was {runtimes:?} and is {now:?}");
        // The pods are still managed, not just left running.
        replace_web_pods(&k)
    })
}

pub(super) fn restart(host: &mut Host, is_killed: bool) -> anyhow::Result<()> {
    if is_killed { host.kill() } else { host.terminate() }?;
    host.relaunch()
}

/// Waits until the node has sent a new heartbeat.
pub(super) fn heartbeat(k: &Kubectl, node: &str) -> anyhow::Result<()> {
    let line = format!("-n kube-node-lease get lease {node} -o 'jsonpath={{.spec.renewTime}}'");
    let before = k.until_ok(&line)?;
    k.until(&line, |now| now != before).map(drop)
}

const ACCOUNTED: &str = "
apiVersion: v1
kind: Secret
metadata: {name: credentials}
stringData: {word: open-sesame}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {colour: blue}
---
apiVersion: v1
kind: Pod
metadata: {name: accounted}
spec:
  nodeName: agent-1
  terminationGracePeriodSeconds: 0
  volumes:
  - {name: settings, configMap: {name: settings}}
  containers:
  - name: main
    image: coracle.invalid/web:v1
    command:
    - sh
    - -c
    - >-
      cd /var/run/secrets/kubernetes.io/serviceaccount && test -s token && test -s ca.crt && test -s namespace
      && test -n \"$KUBERNETES_SERVICE_HOST\" && test $(cat /settings/colour) = blue && exec /web
    env:
    - {name: WORD, valueFrom: {secretKeyRef: {name: credentials, key: word}}}
    ports: [{containerPort: 8080, hostPort: 8081}]
    volumeMounts: [{name: settings, mountPath: /settings}]
";

/// The agent's host boots while no server is available. With `offline-secrets`, its pods start from local copies.
pub(super) fn an_agent_starts_alone(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    hosts[1].terminate()?;
    hosts[1].launch(&format!("{} --offline-secrets", hosts[1].launched()))?;
    k.run("get serviceaccount default")?;
    k.apply(ACCOUNTED)?;
    k.run("wait --for=condition=Ready pod/accounted")?;
    let ask = "curl -sSf -m 3 http://127.0.0.1:8081/env";
    let ask = ask.replace("127.0.0.1", &hosts[1].address);
    eventually(|| hosts[1].run(&ask))?;
    let container = "get pod accounted -o jsonpath={.status.containerStatuses[0].containerID}";
    let first_container = k.run(container)?;
    // The agent is still writing the pod's status to its disk.
    hosts[0].power_off()?;
    hosts[1].power_off()?;
    reboot(&hosts[1])?;
    ensure!(hosts[1].run(&ask).is_err(), "it answers although nothing runs");
    let launched = hosts[1].launched().to_owned();
    hosts[1].launch(&launched)?;
    let env = step("the pod starts without servers", || eventually(|| hosts[1].run(&ask)))?;
    ensure!(env.contains("WORD=open-sesame"), "{env}");
    let mode = hosts[1].run("stat -c %a /var/lib/coracle/agent/kubelet/checkpoints")?;
    ensure!(mode.trim() == "700", "checkpoints have the mode {mode}");

    let launched = hosts[0].launched().to_owned();
    hosts[0].launch(&launched)?;
    step("the server hears of it", || {
        wait_nodes(&k, hosts, 2)?;
        k.until(container, |id| !id.is_empty() && id != first_container)?;
        let line = "get pod accounted -o 'jsonpath={.status.phase} {.status.containerStatuses[0].ready}'";
        k.until(line, |text| text == "Running true").map(drop)
    })
}

/// Removes everything that a reboot clears: mounts, interfaces, rules and `/run`.
fn reboot(host: &Host) -> anyhow::Result<()> {
    host.coracle("installer killall").map(drop)
}

const LAST_AND_FIRST: &str = "
apiVersion: v1
kind: Pod
metadata: {name: plain}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 30
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'trap \"sleep 2; exit 0\" TERM; while true; do sleep 0.2; done']
---
apiVersion: v1
kind: Pod
metadata: {name: critical}
spec:
  nodeName: NODE
  priorityClassName: system-node-critical
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'trap \"exit 0\" TERM; while true; do sleep 0.2; done']
";

/// The hosts of an agent and of the server shut down. Pods stop in order, and the cluster knows the reason.
pub fn the_machine_goes_down() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        let graces = " --shutdown-grace-period=12s --shutdown-grace-period-critical-pods=4s";
        step("nodes are Ready", || {
            hosts[0].launch(&format!("server{graces}"))?;
            let k = hosts[0].kubectl()?;
            wait_nodes(&k, &mut hosts[..1], 1)?;
            let join = format!("agent -s https://{}:6443 -t {}", hosts[0].address, hosts[0].token()?);
            hosts[1].launch(&format!("{join}{graces}"))?;
            wait_nodes(&k, hosts, 2)
        })?;
        let k = hosts[0].kubectl()?;
        k.apply(&LAST_AND_FIRST.replace("NODE", "agent-1"))?;
        k.run("wait --for=condition=Ready pod/plain pod/critical")?;
        say_stopping(&hosts[1])?;
        step("the agent's pods end", || hosts[1].terminate())?;
        ended_in_order(&k)?;
        let line = "get node agent-1 -o 'jsonpath={.status.conditions[?(@.type==\"Ready\")].message}'";
        let message = k.run(line)?;
        ensure!(message.contains("node is shutting down"), "the node says {message:?}");

        hosts[1].remove_stand_in("systemctl")?;
        let launched = hosts[1].launched().to_owned();
        hosts[1].launch(&launched)?;
        step("the node comes back with its pods", || {
            k.until(line, |message| !message.contains("shutting down"))?;
            wait_nodes(&k, hosts, 2)?;
            k.run("wait --for=condition=Ready pod/plain pod/critical").map(drop)
        })?;
        k.run("delete pod plain critical --now")?;

        k.apply(&LAST_AND_FIRST.replace("NODE", "server-1"))?;
        k.run("wait --for=condition=Ready pod/plain pod/critical")?;
        say_stopping(&hosts[0])?;
        step("the server's pods end", || hosts[0].terminate())?;
        hosts[0].remove_stand_in("systemctl")?;
        let launched = hosts[0].launched().to_owned();
        hosts[0].launch(&launched)?;
        step("the server comes back with its pods", || {
            k.until_ok("get --raw /readyz")?;
            k.until("get pods -o 'jsonpath={.items[*].status.containerStatuses[0].restartCount}'", |counts| {
                counts == "1 1"
            })?;
            k.run("wait --for=condition=Ready pod/plain pod/critical")?;
            ended_in_order(&k)
        })
    })
}

/// Replaces systemctl with a script that reports a shutdown.
pub(super) fn say_stopping(host: &Host) -> anyhow::Result<()> {
    host.stand_in("systemctl", "#!/bin/sh\necho stopping\n")
}

/// Bare pods have no replacement, so they do not fail: only their containers end.
fn ended_in_order(k: &Kubectl) -> anyhow::Result<()> {
    let field = |pod: &str, path: &str| k.run(&format!("get pod {pod} -o 'jsonpath={{{path}}}'"));
    for pod in ["plain", "critical"] {
        let phase = field(pod, ".status.phase")?;
        ensure!(phase == "Running", "{pod}: {phase:?}");
    }
    let ended = ".terminated.finishedAt";
    let status = ".status.containerStatuses[0]";
    // One of the two is set, depending on whether the container has started again.
    let finished = |pod: &str| field(pod, &format!("{status}.state{ended}}}{{{status}.lastState{ended}"));
    let plain = finished("plain")?;
    let critical = finished("critical")?;
    ensure!(!plain.is_empty() && plain <= critical, "plain ended at {plain:?}, critical at {critical:?}");
    Ok(())
}

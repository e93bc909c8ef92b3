//! Searches the disks of stopped machines for the Secrets and tokens that their pods have mounted.
//!
//! With `CORACLE_PREVIOUS_BINARY`, the pods start under that release, and the restart is an upgrade.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::hosts::Host;
use crate::hosts::application::pod_processes;
use crate::hosts::life::heartbeat;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{hosts, start, step};
use crate::kubectl::{Kubectl, eventually};

/// The value of the mounted Secret, and what JSON makes of it.
const MOUNTED: [&str; 2] = ["correct-horse-battery", "Y29ycmVjdC1ob3JzZS1iYXR0ZXJ5"];
const VARIABLE: &str = "open-sesame-variable";
const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: NODE}
spec:
  nodeName: NODE
  volumes: [{name: db, secret: {secretName: db}}]
  containers:
  - name: main
    image: coracle.invalid/web:v1
    envFrom: [SOURCES]
    volumeMounts: [{name: db, mountPath: /db}, {name: db, mountPath: /password, subPath: password}]
";

/// Only `agent-2` has `offline-secrets`, and only its pod has a variable from a Secret.
pub fn stay_off_the_disks() -> anyhow::Result<()> {
    explained(hosts(1, 2)?, |hosts| {
        let program = hosts[0].program.clone();
        let first = crate::host::previous_binary().unwrap_or_else(|| program.clone());
        hosts.iter_mut().for_each(|host| host.program.clone_from(&first));
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let k = &hosts[0].kubectl()?;
        let token_header = step("pods run", || deploy(k, hosts))?;

        hosts.iter_mut().for_each(|host| host.program.clone_from(&program));
        step("all machines restart", || restart_all(k, hosts, first != program))?;
        step("the status names the copies", || status_names_copies(&hosts[0]))?;
        step("the server's copies follow a new key", || copies_follow_the_key(&hosts[0]))?;
        step("an agent's pod keeps its Secret without a server", || {
            let address = k.run("get pod agent-1 -o jsonpath={.status.podIP}")?;
            hosts[0].switch_off()?;
            restart_without_server(&mut hosts[1], &address)
        })?;

        step("no disk has the Secret or a token", || {
            for host in hosts.iter_mut() {
                host.switch_off()?;
                let found = files_with(host, &[MOUNTED[0], MOUNTED[1], &token_header])?;
                ensure!(found.is_empty(), "{} has them in {found}", host.name);
            }
            ensure!(copies(&hosts[1])?.is_empty(), "an agent keeps copies unasked");
            let found = files_with(&hosts[2], &[VARIABLE])?;
            let is_containerds = !found.is_empty() && found.lines().all(|file| file.contains("/containerd/"));
            ensure!(is_containerds, "the variable is not where the status says, but in {found:?}");
            Ok(())
        })?;
        step("the agent with offline-secrets starts its pod alone", || {
            hosts[2].boot()?;
            hosts[2].relaunch()?;
            eventually(|| has_secret(&hosts[2]))
        })
    })
}

/// Returns the first part of a token, which all tokens of the cluster share.
fn deploy(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<String> {
    k.until_ok("get serviceaccount default")?;
    k.run(&format!("create secret generic db --from-literal=password={}", MOUNTED[0]))?;
    k.run(&format!("create secret generic words --from-literal=WORD={VARIABLE}"))?;
    for (host, sources) in hosts.iter().zip(["", "", "{secretRef: {name: words}}"]) {
        k.apply(&POD.replace("NODE", &host.name).replace("SOURCES", sources))?;
    }
    k.run("wait --for=condition=Ready pods --all")?;
    let token = k.run("exec agent-1 -- cat /var/run/secrets/kubernetes.io/serviceaccount/token")?;
    Ok(token.split_once('.').context("the pod has no token")?.0.to_owned())
}

fn restart_all(k: &Kubectl, hosts: &mut [Host], is_upgrade: bool) -> anyhow::Result<()> {
    for (number, flags) in ["", "", " --offline-secrets"].into_iter().enumerate() {
        let host = &mut hosts[number];
        let pods = pod_processes(host);
        host.terminate()?;
        host.launch(&format!("{}{flags}", host.launched()))?;
        heartbeat(k, &host.name)?;
        ensure!(pod_processes(host) == pods, "the pod of {} has restarted", host.name);
        if is_upgrade && number == 0 {
            eventually(|| {
                let said = host.coracle("secrets-encrypt status").err().context("the status passes")?.to_string();
                ensure!(said.contains("in plain text: agent-1, agent-2."), "{said}");
                Ok(())
            })?;
        }
    }
    // Both Secrets and the token, although no container has started since.
    eventually(|| {
        let copies = copies(&hosts[2])?;
        ensure!(copies.len() == 3, "agent-2 has the copies {copies:?}");
        Ok(())
    })
}

fn status_names_copies(server: &Host) -> anyhow::Result<()> {
    eventually(|| {
        let status = server.coracle("secrets-encrypt status --require-encryption")?;
        let parts = ["does not protect a stolen disk", "store's key: server-1.", "same disk: agent-2.", "containerd"];
        ensure!(parts.iter().all(|part| status.contains(part)), "{status}");
        Ok(())
    })
}

fn copies_follow_the_key(server: &Host) -> anyhow::Result<()> {
    server.coracle("secrets-encrypt rotate-keys")?;
    let keys = fs::read_to_string(server.dir.join("data/server/tls/secrets.keys"))?;
    let (id, _) = keys.split_once(' ').context("the server has no key")?;
    let copies = copies(server)?;
    ensure!(copies.len() == 2, "the server has the copies {copies:?}");
    for copy in copies {
        ensure!(fs::read(&copy)?.starts_with(id.as_bytes()), "{copy} has another key");
    }
    Ok(())
}

/// Also a container that starts again gets the files.
fn restart_without_server(agent: &mut Host, pod_address: &str) -> anyhow::Result<()> {
    let before = pod_processes(agent);
    agent.kill()?;
    agent.relaunch()?;
    has_secret(agent)?;
    // The response may be lost when the process ends.
    let _ = agent.run(&format!("curl -sS -m 3 http://{pod_address}:8080/exit/3"));
    eventually(|| {
        ensure!(pod_processes(agent) != before, "the container has not ended");
        has_secret(agent)
    })
}

fn has_secret(host: &Host) -> anyhow::Result<()> {
    let root = pod_processes(host).pop().context("the pod does not run")?.proc_dir.join("root");
    for file in ["db/password", "password"] {
        ensure!(fs::read_to_string(root.join(file))? == MOUNTED[0], "{file} has another text");
    }
    Ok(())
}

/// The files with copies of Secrets and tokens.
fn copies(host: &Host) -> anyhow::Result<Vec<String>> {
    let directory = host.dir.join("data/agent/kubelet/checkpoints");
    let found = crate::host::shell(&format!("find {} -name secret-* -o -name token-*", directory.display()))?;
    Ok(found.lines().map(str::to_owned).collect())
}

/// The files with one of these texts, among the host's data, configuration and log.
fn files_with(host: &Host, texts: &[&str]) -> anyhow::Result<String> {
    let found = Command::new("grep").args(["-rlF", "--devices=skip", &texts.join("\n")]).arg(&host.dir).output()?;
    ensure!(matches!(found.status.code(), Some(0 | 1)), "{}", String::from_utf8_lossy(&found.stderr));
    Ok(String::from_utf8(found.stdout)?)
}

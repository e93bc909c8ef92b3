//! A pod that must be alone does not run twice, also if its old machine boots and reaches no server.

use anyhow::ensure;

use super::Host;
use super::application::pod_processes;
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::kubectl::eventually;

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";
const ALL: [&str; 4] = ["batch", "billing", "db", "web"];
pub(super) const WORKLOAD: &str = "
apiVersion: apps/v1
kind: KIND
metadata: {name: APP}
spec:
  selector: {matchLabels: {app: APP}}
  template:
    metadata: {labels: {app: APP}}
    spec:
      terminationGracePeriodSeconds: 1
      automountServiceAccountToken: false
      containers:
      - {name: main, image: 'coracle.invalid/web:v1'}
";

/// Waits until the pods of exactly these workloads have processes on the host.
pub(super) fn until_running(host: &Host, expected: &[&str]) -> anyhow::Result<()> {
    eventually(|| {
        let processes = pod_processes(host);
        let mut running: Vec<&str> = processes.iter().filter_map(|process| process.pod.split('-').next()).collect();
        running.sort_unstable();
        ensure!(running == expected, "{} runs {running:?}", host.name);
        Ok(())
    })
}

fn until_logged(host: &Host, words: &[&str]) -> anyhow::Result<()> {
    eventually(|| {
        let log = host.log_tail(usize::MAX);
        ensure!(log.lines().any(|line| words.iter().all(|word| line.contains(word))), "no log line has {words:?}");
        Ok(())
    })
}

pub fn runs_once() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let [server, agent] = hosts else { anyhow::bail!("two hosts") };
        let k = server.kubectl()?;
        k.run("cordon server-1")?;
        k.apply(&WORKLOAD.replace("KIND", "Deployment").replace("APP", "billing"))?;
        until_running(agent, &["billing"])?;
        k.run(r#"patch deployment billing -p '{"spec":{"strategy":{"type":"Recreate","rollingUpdate":null}}}'"#)?;
        k.until("get pods -o jsonpath={..annotations}", |annotations| !annotations.contains("RollingUpdate"))?;
        k.run("create job batch --image=coracle.invalid/web:v1")?;
        for (kind, app) in [("StatefulSet", "db"), ("Deployment", "web")] {
            k.apply(&WORKLOAD.replace("KIND", kind).replace("APP", app))?;
        }
        until_running(agent, &ALL)?;

        step("a restart of Coracle without a server keeps all pods", || {
            let before = pod_processes(agent);
            agent.unplug()?;
            agent.kill()?;
            agent.relaunch()?;
            until_logged(agent, &["running pod from its checkpoint", "db-0"])?;
            ensure!(pod_processes(agent) == before, "a pod was restarted");
            Ok(())
        })?;
        step("the out-of-service taint moves them", || {
            agent.switch_off()?;
            k.run("uncordon server-1")?;
            k.run(&format!("taint node agent-1 {OUT_OF_SERVICE}"))?;
            until_running(server, &ALL)
        })?;
        step("a boot without a server starts only the rolling Deployment's pod", || {
            agent.boot()?;
            agent.unplug()?;
            agent.relaunch()?;
            for pod in ["batch-", "billing-", "db-0"] {
                until_logged(agent, &["pod waits for an API server", pod])?;
            }
            until_running(agent, &["web"])
        })?;
        step("the node stops that one when it reaches the server", || {
            agent.plug_in()?;
            until_running(agent, &[])
        })
    })
}

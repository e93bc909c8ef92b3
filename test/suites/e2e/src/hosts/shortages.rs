//! A node runs out of memory while its container runtime stalls.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::application::pod_processes;
use super::scenarios::{explained, wait_nodes};
use super::together::{hosts, start, step};
use crate::kubectl::eventually;

const MIB_FOR_PODS: u64 = 400;
/// The node looks for shortages once in this time.
const A_CHECK: Duration = Duration::from_secs(12);
/// It takes enough for a shortage when the file `near` exists, and more than there is when `beyond` does.
const GREEDY: &str = "/web & until [ -e /dev/shm/near ]; do sleep 1; done; dd if=/dev/zero bs=330M count=1 | sleep 1000 & \
                      until [ -e /dev/shm/beyond ]; do sleep 1; done; exec dd if=/dev/zero of=/dev/null bs=800M count=1";

pub fn cost_no_idle_pod() -> anyhow::Result<()> {
    explained(hosts(1, 0)?, |hosts| {
        step("the node is Ready", || start(hosts, 1, ""))?;
        let k = hosts[0].kubectl()?;
        let capacity = k.run("get node server-1 -o jsonpath={.status.capacity.memory}")?;
        let reserved = capacity.trim_end_matches("Ki").parse::<u64>()? - (MIB_FOR_PODS << 10);
        hosts[0].write("etc/config.yaml", &format!("kube-reserved: memory={reserved}Ki"))?;
        super::life::restart(&mut hosts[0], false)?;
        wait_nodes(&k, hosts, 1)?;

        let server = &hosts[0];
        k.run("run idle --image=coracle.invalid/web:v1")?;
        k.run(&format!("run greedy --image=coracle.invalid/web:v1 --restart=Never --command -- sh -c '{GREEDY}'"))?;
        k.run("wait pod --all --for=condition=Ready")?;
        let greedy = pod_processes(server).into_iter().find(|process| process.pod == "greedy");
        let signals = greedy.context("the greedy pod has no process")?.proc_dir.join("root/dev/shm");
        let containerd = server.run("cat /run/coracle/containerd/containerd.pid")?;

        step("the kernel's kill is reported while the runtime stalls", || {
            server.run(&format!("kill -STOP {}", containerd.trim()))?;
            std::fs::write(signals.join("near"), "")?;
            sleep(A_CHECK);
            std::fs::write(signals.join("beyond"), "")?;
            let line = "get events --field-selector reason=SystemOOM -o jsonpath={..message}";
            k.until(line, |text| text.contains("victim process: dd,") && text.contains("pod: default/greedy"))?;
            eventually(|| {
                ensure!(!signals.exists(), "the greedy pod still runs");
                Ok(())
            })
        })?;
        step("only the greedy pod ends", || {
            server.run(&format!("kill -CONT {}", containerd.trim()))?;
            k.until("get pod greedy -o jsonpath={..state.terminated.reason}", |reason| reason == "OOMKilled")?;
            sleep(A_CHECK);
            let evicted = k.run("get events --field-selector reason=Evicted -o jsonpath={..involvedObject.name}")?;
            ensure!(!evicted.contains("idle"), "evicted: {evicted}");
            k.run("exec idle -- true").map(drop)
        })
    })
}

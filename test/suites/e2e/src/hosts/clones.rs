//! Copies of an agent's machine are refused, and restarts of the original are not.

use std::fs;

use anyhow::ensure;

use super::application::pod_processes;
use super::together::{hosts, start, step};
use super::tunnels::{run_pods, streams_pass};
use super::{Host, explained};
use crate::host;
use crate::kubectl::{Kubectl, eventually};

const NODE: &str = "agent-1";
const REFUSAL: &str = "/var/lib/coracle/agent/cluster/refused";
const VERDICT: &str = r#"get node agent-1 -o 'jsonpath={.status.conditions[?(@.type=="DuplicateMachine")].message}'"#;
const ADDRESS: &str = "get node agent-1 -o jsonpath={.status.addresses[0].address}";

pub fn are_refused() -> anyhow::Result<()> {
    explained(hosts(2, 2)?, |hosts| {
        start(&mut hosts[..3], 2, "")?;
        let [first, _, original, copy] = hosts else { anyhow::bail!("four hosts are needed") };
        let k = &first.kubectl()?;
        run_pods(k, &[NODE])?;
        let pods = pod_processes(original);

        step("a copy at another server starts no pod", || {
            copy_machine(original, copy)?;
            block(copy, &format!("ip daddr {}", first.address))?;
            copy.launch(&format!("{} --node-name {NODE}", original.launched()))?;
            is_refused(k, copy, original)?;
            ensure!(!copy.path("/var/lib/coracle/agent/kubelet/pods").exists(), "the copy has prepared a pod");
            k.until("get events --field-selector reason=DuplicateMachine -o name", |events| !events.is_empty())
        })?;
        step("a copy that runs its pods already stops them", || {
            copy.terminate()?;
            k.until(VERDICT, str::is_empty)?;
            fs::remove_file(copy.path(REFUSAL))?;
            block(copy, "tcp dport 6443")?;
            copy.relaunch()?;
            runs_pods(copy, 1)?;

            copy.run("nft delete table inet blocked")?;
            is_refused(k, copy, original)
        })?;
        ensure!(pod_processes(original) == pods, "the original's pod has restarted");

        step("the original stays the node when both reboot, the copy first", || {
            original.reboot()?;
            copy.reboot()?;
            copy.relaunch()?;
            k.until(VERDICT, |said| said.contains("refused") && !said.contains("acts as"))?;
            original.relaunch()?;
            is_refused(k, copy, original)
        })?;
        step("the copy replaces the original on request, with its other address", || {
            original.switch_off()?;
            fs::remove_file(copy.path(REFUSAL))?;
            runs_pods(copy, 1)?;
            k.until(VERDICT, str::is_empty)?;
            eventually(|| streams_pass(k, &[NODE]))
        })
    })
}

/// Copies the keys, the saved pods with their network, and even the boot ID.
pub(super) fn copy_machine(original: &Host, copy: &Host) -> anyhow::Result<()> {
    fs::write(copy.path("/run/boot_id"), fs::read(original.path("/run/boot_id"))?)?;
    let [from, to] = [original, copy].map(|host| host.dir.join("data/agent").display().to_string());
    host::shell(&format!(
        "tar -cf {to}.tar -C {from} --exclude=./containerd --exclude=./images --exclude=./kubelet/pods ."
    ))?;
    host::shell(&format!("tar -xf {to}.tar -C {to}")).map(drop)
}

fn block(host: &Host, packets: &str) -> anyhow::Result<()> {
    host.run(&format!(
        "nft table inet blocked {{ chain out {{ type filter hook output priority 0; {packets} reject; }}; }}"
    ))
    .map(drop)
}

pub(super) fn runs_pods(host: &Host, count: usize) -> anyhow::Result<()> {
    eventually(|| {
        let pods = pod_processes(host);
        ensure!(pods.len() == count, "{} runs {pods:?}", host.name);
        Ok(())
    })
}

fn is_refused(k: &Kubectl, copy: &Host, original: &Host) -> anyhow::Result<()> {
    let parts = [format!("{} is refused", copy.address), format!("{} acts as", original.address)];
    k.until(VERDICT, |said| parts.iter().all(|part| said.contains(part)))?;
    runs_pods(copy, 0)?;
    let log = copy.log_tail(100);
    ensure!(log.contains(&format!("the machine at {} is the node", original.address)), "{log}");

    k.until(ADDRESS, |address| address == original.address)?;
    k.until_ok("get --raw /api/v1/namespaces/default/pods/agent-1:8080/proxy/hostname")?;
    eventually(|| streams_pass(k, &[NODE]))
}

//! The clocks of running machines leap. A preloaded library fakes them, so the kernel reports nothing.

use std::fs;

use anyhow::{Context as _, ensure};

use super::Host;
use super::application::pod_processes;
use super::faults::Faults;
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::host::binary;
use crate::kubectl::eventually;

const DAY: i64 = 24 * 3600;

pub fn leap() -> anyhow::Result<()> {
    explained(hosts(2, 1)?, |hosts| {
        let clocks = [Faults::new("servers")?, Faults::new("agent")?];
        for (number, host) in hosts.iter_mut().enumerate() {
            host.environment = clocks[usize::from(number == 2)].environment.to_vec();
        }
        start(hosts, 2, "")?;
        let pod = r#"run web --image=coracle.invalid/web:v1 --overrides={"spec":{"nodeName":"agent-1"}}"#;
        kubectl(&hosts[0], pod)?;
        kubectl(&hosts[0], "create cronjob yearly --image=coracle.invalid/web:v1 --schedule=@yearly")?;
        kubectl(&hosts[0], r#"patch cronjob yearly -p {"spec":{"jobTemplate":{"spec":{"suspend":true}}}}"#)?;
        eventually(|| all_work(hosts))?;
        let before = pod_processes(&hosts[2]);
        // Past the end of all certificates, before the start of the new ones, and past the time to renew them.
        for days in [400, 0, 320] {
            step(&format!("all clocks show day {days}"), || {
                set_clocks(&clocks, days, hosts)?;
                eventually(|| has_fresh_certificates(&hosts[2], days).and_then(|()| all_work(hosts)))
            })?;
        }
        step("the agent's clock is corrected before the servers'", || {
            set_clocks(&clocks[1..], 900, &hosts[2..])?;
            clocks[0].set_clock(900 * DAY)?;
            eventually(|| has_fresh_certificates(&hosts[2], 900).and_then(|()| all_work(hosts)))
        })?;
        step("an agent without a token returns after its certificate has expired", || {
            hosts[2].terminate()?;
            clocks.iter().try_for_each(|clock| clock.set_clock(1400 * DAY))?;
            eventually(|| coracle(&hosts[0], "certificate check"))?;
            let line = format!("agent -s https://{}:6443", hosts[0].address);
            hosts[2].launch(&line)?;
            eventually(|| has_fresh_certificates(&hosts[2], 1400).and_then(|()| all_work(hosts)))
        })?;
        ensure!(kubectl(&hosts[0], "get jobs -o name")?.contains("yearly"), "the CronJob has not come due");
        ensure!(pod_processes(&hosts[2]) == before, "the pod has restarted");
        hosts.iter_mut().try_for_each(Host::check_alive)
    })
}

/// Sets the clocks, and waits until the hosts have noticed. Without the kernel's report they look every ten seconds, and
/// would miss a leap that is undone sooner.
pub(super) fn set_clocks(clocks: &[Faults], day: i64, hosts: &[Host]) -> anyhow::Result<()> {
    let jumps =
        |host: &Host| fs::read_to_string(host.log_path()).map(|log| log.matches("system clock was changed").count());
    let earlier = hosts.iter().map(jumps).collect::<Result<Vec<_>, _>>()?;
    for clock in clocks {
        clock.set_clock(day * DAY)?;
    }

    for (host, earlier) in hosts.iter().zip(earlier) {
        eventually(|| {
            ensure!(jumps(host)? > earlier, "{} notices nothing", host.name);
            Ok(())
        })?;
    }
    Ok(())
}

/// Runs `coracle <line>` with the host's clock.
fn coracle(host: &Host, line: &str) -> anyhow::Result<String> {
    let variables: Vec<String> =
        host.environment.iter().map(|(name, path)| format!("{name}={}", path.display())).collect();
    host.run(&format!("env {} {} {line}", variables.join(" "), binary().display()))
}

/// kubectl reads the real clock. A server's certificates begin in the past, so they are valid by it too.
fn kubectl(server: &Host, line: &str) -> anyhow::Result<String> {
    server.run(&format!("kubectl --kubeconfig {} {line}", server.kubeconfig().display()))
}

/// Each server reaches each kubelet, all nodes are Ready, and the pod's token is valid.
fn all_work(hosts: &[Host]) -> anyhow::Result<()> {
    for server in &hosts[..2] {
        coracle(server, "certificate check")?;
        hosts.iter().try_for_each(|node| {
            kubectl(server, &format!("get --raw /api/v1/nodes/{}/proxy/pods", node.name)).map(drop)
        })?;
    }
    let ready = kubectl(&hosts[0], r#"get nodes -o jsonpath={..conditions[?(@.type=="Ready")].status}"#)?;
    ensure!(ready == "True True True", "the nodes are {ready}");
    let pod = pod_processes(&hosts[2]).pop().context("the pod does not run")?;
    let token = fs::read_to_string(pod.proc_dir.join("root/var/run/secrets/kubernetes.io/serviceaccount/token"))?;
    let url = format!("https://{}:6443/api", hosts[0].address);
    hosts[2].run(&format!("curl -sSk --fail -m 10 --noproxy * --oauth2-bearer {token} {url}")).map(drop)
}

/// Both certificates of the agent were issued on that day.
fn has_fresh_certificates(agent: &Host, day: i64) -> anyhow::Result<()> {
    let today = std::time::UNIX_EPOCH.elapsed()?.as_secs().cast_signed() + day * DAY;
    for name in ["client-kubelet", "serving-kubelet"] {
        let certs = pki::tls::certs_from_pem(&fs::read(agent.dir.join(format!("data/agent/cluster/{name}.crt")))?)?;
        let begins = pki::inspect::certificate_facts(&certs[0]).context("no certificate")?.not_before;
        ensure!((begins - today).abs() < DAY, "{name} begins {} days from now", (begins - today) / DAY);
    }
    Ok(())
}

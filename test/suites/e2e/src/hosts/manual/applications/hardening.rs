//! Follows the hardening checklist on a server and an agent. The checks of traffic and seccomp also run before
//! their steps, and an application still answers at the end.

use anyhow::ensure;

use super::{HOME, Page, log_in};
use crate::host::work_dir;
use crate::hosts::manual::machine;
use crate::hosts::wireguard::tools::{shows_clear_text, start_device, start_pod};
use crate::hosts::{GATEWAY, Host, explained, installing, wait_nodes};
use crate::kubectl::eventually;

const OLD_KUBECONFIG: &str = "/run/old.yaml";

pub fn followed() -> anyhow::Result<()> {
    installing::pack(&work_dir().join("dist"))?;
    let visitor = Host::start("visitor", 20)?;
    log_in(&visitor, "")?;

    explained(vec![machine("server-1", 1)?, machine("agent-1", 11)?], |hosts| {
        let pod = cluster_with_application(hosts)?;
        let (server, agent) = (&hosts[0], &hosts[1]);
        let nodes = format!("{}, {}", server.address, agent.address);
        let machines = [("NODES", &*nodes), ("ADMINS", GATEWAY), ("ADDRESS", &server.address)];
        let names = [
            ("TRUSTED", "default"),
            ("NAMESPACE", "default"),
            ("SERVICE", "web"),
            ("PORT", "8080"),
            ("OLD_KUBECONFIG", OLD_KUBECONFIG),
        ];
        let guide = Page::read("docs/hardening.md", &[&machines[..], &names].concat())?;

        close_ports(&guide, hosts, &visitor)?;
        encrypt_traffic(&guide, hosts, &pod)?;
        restrict_pods(&guide, hosts)?;
        guide.run_all(server, "6. Keep an audit log", 0..2)?;
        guide.run_all(server, "7. Check that Secrets are encrypted", 0..1)?;
        replace_credentials(&guide, server)?;

        eventually(|| guide.run_all(server, "9. Check the cluster", 0..1))?;
        let answer = eventually(|| visitor.run(&format!("curl -fsS -m 3 http://{}/hostname", server.address)))?;
        ensure!(answer.contains(&agent.name), "the application answers {answer:?}");
        guide.finish()
    })
}

fn install(host: &Host, variables: &str) -> anyhow::Result<()> {
    let script = format!("cd {HOME}\nmkdir -p /run/systemd/system\ntar xf *.tar.gz\n{variables} coracle-*/install.sh");
    std::fs::write(host.path("/run/install"), script)?;
    host.run("sh -e /run/install")?;
    log_in(host, "")
}

/// Returns the address of the application's pod, which runs on the agent.
fn cluster_with_application(hosts: &mut [Host]) -> anyhow::Result<String> {
    hosts.iter().try_for_each(start_device)?;
    install(&hosts[0], "")?;
    install(&hosts[1], &format!("CORACLE_URL=https://{}:6443 CORACLE_TOKEN={}", hosts[0].address, hosts[0].token()?))?;
    let k = hosts[0].kubectl()?;
    wait_nodes(&k, hosts, 2)?;

    let mut addresses = start_pod(&k, &hosts[1])?;
    k.run("expose pod agent-1 --name=web --port=8080")?;
    k.run("create ingress web --rule=/*=web:8080")?;
    Ok(addresses.remove(0))
}

fn close_ports(guide: &Page, hosts: &[Host], visitor: &Host) -> anyhow::Result<()> {
    const STEP: &str = "1. Close the cluster's ports";
    const CURL_TIMED_OUT: i32 = 28;
    visitor.run(&format!("curl -kfsS https://{}:6443/version", hosts[0].address))?;
    hosts.iter().try_for_each(|host| guide.run_all(host, STEP, 0..1))?;
    guide.ends_with(CURL_TIMED_OUT, visitor, STEP, 1).map(drop)
}

fn encrypt_traffic(guide: &Page, hosts: &[Host], pod: &str) -> anyhow::Result<()> {
    const STEP: &str = "2. Encrypt the traffic between pods";
    ensure!(shows_clear_text(&hosts[0], pod)?, "the capture misses the request");

    guide.run_all(&hosts[0], STEP, 0..1)?;
    hosts.iter().try_for_each(|host| guide.until(host, STEP, 1, "coracle-wg"))?;
    ensure!(!shows_clear_text(&hosts[0], pod)?, "the request is still readable");
    Ok(())
}

fn restrict_pods(guide: &Page, hosts: &[Host]) -> anyhow::Result<()> {
    const PRIVILEGED: &str = "3. Forbid privileged pods";
    const SECCOMP: &str = "4. Turn on seccomp";
    const POLICY: &str = "5. Isolate namespaces with a network policy";
    let (server, agent) = (&hosts[0], &hosts[1]);

    guide.run_all(server, PRIVILEGED, 0..1)?;
    guide.ends_with(1, server, PRIVILEGED, 1)?;
    guide.run_all(server, PRIVILEGED, 2..3)?;
    server.kubectl()?.until_ok("run test --image=none --privileged --dry-run=server")?;

    guide.until(server, SECCOMP, 1, "Seccomp:\t0")?;
    guide.run_all(server, SECCOMP, 0..1)?;
    guide.with("restart coracle", "restart coracle-agent").run(agent, SECCOMP, 0)?;
    guide.until(server, SECCOMP, 1, "Seccomp:\t2")?;

    guide.repeat(server, POLICY, 0)?;
    guide.run_all(server, POLICY, 1..2)?;
    guide.with("\nopen\n", "\nblocked\n").until(server, POLICY, 0, "blocked")
}

fn replace_credentials(guide: &Page, server: &Host) -> anyhow::Result<()> {
    const STEP: &str = "8. Replace credentials that you have shared";
    let token = server.token()?;
    server.coracle(&format!("kubeconfig --output {OLD_KUBECONFIG}"))?;
    server.run(&format!("kubectl --kubeconfig {OLD_KUBECONFIG} get nodes"))?;

    guide.run_all(server, STEP, 0..3)?;
    ensure!(server.token()? != token, "the server token is the same");
    guide.ends_with(1, server, STEP, 3).map(drop)
}

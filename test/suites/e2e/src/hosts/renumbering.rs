//! The machines of a cluster get new addresses, at a boot or while they run.

use anyhow::ensure;

use super::together::{hosts, hosts_with, start, step};
use super::{GATEWAY, Host, explained, wait_members};
use crate::families::{Families, at};
use crate::kubectl::eventually;

const WEB: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: 'coracle.invalid/web:v1'}]}
";
const COMMAND: &str = "coracle reconnect";

pub fn behind_a_new_router() -> anyhow::Result<()> {
    explained(hosts(3, 1)?, |hosts| {
        start_with_pods(hosts, "")?;
        hosts[0].coracle("status --may-stop")?;

        for (what, ends, named) in [
            ("two servers move", [11, 32, 33, 21], 11),
            ("all move, and `server` is right", [41, 42, 43, 44], 41),
            ("all swap, and `server` is stale", [42, 43, 44, 41], 11),
        ] {
            step(what, || boot_at(hosts, ends, named).and_then(|()| works(hosts)))?;
        }
        step("all move, and `server` is stale", || reconnected(hosts))?;

        step("a server and an agent move while they run", || {
            for (host, end) in hosts[2..].iter_mut().zip([63, 64]) {
                host.run("ip -4 address flush dev eth0")?;
                set_address(host, format!("172.30.8.{end}"));
                host.run(&format!("ip address add {}/24 dev eth0", host.address))?;
                host.run(&format!("ip route add default via {GATEWAY}"))?;
            }
            works(hosts)
        })?;

        hosts[2].terminate()?;
        eventually(|| hosts[0].coracle("status --may-stop server-3"))?;
        let refusal = failure(&hosts[0], "status --may-stop server-2");
        ensure!(refusal.contains("writes would pause without server-2"), "{refusal}");
        Ok(())
    })
}

/// The router deprecates the old prefix, and its addresses go later.
pub fn with_a_new_prefix() -> anyhow::Result<()> {
    explained(hosts_with(3, 1, Families::V6)?, |hosts| {
        start_with_pods(hosts, &format!(" {}", Families::V6.flags().join(" ")))?;
        let pods = "kubectl get pods -o jsonpath={..containerID}";
        let containers = hosts[0].coracle(pods)?;

        for host in &*hosts {
            host.run(&format!("ip address add {}/64 dev eth0", host.address.replace("fd08", "fd09")))?;
        }
        step("a second prefix changes nothing", || works(hosts))?;

        for host in &mut *hosts {
            host.run(&format!("ip address change {}/64 dev eth0 preferred_lft 0 nodad", host.address))?;
            set_address(host, host.address.replace("fd08", "fd09"));
        }
        step("the old prefix is deprecated", || works(hosts))?;

        for host in &*hosts {
            host.run("ip address flush dev eth0 to fd08::/64")?;
        }
        step("the old prefix is gone", || works(hosts))?;
        ensure!(hosts[0].coracle(pods)? == containers, "a container has restarted");
        Ok(())
    })
}

fn start_with_pods(hosts: &mut [Host], flags: &str) -> anyhow::Result<()> {
    start(hosts, 3, flags)?;
    hosts[0].kubectl()?.apply(WEB)?;
    works(hosts)
}

fn set_address(host: &mut Host, address: String) {
    host.addresses = vec![address.clone()];
    host.address = address;
}

fn failure(host: &Host, line: &str) -> String {
    host.coracle(line).err().map(|error| error.to_string()).unwrap_or_default()
}

/// Cuts the power of all hosts. They return at addresses with these `ends`, and `--server` has the one that ends in `named`.
fn boot_at(hosts: &mut [Host], ends: [u8; 4], named: u8) -> anyhow::Result<()> {
    for host in &mut *hosts {
        host.switch_off()?;
    }

    let url = format!("https://172.30.8.{named}:6443");
    for (host, end) in hosts.iter_mut().zip(ends) {
        set_address(host, format!("172.30.8.{end}"));
        host.boot()?;
        let words = host.launched().split(' ').map(|word| if word.starts_with("https://") { &url } else { word });
        let line = words.collect::<Vec<_>>().join(" ");
        host.launch(&line)?;
    }
    Ok(())
}

fn reconnected(hosts: &mut [Host]) -> anyhow::Result<()> {
    let mentions = |host: &Host| host.log_tail(usize::MAX).matches(COMMAND).count();
    let before: Vec<usize> = hosts.iter().map(mentions).collect();
    boot_at(hosts, [51, 52, 53, 54], 11)?;
    eventually(|| {
        for (host, before) in hosts.iter().zip(&before) {
            ensure!(mentions(host) > *before, "the log of {} names no command", host.name);
        }
        Ok(())
    })?;

    let status = hosts[0].command(&hosts[0].program).arg("status").output()?;
    let status = String::from_utf8([status.stdout, status.stderr].concat())?;
    ensure!(status.contains(COMMAND) && status.contains("from 172.30.8.42:2380 to 172.30.8.51:2380"), "{status}");

    hosts[0].coracle("reconnect 172.30.8.52 172.30.8.53")?;
    hosts[3].coracle("reconnect 172.30.8.52")?;
    works(hosts)
}

/// The store, the Nodes and the Service `kubernetes` have the hosts' addresses, and each pod reaches the others and the API.
fn works(hosts: &[Host]) -> anyhow::Result<()> {
    let kubectl = |line: &str| hosts[0].coracle(&format!("kubectl --request-timeout=10s {line}"));
    wait_members(&hosts[0], 3)?;
    eventually(|| {
        let status = hosts[0].coracle("status")?;
        let endpoints = kubectl("get endpointslice kubernetes -o jsonpath={..addresses[0]}")?;
        for Host { address, .. } in &hosts[..3] {
            ensure!(status.contains(&at(address, 2380)) && endpoints.contains(address), "{status} {endpoints}");
        }
        ensure!(endpoints.split(' ').count() == 3, "{endpoints}");
        Ok(())
    })?;

    for Host { name, address, .. } in hosts {
        eventually(|| {
            let found = kubectl(&format!("get node {name} -o jsonpath={{.status.addresses[0].address}}"))?;
            ensure!(found == *address, "{name} has the address {found}");

            let pod = kubectl(&format!("get pods --field-selector=spec.nodeName={name} -o name"))?;
            let others = kubectl("get pods -o jsonpath={..podIP}")?;
            ensure!(others.split(' ').count() == hosts.len(), "the pods have the addresses {others}");

            let script = format!(
                "for ip in {others}; do nc -w 3 $ip 8080 -e true; done; nc -w 3 kubernetes.default 443 -e true"
            );
            let mut exec = hosts[0].command(&hosts[0].program);
            let output =
                exec.args(["kubectl", "--request-timeout=10s", "exec", &pod, "--", "sh", "-exc", &script]).output()?;
            ensure!(output.status.success(), "{pod}: {}", String::from_utf8_lossy(&output.stderr));
            Ok(())
        })?;
    }
    Ok(())
}

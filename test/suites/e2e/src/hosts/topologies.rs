//! Other clusters than three equal servers, and the ways to their API.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::application::VIP;
use super::joining::wait_members;
use super::s3::Outside;
use super::scenarios::explained;
use super::together::{hosts, step};
use super::{GATEWAY, Host};
use crate::host::{repository, work_dir};
use crate::kubectl::{Kubectl, eventually};

/// Starts a server without a node on each host, with the flags for its number.
fn start(hosts: &mut [Host], flags: impl Fn(usize) -> String) -> anyhow::Result<()> {
    for number in 0..hosts.len() {
        let first = &hosts[0];
        let join = if number == 0 {
            String::new()
        } else {
            format!(" -s https://{}:6443 -t {}", first.address, first.token()?)
        };
        hosts[number].launch(&format!("server --disable-agent{join}{}", flags(number)))?;
        wait_members(&hosts[0], number + 1)?;
    }
    Ok(())
}

/// Waits until a write works, and the controllers answer it.
fn works(k: &Kubectl, name: &str) -> anyhow::Result<()> {
    eventually(|| k.apply(&format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {name}}}}}")))?;
    k.until_ok(&format!("-n {name} get serviceaccount default -o name")).map(drop)
}

/// The servers that answer new connections.
fn answering(k: &Kubectl) -> anyhow::Result<BTreeSet<String>> {
    let ask = |_| {
        let servers: serde_json::Value =
            serde_json::from_str(&k.run("--request-timeout=5s get --raw /v1-coracle/servers")?)?;
        Ok(servers["answeredBy"].to_string())
    };
    (0..10).map(ask).collect()
}

fn answer(k: &Kubectl, count: usize) -> anyhow::Result<()> {
    eventually(|| {
        let servers = answering(k)?;
        ensure!(servers.len() == count, "{} servers answer", servers.len());
        Ok(())
    })
}

pub fn five() -> anyhow::Result<()> {
    explained(hosts(5, 0)?, |hosts| {
        start(hosts, |_| format!(" --vip={VIP} --vip-spread"))?;
        let k = hosts[0].kubectl_at(VIP)?;
        step("connections are spread", || answer(&k, 5))?;
        let status = hosts[0].coracle("status")?;
        let leads = |host: &Host| status.lines().any(|line| line.starts_with(&host.name) && line.contains("leader"));
        let holds = |host: &Host| host.run("ip address").is_ok_and(|addresses| addresses.contains(VIP));
        hosts.sort_by_cached_key(|host| (!leads(host), !holds(host)));
        hosts[..2].iter_mut().try_for_each(Host::switch_off)?;
        step("the other three go on", || works(&k, "after").and_then(|()| answer(&k, 3)))
    })
}

/// Two full servers, a store-only one, and one without a vote.
pub fn store_only() -> anyhow::Result<()> {
    explained(hosts(4, 0)?, |hosts| {
        start(hosts, |number| ["", "", " --disable-apiserver", " --non-voting"][number].to_owned())?;
        let without_vote = hosts[3].kubectl()?;
        ensure!(hosts[2].coracle("status")?.contains("non-voting"), "the last server has a vote");
        ensure!(hosts[2].kubectl()?.run("get --raw /readyz").is_err(), "the store-only server offers the API");
        let expected = [0, 1, 3].map(|number| hosts[number].address.clone()).join(" ");
        for service in ["kubernetes", "kube-scheduler -n kube-system"] {
            without_vote.until(&format!("get endpoints {service} -o jsonpath={{..ip}}"), |ips| ips == expected)?;
        }
        hosts[0].coracle("secrets-encrypt rotate-keys")?;
        step("a server without a vote serves", || works(&without_vote, "through-the-last"))?;
        // With a vote, its loss would leave none to spare.
        hosts[3].kill()?;
        for lost in 0..3 {
            hosts[lost].kill()?;
            let k = hosts[usize::from(lost == 0)].kubectl()?;
            step("any one can be lost", || works(&k, &format!("without-{lost}")))?;
            hosts[lost].relaunch()?;
            eventually(|| hosts[lost].run(&format!("{} kubectl get --raw /readyz", hosts[lost].program.display())))?;
        }
        hosts[3].relaunch()?;
        wait_members(&hosts[0], 4)?;
        hosts[0].coracle("server remove server-4")?;
        step("a removed server ends", || eventually(|| hosts[3].check_alive().err().context("it goes on")).map(drop))
    })
}

/// Runs the manual's examples.
pub fn balancers() -> anyhow::Result<()> {
    let page = fs::read_to_string(repository().join("docs/reference/cluster.md"))?;
    explained(hosts(3, 0)?, |hosts| {
        start(hosts, |_| format!(" --tls-san={GATEWAY}"))?;
        let k = hosts[0].kubectl_at(GATEWAY)?;
        for program in ["haproxy", "nginx"] {
            let block = page.split_once(&format!("```{program}\n")).and_then(|(_, rest)| rest.split_once("```"));
            let config = block.context("the example")?.0.replace("192.0.2.", "172.30.8.");
            let file = work_dir().join(program);
            let mut command = Command::new(program);
            if program == "nginx" {
                let own = "load_module /usr/lib/nginx/modules/ngx_stream_module.so; daemon off; master_process off; \
                           pid /run/nginx.pid; error_log stderr; events {}";
                fs::write(&file, format!("{own}\n{config}"))?;
                command.arg("-c");
            } else {
                fs::write(&file, config)?;
                command.arg("-f");
            }
            let _balancer = Outside::start(program, command.arg(file))?;
            answer(&k, 3)?;
            hosts[2].switch_off()?;
            step(&format!("{program} avoids a dead server"), || answer(&k, 2).and_then(|()| works(&k, program)))?;
            hosts[2].boot()?;
            hosts[2].relaunch()?;
            wait_members(&hosts[0], 3)?;
        }
        Ok(())
    })
}

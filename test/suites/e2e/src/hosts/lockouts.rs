//! Machines miss a replacement of the CAs, or a restore takes one back. They say so, and return with a token.

use std::fs;
use std::os::unix::net::UnixDatagram;

use anyhow::{Context as _, ensure};

use super::Host;
use super::application::pod_processes;
use super::joining::{refused, wait_members};
use super::scenarios::{explained, wait_nodes};
use super::together::{hosts, step};
use crate::kubectl::eventually;

const REPLACED: &str = "certificate authorities were replaced";
const NEW_TOKEN: &str = "needs a new token";

/// The first agent is stopped during the rotation, and the second is cut off. The second server was removed before.
pub fn end_with_a_token() -> anyhow::Result<()> {
    explained(hosts(2, 2)?, |hosts| {
        let agent = start(hosts)?;
        let pods = |hosts: &[Host]| hosts.iter().flat_map(pod_processes).collect::<Vec<_>>();
        let before = pods(hosts);
        let first_token = hosts[0].token()?;
        hosts[2].terminate()?;
        hosts[2].launch(&format!("{agent} -t {first_token}"))?;
        hosts[0].kubectl()?.until_ok(&format!("get --raw /api/v1/nodes/{}/proxy/pods", hosts[2].name))?;
        let saved = hosts[0].coracle("snapshot save")?;
        let deleted = hosts[0].coracle("token create")?;
        hosts[0].coracle(&format!("token delete {deleted}"))?;
        hosts[2].terminate()?;
        hosts[3].unplug()?;
        step("the CAs are replaced by force", || hosts[0].coracle("certificate rotate-ca --force"))?;
        step("a stopped agent says that it needs a token", || {
            refuses_to_start(&mut hosts[2], &agent)?;
            refused(&hosts[2], &format!("{agent} -t {deleted}"), &[REPLACED, NEW_TOKEN, "does not help"])
        })?;
        step("so does a running one", || {
            hosts[3].plug_in()?;
            asks_for_a_token(&hosts[3], "while this node was away")
        })?;
        step("a new token lets both in", || give_tokens(hosts, &agent))?;
        step("a server says it too", || {
            let line = hosts[1].launched().to_owned();
            refused(&hosts[1], &line, &[REPLACED, "machine rejoin"])?;
            let door = hosts[0].door()?;
            hosts[1].rejoin(&door, &line.replace(&first_token, &door.1))?;
            wait_members(&hosts[0], 2)
        })?;
        step("a new server token reaches the other server", || {
            let token = hosts[1].coracle("token rotate")?;
            eventually(|| Some(hosts[0].token()?).filter(|own| *own == token).context("it has the old one"))
        })?;
        step("a restore that knows of no later state brings the old CAs back", || {
            hosts[..3].iter_mut().try_for_each(Host::terminate)?;
            hosts[0].run(&format!("cp {} /run/saved", saved.split(' ').next().unwrap_or_default()))?;
            hosts[0].run("rm -r /var/lib/coracle/server")?;
            hosts[0].coracle("snapshot restore /run/saved")?;
            hosts[0].relaunch()?;
            asks_for_a_token(&hosts[3], "as after a restore")?;
            refuses_to_start(&mut hosts[2], &agent)?;
            refused(&hosts[2], &format!("{agent} -t {first_token}"), &["a CA that the cluster has retired"])?;
            give_tokens(hosts, &agent)
        })?;
        ensure!(pods(hosts) == before, "pods have restarted: {before:?} became {:?}", pods(hosts));
        Ok(())
    })
}

/// Starts a pod on each agent. The agents' token is deleted afterwards. Returns an agent's command line without it.
fn start(hosts: &mut [Host]) -> anyhow::Result<String> {
    let k = super::joining::grow(&mut hosts[..2])?;
    hosts[0].coracle("server remove server-2")?;
    hosts[1].kill()?;
    let agent = format!("agent -s https://{}:6443", hosts[0].address);
    let token = hosts[0].coracle("token create")?;
    for host in &mut hosts[2..] {
        host.write("etc/token", &token)?;
        host.launch(&format!("{agent} --token-file /etc/coracle/token"))?;
    }
    wait_nodes(&k, hosts, 2)?;
    for Host { name, .. } in &hosts[2..] {
        let spec = format!("{{nodeName: {name}, containers: [{{name: web, image: 'coracle.invalid/web:v1'}}]}}");
        k.apply(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec: {spec}\n"))?;
    }
    k.run("wait --for=condition=Ready pods --all")?;
    hosts[0].coracle(&format!("token delete {token}"))?;
    Ok(agent)
}

/// Without a token, the agent ends with the reason. It claims no join, blames no token, and tells systemd nothing.
fn refuses_to_start(host: &mut Host, agent: &str) -> anyhow::Result<()> {
    let path = host.dir.join("notify");
    let earlier = fs::read_to_string(host.log_path())?.len();
    let systemd = UnixDatagram::bind(&path)?;
    systemd.set_nonblocking(true)?;
    host.environment = vec![("NOTIFY_SOCKET", path.clone())];
    host.launch(agent)?;
    eventually(|| host.check_alive().err().context("it runs"))?;
    host.kill()?;
    host.environment.clear();
    fs::remove_file(path)?;
    let said = fs::read_to_string(host.log_path())?.split_off(earlier);
    ensure!(said.contains(REPLACED) && said.contains(NEW_TOKEN), "{said}");
    ensure!(!said.contains("joined the cluster") && !said.contains("--token:"), "{said}");
    ensure!(systemd.recv(&mut [0; 64]).is_err(), "it has notified systemd");
    Ok(())
}

fn asks_for_a_token(host: &Host, reason: &str) -> anyhow::Result<()> {
    eventually(|| {
        let log = fs::read_to_string(host.log_path())?;
        ensure!(
            log.lines().any(|line| line.contains(reason) && line.contains(NEW_TOKEN)),
            "it does not say {reason:?}"
        );
        Ok(())
    })
}

/// The stopped agent is started with a new token, and the running one finds it in its file.
fn give_tokens(hosts: &mut [Host], agent: &str) -> anyhow::Result<()> {
    let token = eventually(|| hosts[0].coracle("token create"))?;
    hosts[2].launch(&format!("{agent} -t {token}"))?;
    hosts[3].write("etc/token", &token)?;
    let k = hosts[0].kubectl()?;
    for host in &hosts[2..] {
        k.until_ok(&format!("get --raw /api/v1/nodes/{}/proxy/pods", host.name))?;
    }
    k.run("wait --for=condition=Ready nodes --all")?;
    hosts[0].coracle(&format!("token delete {token}")).map(drop)
}

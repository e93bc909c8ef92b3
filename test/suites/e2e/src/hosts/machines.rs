//! Installed machines join again, are replaced, removed and uninstalled, and no data is lost on the way.

use std::fs;

use anyhow::{Context as _, ensure};

use super::application::VIP;
use super::joining::{refused, wait_members};
use super::manual::{HOME, machine};
use super::scenarios::{explained, wait_nodes};
use super::terminal::converse;
use super::together::step;
use super::volumes::application::Application;
use super::{Host, installing};
use crate::host::work_dir;
use crate::kubectl::eventually;

const MANIFEST: &str = "data/server/manifests/shop.yaml";
const END_OF_INPUT: &str = "\x04";
const CLAIM: &str = "the volume of shop/data-db-0";

fn machines(names: [&str; 3]) -> anyhow::Result<Vec<Host>> {
    installing::pack(&work_dir().join("dist"))?;
    names.into_iter().zip(1..).map(|(name, number)| machine(name, number)).collect()
}

fn shell(host: &Host, line: &str) -> anyhow::Result<String> {
    let output = host.command("timeout".as_ref()).args(["180", "bash", "-eo", "pipefail", "-c", line]).output()?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{line} on {}: {said}", host.name);
    Ok(said)
}

fn at_terminal(host: &Host, line: &str, answers: &str, code: i32, parts: &[&str]) -> anyhow::Result<()> {
    converse(host.command("script".as_ref()), line, answers, code, parts)
}

fn join_flags(server: &Host) -> anyhow::Result<String> {
    Ok(format!("--server https://{}:6443 --token {}", server.address, server.token()?))
}

fn install(host: &Host, role: &str, server: Option<&Host>) -> anyhow::Result<()> {
    let flags = server.map(join_flags).transpose()?.unwrap_or_default();
    let line = format!("cd {HOME}; mkdir -p /run/systemd/system; tar xf *.tar.gz; coracle-*/install.sh {role} {flags}");
    shell(host, &line).map(drop)
}

/// A new pod on this machine has an address of its node's range.
fn runs_pods(server: &Host, host: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let name = &host.name;
    k.until_ok(&format!("get node/{name} serviceaccount/default"))?;
    k.apply(&format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{nodeName: {name}, terminationGracePeriodSeconds: 0, \
         containers: [{{name: main, image: 'coracle.invalid/web:v1'}}]}}}}"
    ))?;
    let address = k.until(&format!("get pod {name} -o jsonpath={{.status.podIP}}"), |address| !address.is_empty())?;
    eventually(|| server.run(&format!("curl -sSf -m 3 http://{address}:8080/hostname"))).map(drop)
}

pub fn join_again() -> anyhow::Result<()> {
    explained(machines(["server-1", "server-2", "agent-1"])?, |hosts| {
        let [first, second, agent] = [&hosts[0], &hosts[1], &hosts[2]];
        install(first, "server", None)?;
        step("a server that ran alone joins by the command", || {
            install(second, "server", None)?;
            let refusal = install(second, "server", Some(first)).err().context("it has joined by itself")?;
            ensure!(refusal.to_string().contains("coracle machine rejoin"), "{refusal}");
            shell(second, &format!("coracle machine rejoin --yes {}", join_flags(first)?))?;
            wait_members(first, 2)?;
            runs_pods(first, second)?;
            let listed = second.coracle("machine data")?;
            ensure!(!listed.contains("your own"), "Coracle's files count as the user's: {listed}");
            Ok(())
        })?;
        step("a server that the quorum needs keeps its data", || {
            let for_agents = first.coracle("token create")?;
            refused(second, &format!("machine rejoin --yes --token {for_agents}"), &["for agents"])?;
            refused(second, "machine rejoin --yes", &["no quorum without this one", "nothing was changed"])?;
            wait_members(first, 2)
        })?;
        step("after a reset, a server returns with its manifests", || after_reset(first, second))?;
        step("a server removes itself", || {
            at_terminal(second, "coracle machine remove server-2", "y", 0, &["now leaves"])?;
            wait_members(first, 1)?;
            refused(first, "machine remove --yes server-1", &["the only server"])?;
            second.run("coracle-uninstall --purge").map(drop)
        })?;
        step("the machines of a used cluster join only by the command", || from_other_cluster(first, second, agent))?;
        step("one member of three joins again", || {
            first.coracle("machine remove --yes agent-1")?;
            agent.run("coracle-uninstall")?;
            install(agent, "server", Some(first))?;
            wait_members(first, 3)?;
            shell(agent, "coracle machine rejoin --yes")?;
            wait_members(first, 3)
        })
    })
}

fn after_reset(first: &Host, second: &Host) -> anyhow::Result<()> {
    second.write(MANIFEST, "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n")?;
    second.run("systemctl stop coracle")?;
    first.run("systemctl stop coracle")?;
    at_terminal(first, "coracle server --cluster-reset", "", 1, &["server-2 leaves", "nothing was changed"])?;
    at_terminal(first, "coracle server --cluster-reset", "y", 0, &["machine rejoin"])?;
    first.run("systemctl start coracle")?;

    refused(second, "machine rejoin", &["give --yes"])?;
    at_terminal(second, "coracle machine rejoin", "y", 0, &["coracle recover replaced-", "has joined"])?;
    ensure!(second.dir.join(MANIFEST).exists(), "the manifest is gone");
    wait_members(first, 2)
}

fn from_other_cluster(first: &Host, second: &Host, agent: &Host) -> anyhow::Result<()> {
    shell(second, &format!("cp {}/etc/config.yaml /etc/coracle", first.dir.display()))?;
    install(second, "server --cluster-init --token own", None)?;
    install(agent, "agent", Some(second))?;
    runs_pods(second, agent)?;
    for (host, word) in [(second, "cluster-init"), (agent, "K10")] {
        shell(host, &format!("cat /etc/systemd/system/coracle*.service >/run/service; ! grep {word} /run/service"))?;
    }

    let line = format!("coracle machine rejoin {}", join_flags(first)?);
    at_terminal(agent, &line, "y", 0, &["as a new node", "has joined"])?;
    agent.run("systemctl restart coracle-agent")?;
    runs_pods(first, agent)?;
    shell(agent, &line)?;

    second.run("systemctl stop coracle")?;
    refused(second, &format!("server {}", join_flags(first)?), &["another cluster", "machine rejoin"])?;
    at_terminal(second, &line, "y", 0, &["does not continue", "has joined"])?;
    second.run("systemctl restart coracle")?;
    wait_members(first, 2)
}

pub fn leave() -> anyhow::Result<()> {
    explained(machines(["server-1", "agent-1", "server-2"])?, |hosts| {
        install(&hosts[0], "server", None)?;
        install(&hosts[1], "agent --max-pods=77", Some(&hosts[0]))?;
        wait_nodes(&hosts[0].kubectl()?, hosts, 2)?;
        let [server, old, new] = [&hosts[0], &hosts[1], &hosts[2]];
        let app = Application::start(hosts, "shop", "local-path", &["data"])?;
        app.write("precious")?;

        step("a kubeconfig works on another computer, and from a pipe", || kubeconfigs(server, old))?;
        step("without consent or room, nothing changes", || refusals(server, old))?;
        step("a machine with kept data returns", || {
            at_terminal(server, "coracle machine remove agent-1", "keep", 0, &[CLAIM, "Their pods wait"])?;
            shell(old, &format!("coracle machine rejoin --token {}", server.coracle("token create")?))?;
            app.expect("precious")
        })?;
        step("a machine is replaced", || replaced(server, old, new).and_then(|()| app.expect("precious")))?;
        step("an uninstall moves the volume", || {
            at_terminal(server, "coracle server remove server-2", "", 1, &[CLAIM, "nothing was changed"])?;
            at_terminal(new, "coracle-uninstall", "move\ndelete", 0, &[CLAIM, "earlier data of", "Removed the data"])?;
            wait_members(server, 1)?;
            app.expect("precious")
        })?;
        step("an uninstall keeps the data for the next installation", || {
            at_terminal(server, "coracle-uninstall", "keep", 0, &[CLAIM, "The data stays"])?;
            install(server, "server", None)?;
            app.expect("precious")
        })?;
        step("only a flag or an answer deletes the data", || {
            let refusal = shell(server, "coracle-uninstall").err().context("it has not asked")?.to_string();
            ensure!([CLAIM, "--purge", "--keep-data"].iter().all(|part| refusal.contains(part)), "{refusal}");
            for answer in ["", END_OF_INPUT] {
                at_terminal(server, "coracle-uninstall", answer, 1, &["nothing is removed"])?;
            }
            app.expect("precious")?;

            ensure!(shell(server, "coracle-uninstall --purge")?.contains(CLAIM), "it does not name the volume");
            ensure!(server.run("ls -A /var/lib/coracle")?.is_empty(), "data is left");
            Ok(())
        })
    })
}

fn kubeconfigs(server: &Host, other: &Host) -> anyhow::Result<()> {
    for command in ["status", "token create", "volume ls", "snapshot ls", "certificate check", "kubeconfig"] {
        shell(server, &format!("coracle {command} --kubeconfig <(cat /etc/coracle/coracle.yaml)"))?;
    }
    refused(server, "kubeconfig --address 127.0.0.2", &["tls-san"])?;
    shell(server, "KUBECONFIG=/missing coracle status")?;

    fs::write(other.path("/run/admin.yaml"), server.coracle("kubeconfig")?)?;
    let commands = "coracle status; coracle volume ls; coracle snapshot ls; coracle token list; kubectl get nodes";
    shell(other, &format!("export KUBECONFIG=/missing:/run/admin.yaml; {commands}"))?;

    server.coracle(&format!("settings set vip={VIP}"))?;
    ensure!(server.coracle("kubeconfig")?.contains(&format!("https://{VIP}:6443")), "it does not name the vip");
    Ok(())
}

fn refusals(server: &Host, agent: &Host) -> anyhow::Result<()> {
    refused(server, "machine remove agent-1", &["give --yes"])?;
    refused(server, "machine remove nobody --yes", &["there is no node"])?;
    refused(server, "machine replace agent-1 nobody --yes", &["join first"])?;
    at_terminal(server, "coracle machine remove agent-1", "", 1, &[CLAIM, "no backup"])?;
    at_terminal(agent, "coracle-uninstall", "move\n", 1, &[CLAIM, "on a server", "nothing is removed"])?;
    at_terminal(agent, "coracle-uninstall --keep", "", 2, &["--keep-data"])?;

    let k = server.kubectl()?;
    k.run("cordon server-1")?;
    at_terminal(server, "coracle machine remove agent-1", "move", 1, &["stays in the cluster", "--keep-data"])?;
    ensure!(k.run("get node agent-1 -o jsonpath={.spec.unschedulable}")?.is_empty(), "the node stays cordoned");
    k.run("uncordon server-1").map(drop)
}

fn replaced(server: &Host, old: &Host, new: &Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.run("label node agent-1 disk=ssd")?;
    old.run("cp /var/lib/coracle/agent/cluster/server-ca.crt /run/registry.crt")?;
    old.write("etc/registries.yaml", "configs: {registry.invalid: {tls: {ca_file: /run/registry.crt}}}")?;
    let archive = work_dir().join("exported.tar").display().to_string();
    shell(old, &format!("coracle machine export >{archive}"))?;
    shell(new, &format!("tar -xC / <{archive}; ls /run/registry.crt /etc/coracle/registries.yaml"))?;

    new.write(MANIFEST, "apiVersion: v1\nkind: Namespace\nmetadata: {name: early}\n")?;
    install(new, "server", Some(server))?;
    k.until_ok("get namespace early")?;
    k.run("wait --for=condition=Ready node/server-2")?;

    at_terminal(server, "coracle machine replace agent-1 server-2", "m", 0, &[CLAIM, "agent-1 is removed"])?;
    let inherited = k.run("get nodes -l disk=ssd -o jsonpath={..metadata.name},{..allocatable.pods}")?;
    ensure!(inherited == "server-2,77", "the new node has {inherited}");
    Ok(())
}

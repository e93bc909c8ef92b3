//! `coracle cluster` with unusual configuration files, firewalls, lost connections, and nodes that do not work.

use std::fs;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use testkit::Wait;

use super::{GLANCE, archives, cluster, file_with, finish, has_text, is_empty, pending, refused, start, write};
use crate::host::{shell, work_dir};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{self, step};
use crate::hosts::{Host, sshd};
use crate::kubectl::eventually;

const DATA: &str = "/var/lib/coracle/own";
/// Valid ways to write one setting.
const FORMS: [&str; 7] = [
    "data-dir: DATA",
    "\u{feff}data-dir: DATA",
    "\"data-dir\": DATA",
    "  data-dir: DATA",
    "data-dir:\n  DATA",
    "data-dir: DATA ",
    "{\"data-dir\": \"DATA\"}",
];
/// What people have in their configuration for interactive logins.
const SSH_CONFIG: &str = "RemoteCommand tmux attach\nRequestTTY force\nControlMaster auto\nControlPath /missing/%C\n\
    ControlPersist 1h\nLocalForward 192.0.2.1:1 127.0.0.1:1\nExitOnForwardFailure yes\nSessionType none\nStdinNull yes\n\
    ForkAfterAuthentication yes\nPermitLocalCommand yes\nLocalCommand echo hello\nLogLevel QUIET\n";
/// The rules of `ufw limit ssh`.
const RATE_LIMIT: [&str; 2] = [
    "INPUT -p tcp --dport 22 -m conntrack --ctstate NEW -m recent --set",
    "INPUT -p tcp --dport 22 -m conntrack --ctstate NEW -m recent --update --seconds 30 --hitcount 6 -j REJECT",
];
const LOCK: &str = "/run/coracle-cluster.lock";
const SECRET: &str = "  etcd-s3-access-key: KEY\n  etcd-s3-secret-key: SECRET\n";

pub fn overcome() -> anyhow::Result<()> {
    explained(together::hosts(1, 1)?, |hosts| {
        let _servers = sshd::start(hosts)?;
        let (old, new) = step("archives are packed", archives)?;
        let config = work_dir().join("ssh_config");
        fs::write(&config, fs::read_to_string(&config)? + SSH_CONFIG)?;
        for host in hosts.iter() {
            host.write("etc/config.yaml", &FORMS[6].replace("DATA", DATA))?;
            host.run("mkdir /run/.ssh")?;
            fs::write(host.proc_dir().join("root/run/.ssh/rc"), "printf 'Welcome'; echo 'error: no terminal' >&2\n")?;
        }
        write(&file_with(&old, hosts, SECRET))?;
        step("one connection installs a machine", || one_connection(hosts))?;
        step("the earlier version's settings are read in every form", || forms(&hosts[0]))?;
        write(&file_with(&new, hosts, SECRET))?;
        step("an upgrade gives the bucket's keys only to the server", || secrets(hosts))?;
        step("this version's settings are read in every form", || forms(&hosts[0]))?;
        step("an agent that missed a forced rotation gets a token", || locked_out(hosts))?;
        step("a node that does not answer is named", || unreachable(hosts))?;
        let changed = |pods: u32| write(&file_with(&new, hosts, &format!("  max-pods: {pods}\n")));
        step("a lost connection is opened again", || changed(71).and_then(|()| reconnected(hosts)))?;
        step("a run that loses its lock stops", || changed(72).and_then(|()| lost_lock(hosts)))?;
        step("the lock of a run that is cut off ends", || changed(73).and_then(|()| stale_lock(hosts)))?;
        step("an uninstall removes the right directory, or nothing", || uninstalled(hosts))
    })
}

fn logins(host: &Host) -> anyhow::Result<usize> {
    Ok(fs::read_to_string(work_dir().join(format!("sshd-{}.log", host.name)))?.matches("Accepted publickey").count())
}

fn one_connection(hosts: &[Host]) -> anyhow::Result<()> {
    let rules =
        |verb: &str| RATE_LIMIT.iter().try_for_each(|rule| hosts[0].run(&format!("iptables {verb} {rule}")).map(drop));
    rules("-A")?;
    let before = [logins(&hosts[0])?, logins(&hosts[1])?];
    cluster("apply")?;
    ensure!([logins(&hosts[0])?, logins(&hosts[1])?] == before.map(|count| count + 1), "it logged in more than once");
    no_socket_is_left()?;
    rules("-D")
}

fn no_socket_is_left() -> anyhow::Result<()> {
    let left = shell(&format!("find {} -mindepth 1", super::SOCKETS))?;
    ensure!(left.is_empty(), "left: {left}");
    Ok(())
}

/// A stopped server is only started if its data is found.
fn forms(server: &Host) -> anyhow::Result<()> {
    server.run("/usr/local/sbin/systemctl stop coracle")?;
    for form in FORMS {
        server.write("etc/config.yaml", &format!("{}\n", form.replace("DATA", DATA)))?;
        let plan = cluster("plan").with_context(|| form)?;
        ensure!(plan.lines().next().is_some_and(|line| line.ends_with("  start")), "{form}");
    }
    cluster("apply").map(drop)
}

fn secrets(hosts: &[Host]) -> anyhow::Result<()> {
    cluster("apply")?;
    let has_secret = |host: &Host| host.run("grep -r SECRET /etc/coracle/config.yaml.d").is_ok();
    ensure!(has_secret(&hosts[0]) && !has_secret(&hosts[1]), "only the server needs the key");
    Ok(())
}

fn locked_out(hosts: &[Host]) -> anyhow::Result<()> {
    let server = &hosts[0];
    let agent = &hosts[1];
    agent.run("/usr/local/sbin/systemctl stop coracle-agent")?;
    server.run("/usr/local/bin/coracle certificate rotate-ca --force")?;
    // It fails, or never reports that it is ready.
    let _ = agent.run("timeout 10 /usr/local/sbin/systemctl restart coracle-agent");
    ensure!(cluster("plan")?.matches("up to date").count() == 1, "the agent is not up to date");
    ensure!(cluster("apply")?.contains("restarting with a new token"));
    server.kubectl()?.run(&format!("get --raw /api/v1/nodes/{}/proxy/pods", agent.name))?;
    ensure!(!has_text(agent, "K10", "/etc/coracle")?, "the agent keeps its token");
    // It needs none for its next start.
    agent.run("timeout 60 /usr/local/sbin/systemctl restart coracle-agent")?;
    ensure!(cluster("apply")?.contains("The cluster is ready"));
    Ok(())
}

/// A closed port is no obstacle as long as the agent has its tunnel.
fn unreachable(hosts: &[Host]) -> anyhow::Result<()> {
    let agent = &hosts[1];
    let reject = |verb: &str, packets: &str| {
        agent.run(&format!("iptables {verb} INPUT -p tcp {packets} -j REJECT --reject-with tcp-reset"))
    };
    reject("-I", "--dport 10250")?;
    cluster("apply")?;

    reject("-I", "--sport 6443")?;
    refused("apply --timeout 25s", &[&format!("the node {} does not answer", agent.name)])?;

    reject("-D", "--sport 6443")?;
    reject("-D", "--dport 10250")?;
    cluster("apply").map(drop)
}

/// Starts a run, and waits until it changes this host.
fn start_at(host: &Host) -> anyhow::Result<Child> {
    let run = start("apply")?;
    Wait::every(GLANCE).until_blocking(|| pending(std::slice::from_ref(host)).next().context("nothing changes"))?;
    Ok(run)
}

fn reconnected(hosts: &[Host]) -> anyhow::Result<()> {
    let before = logins(&hosts[1])?;
    let run = start_at(&hosts[1])?;
    let is_session =
        |pid: &u32| fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.contains("@notty"));
    let session = hosts[1].processes().into_iter().find(is_session).context("the agent has no session")?;
    shell(&format!("kill -KILL {session}"))?;
    finish(run)?;
    ensure!(logins(&hosts[1])? == before + 2, "it did not log in exactly twice");
    Ok(())
}

fn lost_lock(hosts: &[Host]) -> anyhow::Result<()> {
    let run = start_at(&hosts[0])?;
    // Holds the run at the agent. Any earlier, it would wait before it has read the machines.
    let mut blocker = hosts[1].command(Path::new("flock"));
    let blocker = blocker.args(["/run/coracle-cluster-step.lock", "cat"]).stdin(std::process::Stdio::piped());
    let mut blocker = blocker.spawn()?;
    refused("apply", &["another run works", LOCK])?;
    hosts[0].run(&format!("rm {LOCK}"))?;
    let said = finish(run).err().context("the run went on")?.to_string();
    blocker.wait()?;
    ensure!(said.contains("has lost its lock"), "{said}");
    Ok(())
}

fn stale_lock(hosts: &[Host]) -> anyhow::Result<()> {
    const RULE: &str = "INPUT -p tcp --dport 22 -j DROP";
    let is_free = || hosts[0].run(&format!("flock -n {LOCK} true"));
    let mut run = start("apply")?;
    Wait::every(GLANCE).until_blocking(|| is_free().err().context("the lock is not taken"))?;
    hosts[0].run(&format!("iptables -I {RULE}"))?;
    shell(&format!("kill {}", run.id()))?;
    run.wait()?;
    eventually(no_socket_is_left)?;
    ensure!(is_free().is_err(), "the server has noticed the end of the run");
    Wait::polling().within(Duration::from_secs(70)).until_blocking(is_free)?;
    hosts[0].run(&format!("iptables -D {RULE}"))?;
    cluster("apply").map(drop)
}

fn uninstalled(hosts: &[Host]) -> anyhow::Result<()> {
    const UNINSTALL: &str = "env PATH=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin /usr/local/bin/coracle-uninstall";
    let agent = &hosts[1];
    agent.write("etc/config.yaml", "data-dir: [")?;
    let said = agent.run(UNINSTALL).err().context("it claims success")?.to_string();
    ensure!(said.contains("cannot tell") && agent.dir.join("data/own/agent").exists(), "{said}");
    agent.write("etc/config.yaml", &FORMS[4].replace("DATA", DATA))?;
    agent.run(UNINSTALL)?;
    cluster("reset --yes")?;
    for host in hosts {
        // The test's images are in the default directory.
        ensure!(host.run("ls /var/lib/coracle")? == "agent\n", "the wrong directory of {} is removed", host.name);
        is_empty(host)?;
    }
    Ok(())
}

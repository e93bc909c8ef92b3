//! The settings of a cluster: changes by command and by file, and other leaders.

pub mod repairs;
pub mod walk;

use anyhow::ensure;
use k8s_openapi::jiff::Timestamp;

use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::volumes::application::Application;
use super::volumes::refused;
use super::{GATEWAY, Host, s3};
use crate::kubectl::eventually;

const CONTAINERS: &str = "get pods -A -o jsonpath={..containerID}";
const PULL_POLICY: &str = "run probe --image=coracle.invalid/none:1 --dry-run=server -o jsonpath={..imagePullPolicy}";
const LEADER: &str = "-n kube-system get lease kube-controller-manager -o jsonpath={.spec.holderIdentity}";

/// Waits until no server differs or has to restart.
fn until_settled(server: &Host) -> anyhow::Result<()> {
    eventually(|| {
        let listed = server.coracle("settings list")?;
        ensure!(!listed.contains("Settings:"), "{listed}");
        Ok(())
    })
}

pub(super) fn restart(server: &mut Host) -> anyhow::Result<()> {
    server.terminate()?;
    server.relaunch()?;
    server.kubectl()?.until_ok("get --raw /readyz").map(drop)
}

/// Returns the IDs of the containers.
fn deploy(hosts: &[Host]) -> anyhow::Result<String> {
    let application = Application::new(hosts, "shop", "local-path", &["data"])?;
    application.apply()?;
    application.expect("blank")?;
    hosts[0].kubectl()?.until(CONTAINERS, |ids| !ids.is_empty())
}

fn until_all_pull(servers: &[Host], policy: &str) -> anyhow::Result<()> {
    for server in servers {
        server.kubectl()?.until(PULL_POLICY, |found| found == policy)?;
    }
    Ok(())
}

/// A value and a file reach three servers without nodes, and outlive the server that got them.
pub fn reach_all_servers() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |servers| {
        super::joining::grow(servers)?;
        until_all_pull(servers, "IfNotPresent")?;

        servers[0].write("etc/users", "{apiVersion: apiserver.config.k8s.io/v1, kind: AuthenticationConfiguration}")?;
        servers[0].coracle(
            "settings set enable-admission-plugins=AlwaysPullImages authentication-config=/etc/coracle/users",
        )?;
        until_all_pull(servers, "Always")?;

        servers[0].switch_off()?;
        restart(&mut servers[1])?;
        for server in &servers[1..] {
            let file = server.coracle("settings --get authentication-config")?;
            server.run(&format!("grep -q AuthenticationConfiguration {file}"))?;
        }
        until_all_pull(&servers[1..], "Always")
    })
}

pub fn change_everywhere() -> anyhow::Result<()> {
    let all = hosts(3, 1)?;
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    let (_, recipient) = s3::recovery_key("settings.key")?;
    explained(all, |hosts| {
        hosts[0].write("etc/config.yaml", "volume-backups: true\n")?;
        start(hosts, 3, "")?;
        let containers = deploy(hosts)?;
        hosts[0].coracle("volume backup -A")?;

        step("backups without a bucket go on after a restart of their server", || {
            hosts[0].terminate()?;
            hosts[1].kubectl()?.until(LEADER, |holder| !holder.is_empty() && !holder.starts_with("server-1"))?;
            hosts[0].relaunch()?;
            hosts[1].kubectl()?.until(LEADER, |holder| holder.starts_with("server-1"))?;
            hosts[1].coracle("volume backup -A").map(drop)
        })?;
        step("a recovery on another server names the server with the backups", || {
            hosts[1].coracle("snapshot save")?;
            // The snapshot counts from the next second on.
            let line = || format!("recover -n shop --to={:.0} --dry-run", Timestamp::now());
            eventually(|| refused(&hosts[1], &line(), &["they are on the server server-1"]))
        })?;
        step("a bucket and an address need no restart", || change_live(hosts, &(bucket.settings("one") + &recipient)))?;
        step("servers restart in turn, for a command and for a file", || change_with_restarts(&mut hosts[..3]))?;
        step("the copies of a file go with its setting", || remove_copies(&mut hosts[..3]))?;

        ensure!(hosts[0].kubectl()?.run(CONTAINERS)? == containers, "a container has restarted");
        eventually(|| hosts[2].coracle("status")).map(drop)
    })
}

fn change_live(hosts: &[Host], bucket: &str) -> anyhow::Result<()> {
    let server = &hosts[1];
    server.write("etc/bucket", bucket)?;
    refused(server, "settings set vip=172.31.0.9", &["nothing is changed", "--vip"])?;
    refused(server, &format!("settings set vip={}", hosts[3].address), &["the node agent-1"])?;
    refused(server, "settings set vip=172.30.8.255", &["no machine"])?;
    refused(server, "settings set -f /etc/coracle/bucket etcd-s3-bucket=missing", &["nothing is changed"])?;

    server.coracle("settings set -f /etc/coracle/bucket vip=172.30.8.201")?;
    server.kubectl_at("172.30.8.201")?.until_ok("get --raw /readyz")?;
    server.coracle("kubeconfig --output /etc/coracle/by-vip")?;
    server.coracle("settings set vip=172.30.8.202 --kubeconfig /etc/coracle/by-vip")?;
    server.kubectl_at("172.30.8.202")?.until_ok("get --raw /readyz")?;
    server.coracle("secrets-encrypt rotate-keys")?;
    server.coracle("volume backup -A")?;
    ensure!(hosts[2].coracle("volume backups")?.contains("data-db-0"), "the bucket lacks the backup");

    for host in hosts {
        let log = std::fs::read_to_string(host.log_path())?;
        ensure!(!log.contains("restarting for new") && !log.contains("a-secret-key"), "see the log of {}", host.name);
        ensure!(!host.run("ip address")?.contains("172.30.8.201"), "{} keeps the old address", host.name);
    }
    Ok(())
}

fn change_with_restarts(servers: &mut [Host]) -> anyhow::Result<()> {
    servers[0].coracle("settings set enable-admission-plugins=AlwaysPullImages")?;
    for server in &*servers {
        ensure!(server.kubectl()?.run(PULL_POLICY)? == "Always", "the command has not waited for {}", server.name);
    }

    servers[2].write("etc/config.yaml", "enable-admission-plugins: DenyServiceExternalIPs\n")?;
    restart(&mut servers[2])?;
    until_all_pull(servers, "IfNotPresent")?;
    until_settled(&servers[2])?;

    // A server that was down catches up before it is ready.
    servers[1].terminate()?;
    servers[2].write("etc/config.yaml", "")?;
    restart(&mut servers[2])?;
    servers[1].relaunch()?;
    servers[1].kubectl()?.until_ok("get --raw /readyz")?;
    ensure!(servers[1].kubectl()?.run(PULL_POLICY)? == "Always", "the command's value has not returned");
    until_all_pull(servers, "Always")
}

fn remove_copies(servers: &mut [Host]) -> anyhow::Result<()> {
    servers[0]
        .write("etc/scheduler", "{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration}")?;
    servers[0].write("etc/admission", "{apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration}")?;
    servers[0].coracle("settings set scheduler-config=/etc/coracle/scheduler")?;
    servers[2].write("etc/config.yaml", "admission-control-config-file: /etc/coracle/admission\n")?;
    servers[2].write("etc/admission", &servers[0].run("cat /etc/coracle/admission")?)?;
    restart(&mut servers[2])?;
    until_copies(&servers[0], 2)?;
    until_copies(&servers[1], 2)?;

    // One needs no restart, and the other goes while a server is down.
    servers[0].coracle("settings unset scheduler-config")?;
    until_copies(&servers[1], 1)?;
    servers[1].terminate()?;
    servers[2].write("etc/config.yaml", "")?;
    restart(&mut servers[2])?;
    servers[1].relaunch()?;
    servers.iter().try_for_each(|server| until_copies(server, 0))
}

/// Also waits for the end of the restart that has changed them.
fn until_copies(server: &Host, count: usize) -> anyhow::Result<()> {
    eventually(|| {
        let copies = server.run("ls /var/lib/coracle/settings-files")?;
        ensure!(copies.lines().count() == count, "{} has the copies {copies:?}", server.name);
        Ok(())
    })?;
    server.kubectl()?.until_ok("get --raw /readyz").map(drop)
}

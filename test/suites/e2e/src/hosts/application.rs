//! The cluster of the fault test and the outage benchmark: three servers and two agents, with the Deployment `web`
//! behind a Service, a load balancer and an Ingress, and the StatefulSet `db`.

use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use serde_json::Value;

use super::{Host, together, traffic};
use crate::kubectl::eventually;

/// The first hosts are the servers.
pub const SERVERS: usize = 3;
pub const NAMES: [&str; 5] = ["server-1", "server-2", "server-3", "agent-1", "agent-2"];
pub const VIP: &str = "172.30.8.100";
/// The addresses of the Service `web`.
pub const LOAD_BALANCER_IP: &str = "172.30.8.101";
pub const CLUSTER_IP: &str = "10.43.0.80";

/// Starts the idle hosts.
pub fn hosts() -> anyhow::Result<Vec<Host>> {
    NAMES.iter().zip(1..).map(|(name, number)| Host::start(name, number)).collect()
}

/// Starts the cluster and the application, and waits until that answers. Each of `server_flags` begins with a space.
pub fn start(hosts: &mut [Host], server_flags: &str) -> anyhow::Result<()> {
    let flags = format!(" --vip={VIP} --load-balancer-addresses={LOAD_BALANCER_IP}/32{server_flags}");
    together::start(hosts, SERVERS, &flags)?;
    let k = hosts[0].kubectl()?;
    k.until("get nodes -o jsonpath={.items[*].spec.taints}", |taints| taints.trim().is_empty())?;
    k.apply(include_str!("application.yaml"))?;
    k.run("rollout status deployment/web statefulset/db")?;
    eventually(|| traffic::ask(LOAD_BALANCER_IP, 80).and_then(|_| traffic::ask(VIP, 80))).map(drop)
}

/// Returns the position of the store's leader, as this server knows it.
pub fn leader(server: &Host) -> anyhow::Result<usize> {
    let servers = server.kubectl()?.run("--request-timeout=5s get --raw /v1-coracle/servers")?;
    let servers: Value = serde_json::from_str(&servers)?;
    let leader = servers["members"].as_array().into_iter().flatten().find(|member| member["leader"] == true);
    leader.and_then(|leader| NAMES.iter().position(|name| leader["name"] == *name)).context("no server leads")
}

/// The main process of a pod, as the kernel knows it.
#[derive(Debug, PartialEq)]
pub struct PodProcess {
    pub pod: String,
    /// Its directory in `/proc`.
    pub proc_dir: PathBuf,
}

/// Returns the application's processes on a host.
pub fn pod_processes(host: &Host) -> Vec<PodProcess> {
    let describe = |pid| {
        let proc_dir = PathBuf::from(format!("/proc/{pid}"));
        fs::read_to_string(proc_dir.join("comm")).ok().filter(|name| name == "web\n")?;
        let variables = fs::read_to_string(proc_dir.join("environ")).ok()?;
        let pod = variables.split('\0').find_map(|variable| variable.strip_prefix("HOSTNAME="))?.to_owned();
        Some(PodProcess { pod, proc_dir })
    };
    host.processes().into_iter().filter_map(describe).collect()
}

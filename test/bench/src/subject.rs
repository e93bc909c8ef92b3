//! A server under load. Its clients are the same for every server: they use a ServiceAccount token, as pods do, and the
//! same protocol.

use std::path::Path;

use anyhow::{Context as _, ensure};
use hyper::Method;
use serde_json::{Value, json};

use e2e::http::Target;

use crate::drive::{Driven, Make, Until, drive};
use crate::node::{cpu_ticks, rss_mb};
use crate::server::Server;

/// Linux reports CPU time in hundredths of a second.
const TICK_MICROS: f64 = 10_000.0;
const TOKEN_SECONDS: u32 = 24 * 60 * 60;
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

#[derive(clap::Args)]
pub struct PeerOptions {
    /// Another API server to measure under the same load: https://HOST:PORT, or several of one cluster
    #[arg(long, value_name = "URL", value_delimiter = ',', requires = "token")]
    peer: Vec<String>,
    /// Bearer token for the peer, with all permissions
    #[arg(long, value_name = "TOKEN", env = "CORACLE_BENCH_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Process IDs or program names of the peer, if it runs on this machine: measures their CPU time and memory
    #[arg(long, value_name = "PROCESS", value_delimiter = ',', requires = "peer")]
    peer_processes: Vec<String>,
}

impl PeerOptions {
    /// The peer, if there is one.
    pub async fn subject(&self, http2: bool) -> anyhow::Result<Option<Subject>> {
        let Some(token) = self.token.as_ref().filter(|_| !self.peer.is_empty()) else { return Ok(None) };
        let admins = self.peer.iter().map(|url| Target::with_token("peer", url, token));
        Subject::new(admins.collect::<anyhow::Result<_>>()?, Processes::find(&self.peer_processes)?, http2)
            .await
            .map(Some)
    }
}

pub struct Subject {
    /// With the token of the benchmark's own ServiceAccount.
    pub target: Target,
    /// The same for each server of the cluster.
    targets: Vec<Target>,
    pub processes: Processes,
    admin: Target,
    account: String,
}

impl Subject {
    /// Servers of this build.
    pub async fn of(servers: &[Server], http2: bool) -> anyhow::Result<Self> {
        let admins = servers.iter().map(Server::target).collect::<anyhow::Result<_>>()?;
        Self::new(admins, servers.iter().map(Server::pid).collect(), http2).await
    }

    /// Creates a ServiceAccount with all permissions and uses its token from then on.
    async fn new(admins: Vec<Target>, processes: Processes, http2: bool) -> anyhow::Result<Self> {
        let admin = admins.first().context("there is no server")?.clone();
        let account = format!("bench-{}", std::process::id());
        let mut connection = admin.connect().await?;
        let body = json!({"metadata": {"name": account}});
        connection.call(Method::POST, ACCOUNTS, body.to_string()).await?;
        let body = json!({
            "metadata": {"name": account},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": account}],
        });
        connection.call(Method::POST, BINDINGS, body.to_string()).await?;
        let body = json!({"spec": {"expirationSeconds": TOKEN_SECONDS}});
        let review = connection.call(Method::POST, &format!("{ACCOUNTS}/{account}/token"), body.to_string()).await?;
        let review: Value = serde_json::from_slice(&review)?;
        let token = review["status"]["token"].as_str().context("the server issued no token")?;
        let by_token = |admin: &Target| admin.by_token(token).map(|it| if http2 { it.over_http2() } else { it });
        let targets = admins.iter().map(by_token).collect::<anyhow::Result<_>>()?;
        Ok(Self { target: by_token(&admin)?, targets, processes, admin, account })
    }

    /// Loads the server and measures the CPU time that it spends meanwhile.
    pub async fn drive(&self, method: Method, until: Until, make: impl Make) -> anyhow::Result<Driven> {
        self.processes.drive(&self.targets, method, until, make).await
    }

    /// Removes the account.
    pub async fn leave(self) -> anyhow::Result<()> {
        let mut connection = self.admin.connect().await?;
        connection.call(Method::DELETE, &format!("{BINDINGS}/{}", self.account), "").await?;
        connection.call(Method::DELETE, &format!("{ACCOUNTS}/{}", self.account), "").await?;
        Ok(())
    }
}

/// All processes of a server, such as kube-apiserver and etcd. Empty if they do not run on this machine.
#[derive(Clone, Default)]
pub struct Processes(Vec<u32>);

impl Processes {
    /// Finds each process by its ID, or all processes by the name of their program.
    pub fn find(wanted: &[String]) -> anyhow::Result<Self> {
        let mut found = Vec::new();
        for one in wanted {
            let before = found.len();
            match one.parse() {
                Ok(pid) if Path::new("/proc").join(one).exists() => found.push(pid),
                Ok(_) => {}
                Err(_) => found.extend(named(one)?),
            }
            ensure!(found.len() > before, "no process {one} runs on this machine");
        }
        found.sort_unstable();
        found.dedup();
        Ok(Self(found))
    }

    /// Loads these servers, which the processes belong to, and measures the CPU time that they spend meanwhile.
    pub async fn drive(
        &self,
        targets: &[Target],
        method: Method,
        until: Until,
        make: impl Make,
    ) -> anyhow::Result<Driven> {
        let before = self.cpu_micros();
        let driven = drive(targets, method, until, make).await?;
        Ok(Driven { cpu: self.cpu_since(before, driven.latencies.len()), ..driven })
    }

    /// Returns the CPU time that all of them have used.
    pub fn cpu_micros(&self) -> Option<f64> {
        self.sum(|pid| Ok(cpu_ticks(pid)? * TICK_MICROS))
    }

    /// Returns the CPU time for each of `count` requests or events since `before`.
    pub fn cpu_since(&self, before: Option<f64>, count: usize) -> Option<f64> {
        Some((self.cpu_micros()? - before?) / count as f64)
    }

    /// Returns the resident memory of all of them.
    pub fn memory_mb(&self) -> Option<f64> {
        self.sum(rss_mb)
    }

    /// `None` without processes, or if one has ended.
    fn sum(&self, read: impl Fn(u32) -> anyhow::Result<f64>) -> Option<f64> {
        if self.0.is_empty() { None } else { self.0.iter().map(|pid| read(*pid).ok()).sum() }
    }
}

impl FromIterator<u32> for Processes {
    fn from_iter<I: IntoIterator<Item = u32>>(pids: I) -> Self {
        Self(pids.into_iter().collect())
    }
}

impl From<u32> for Processes {
    fn from(pid: u32) -> Self {
        Self(vec![pid])
    }
}

/// Returns the processes whose program has this name.
fn named(name: &str) -> anyhow::Result<Vec<u32>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_str().and_then(|text| text.parse().ok()) else { continue };
        // A process that ends meanwhile has no program any more.
        let program = std::fs::read_link(entry.path().join("exe")).unwrap_or_default();
        if program.file_name().is_some_and(|file| file == name) {
            found.push(pid);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_found_by_id_and_by_name() {
        let own = std::process::id();
        let program = std::env::current_exe().unwrap();
        let name = program.file_name().unwrap().to_str().unwrap().to_owned();
        assert_eq!(Processes::find(&[own.to_string(), own.to_string()]).unwrap().0, [own]);
        assert!(Processes::find(&[name]).unwrap().0.contains(&own));
        for missing in ["no-such-program", "4294967295"] {
            assert!(Processes::find(&[missing.to_owned()]).is_err(), "{missing}");
        }
        assert!(Processes::from(own).memory_mb().unwrap() > 0.0);
        assert!(Processes::default().cpu_micros().is_none());
    }
}

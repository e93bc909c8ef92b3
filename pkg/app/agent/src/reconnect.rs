//! The addresses that `coracle reconnect` gives to a running server or agent. They pass through a file, which needs no
//! quorum and no credentials of the cluster. They are only hints: a server there must still show its certificate.

use std::path::Path;
use std::time::Duration;

use client::ServerList;
use component_base::task::supervise;
use component_base::watcher::PathWatcher;
use component_base::{Shutdown, durable, files};

const FILE: &str = "server-addresses";
/// An agent names the command after it has had no server for this long.
const ADVICE_AFTER: Duration = Duration::from_secs(15);

/// Replaces the hosts. They have no ports, and IPv6 addresses are in brackets.
pub fn save(data_dir: &Path, hosts: &[String]) -> Result<(), durable::WriteError> {
    durable::write_private(&data_dir.join(FILE), (hosts.join("\n") + "\n").as_bytes())
}

/// Passes the hosts to `apply`, now and after each change.
pub fn follow(data_dir: &Path, shutdown: &Shutdown, apply: impl Fn(Vec<String>) + Clone + Send + Sync + 'static) {
    let file = data_dir.join(FILE);
    supervise("addresses of servers", shutdown, move || {
        let file = file.clone();
        let apply = apply.clone();
        async move { follow_file(&file, &apply).await }
    });
}

async fn follow_file(file: &Path, apply: &(dyn Fn(Vec<String>) + Sync)) -> std::io::Result<()> {
    // Most machines have no such file.
    let read = || {
        let text = files::or_problem(file, std::fs::read_to_string(file));
        text.unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    };
    let watcher = PathWatcher::new([file]);
    apply(read());

    let watcher = watcher?;
    loop {
        watcher.changed().await?;
        apply(read());
    }
}

/// Lets an agent try the hosts, at the ports of the servers that it knows.
pub(crate) fn start_for_agent(data_dir: &Path, servers: ServerList, shutdown: &Shutdown) {
    shutdown.spawn_until_triggered(advise(servers.clone()));
    follow(data_dir, shutdown, move |hosts| {
        if !hosts.is_empty() {
            servers.learn(with_hosts(&servers.all(), &hosts));
        }
    });
}

fn with_hosts(known: &[String], hosts: &[String]) -> Vec<String> {
    let mut all = known.to_vec();
    for (_, port) in known.iter().filter_map(|address| address.rsplit_once(':')) {
        all.extend(hosts.iter().map(|host| format!("{host}:{port}")));
    }
    all
}

async fn advise(servers: ServerList) {
    let mut failures = servers.rejections();
    while failures.changed().await.is_ok() {
        tokio::time::sleep(ADVICE_AFTER).await;
        if servers.current().is_none() && client::should_log("servers may have moved") {
            tracing::warn!(
                tried = servers.all().join(", "),
                "no server answers; if they have new addresses, run `coracle reconnect ADDRESS` with one of them on this machine"
            );
        }
    }
}

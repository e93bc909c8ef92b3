//! Development clusters on one machine: nodes in containers or in namespaces, with their ports on localhost.
//!
//! Each cluster has a private directory, which its nodes see too. It holds the record, the logs, the registry's files and
//! the sockets by which the processes talk. So the drivers differ only in how they start and stop a node.
//!
//! It must not print. Start reading at [`lifecycle`], then [`node`] and [`forwarder`].

pub mod caller;
mod contexts;
mod control;
mod driver;
pub mod forwarder;
mod host_ports;
mod host_settings;
mod image_ledger;
pub mod images;
mod kubeconfig;
pub mod lifecycle;
mod node;
mod objects;
pub mod other_account;
mod program;
mod readiness;
pub mod record;
mod registry;

use config::dev::DevProcess;
use futures::future::LocalBoxFuture;

pub use self::driver::shell;

/// Receives the name of each step that begins.
pub type Progress<'a> = &'a dyn Fn(&str);

/// The names of the caller's clusters, for completion.
pub fn cluster_names() -> Vec<String> {
    [record::DevCluster::names(), other_account::cluster_names()].concat()
}

/// The names of the nodes of all these clusters, for completion.
pub fn node_names() -> Vec<String> {
    let nodes = record::DevCluster::all().into_iter().flatten().flat_map(|cluster| cluster.description.nodes);
    let names: std::collections::BTreeSet<String> = nodes.map(|node| node.name).collect();
    names.into_iter().collect()
}

/// Runs one of the processes that the commands start.
pub fn run_process(process: DevProcess) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match process {
            DevProcess::Init { node } => node::run(&node).await,
            DevProcess::Bind { directory } => forwarder::privileged::bind_for_forwarder(&directory).await,
            DevProcess::Forwarder { directory } => forwarder::run(record::DevCluster::read(directory)?).await,
            DevProcess::Namespaces { directory, action, nodes } => {
                driver::namespaces::act(&record::DevCluster::read(directory)?, action, &nodes).await
            }
        }
    })
}

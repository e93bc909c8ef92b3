//! Development clusters on one machine: nodes in containers or in namespaces, with their ports on localhost.
//!
//! Each cluster has a private directory, which its nodes see too. It holds the record, the logs, the registry's files and
//! the sockets by which the processes talk. So the drivers differ only in how they start and stop a node.
//!
//! It must not print. Start reading at [`lifecycle`], then [`node_init`] and [`forwarder`].

mod caller;
mod control;
mod driver;
pub mod forwarder;
pub mod images;
mod kubeconfig;
pub mod lifecycle;
mod node_init;
mod program;
mod readiness;
pub mod record;
mod registry;

use config::dev::DevProcess;
use futures::future::LocalBoxFuture;

/// Receives the name of each step that begins.
pub type Progress<'a> = &'a dyn Fn(&str);

/// Runs one of the processes that the commands start.
pub fn run_process(process: DevProcess) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match process {
            DevProcess::Init { node } => node_init::run(&node).await,
            DevProcess::Forwarder { directory } => forwarder::run(record::DevCluster::read(directory)?).await,
            DevProcess::Namespaces { directory, action, nodes } => {
                driver::namespaces::act(&record::DevCluster::read(directory)?, action, &nodes).await
            }
        }
    })
}

//! A single server follows its machine to other networks, and works without one.

use std::net::SocketAddr;
use std::sync::Arc;

use agent::node::LocalNode;
use component_base::Shutdown;
use component_base::task::supervise;
use host::moves::{self, OFFLINE};
use storage::Storage;

use crate::context::{self, ServerContext};
use crate::local_node;

pub fn start(context: &Arc<ServerContext>, node: &LocalNode, storage: &Storage, shutdown: &Shutdown) {
    if !local_node::may_move(&context.options) {
        return;
    }
    let context = context.clone();
    let node = node.clone();
    let storage = storage.clone();
    supervise("node address", shutdown, move || follow(context.clone(), node.clone(), storage.clone()));
}

async fn follow(context: Arc<ServerContext>, mut node: LocalNode, storage: Storage) -> anyhow::Result<()> {
    let options = &context.options;
    let families: Vec<_> = options.network.cluster_cidr.families().collect();
    let first = context.first_ips;
    let mut roster = storage.roster();
    loop {
        let current = *context.node_ips.borrow();
        moves::set_offline_address(current).await?;
        node.ips = moves::next_addresses(first, current, &families).await?;
        // One of several servers keeps its address: the others know it, and it most likely comes back.
        if !storage.is_alone() && *current.primary() != OFFLINE {
            roster.changed().await?;
            continue;
        }
        tracing::info!(from = %current, to = %node.ips, "the machine's address has changed; following it");
        moves::set_offline_address(node.ips).await?;
        let mut names = context::server_names(options, &node);
        // Clients that know the first address find it at once when it returns.
        names.api_server.ips.extend(first.iter());
        context.certificates.rename(names)?;
        let advertised = context::advertised(options, &node);
        storage.move_to(SocketAddr::new(advertised, options.member.peer_port).to_string());
        context.advertised.send_replace(advertised);
        context.node_ips.send_replace(node.ips);
    }
}

//! A server follows the addresses of its machine, and looks for other servers that have moved. A single one also follows
//! its machine to other interfaces, and works without a network.

use std::net::SocketAddr;
use std::sync::Arc;

use agent::node::LocalNode;
use component_base::Shutdown;
use component_base::task::supervise;
use config::ServerOptions;
use host::moves::{self, AddressFollower, OFFLINE};
use storage::Storage;

use crate::context::ServerContext;
use crate::{addresses, local_node};

pub fn start(context: &Arc<ServerContext>, node: &LocalNode, storage: &Storage, shutdown: &Shutdown) {
    let options = &context.options;
    let configured = configured_hosts(options);
    let searching = storage.clone();
    agent::reconnect::follow(&options.common.data_dir, shutdown, move |given| {
        searching.search_at([given, configured.clone()].concat());
    });

    if agent::addresses::follows_machine(&options.node, options.api.bind_address) {
        let context = context.clone();
        let node = node.clone();
        let storage = storage.clone();
        supervise("node address", shutdown, move || follow(context.clone(), node.clone(), storage.clone()));
    }
}

/// The hosts of `--server` and `--vip`.
fn configured_hosts(options: &ServerOptions) -> Vec<String> {
    let server = options.member.server.as_deref().and_then(|url| client::balanced::server_address(url).ok());
    let vip = options.virtual_addresses.vip.map(|vip| SocketAddr::new(vip, 0).to_string());
    server.iter().chain(&vip).filter_map(|address| Some(address.rsplit_once(':')?.0.to_owned())).collect()
}

async fn follow(context: Arc<ServerContext>, mut node: LocalNode, storage: Storage) -> anyhow::Result<()> {
    let options = &context.options;
    let inert = &context.inert_flags;
    let may_roam = local_node::may_roam(options, inert);
    let mut follower = AddressFollower::new(context.first_ips, options.network.cluster_cidr.families().collect());

    loop {
        let current = *context.node_ips.borrow();
        if may_roam {
            moves::set_offline_address(current).await?;
        }
        node.ips =
            follower.next(current, &|| may_roam && (storage.is_alone() || *current.primary() == OFFLINE)).await?;
        if may_roam {
            moves::set_offline_address(node.ips).await?;
        }

        context.rename_certificates(&node)?;

        storage.move_to(addresses::of_store(options, inert, *node.ips.primary()).to_string());
        context.advertised.send_replace(addresses::of_api(options, inert, *node.ips.primary()));
        context.node_ips.send_replace(node.ips);
    }
}

//! Names another cluster that wants this one's virtual addresses in the status.

use std::net::{IpAddr, SocketAddr};

use admin_api::problem::{Problem, area};

use crate::context::{ServerContext, TOKEN_FILE};

pub fn api_url(host: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(host, port))
}

/// Only the cluster that waits is asked to change. Its remedy cannot know which one the user wants, so it deletes nothing.
pub fn problem(context: &ServerContext) -> Option<Problem> {
    let other = context.conflicting_cluster.borrow().clone().filter(|other| other.is_reported_here)?;
    let options = context.current_options();
    let address = crate::virtual_addresses::first_address(&options)?;
    let servers = Vec::from_iter(other.servers.iter().map(IpAddr::to_string)).join(" and ");
    let (message, remedy) = if other.has_addresses {
        (
            format!("{address}: this cluster waits, because another cluster serves this address from {servers}"),
            format!(
                "If that one is in use, switch this cluster's machines off, or give it another address with `coracle settings \
                 set vip=ADDRESS`. If you want this one instead, stop Coracle on {servers}."
            ),
        )
    } else {
        (
            format!("{address}: another cluster waits for this address on {servers}, and takes it if this one stops"),
            format!(
                "Switch those machines off, or give their cluster another address. To add them to this cluster and set their \
                 objects aside, run `coracle machine rejoin --server {} --token TOKEN` there, with the token from {} of {}.",
                api_url(*context.advertised.borrow(), options.api.https_listen_port),
                options.common.data_dir.join(TOKEN_FILE).display(),
                context.node_name
            ),
        )
    };
    Some(Problem::new(area::NETWORK, "OtherCluster", "", message, &remedy))
}

//! The Service `kube-system/kube-dns`.

use std::convert::Infallible;

use agent::node::peer_network;
use client::{Client, Informers, Recorder};
use component_base::Shutdown;
use component_base::task::supervise;
use config::ServerOptions;
use tokio::sync::watch;

use crate::elected_loops::is_disabled;

/// If DNS is off on all servers, removes the Service of an earlier start.
pub fn remove_unused(options: &ServerOptions, admin: Client, shutdown: &Shutdown) {
    if options.is_off_everywhere("dns") {
        shutdown.spawn_until_triggered(async move {
            if let Err(error) = dns::service::remove(&admin).await {
                tracing::warn!(%error, "cannot remove the Service kube-system/kube-dns; delete it to free its address");
            }
        });
    }
}

/// Maintains the Service, and returns whether it is ours. With `--disable dns`, it leaves that to other servers.
pub fn start(options: &ServerOptions, admin: Client, shutdown: &Shutdown) -> watch::Receiver<Option<bool>> {
    let (is_ours, receiver) = watch::channel(None);
    if is_disabled(options, "dns") {
        return receiver;
    }
    let config = dns::service::DnsServiceConfig {
        recorder: Recorder::new(admin.clone(), "coracle-dns", "", shutdown),
        informers: Informers::new(admin, shutdown.clone()),
        addresses: options.network.dns_addresses(),
        is_ours,
        network: peer_network(&options.node),
    };
    supervise("DNS Service", shutdown, move || {
        let config = config.clone();
        async move {
            dns::service::run(config).await;
            Ok::<(), Infallible>(())
        }
    });
    receiver
}

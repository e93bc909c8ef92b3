//! Resolves names for the nodes: the name of the host, and all others by the host's present resolvers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use anyhow::Context as _;
use component_helpers::services::{EndpointSlice, Service};
use dns::custom::CustomRules;
use dns::forward::Forwarder;
use dns::server::Server;
use dns::zone::{ClusterData, Zone};

const HOST_NAME: &str = "host.coracle.internal";

pub(super) fn for_nodes(host: Ipv4Addr) -> anyhow::Result<Server<NoCluster>> {
    let zone = Zone::new("coracle.invalid", &[]).context("not a domain")?;
    let server = Server::new(zone, NoCluster, Forwarder::new("/etc/resolv.conf".into(), Vec::new()));
    let hosts = format!("hosts {{\n{host} {HOST_NAME}\nfallthrough\n}}");
    server.customize(CustomRules::read(&BTreeMap::from([("host.override".to_owned(), hosts)])).0);
    Ok(server)
}

/// The nodes answer for the cluster's names themselves.
pub(super) struct NoCluster;

impl ClusterData for NoCluster {
    fn is_synced(&self) -> bool {
        true
    }

    fn service(&self, _: &str, _: &str) -> Option<Arc<Service>> {
        None
    }

    fn slices(&self, _: &str, _: &str) -> Vec<Arc<EndpointSlice>> {
        Vec::new()
    }

    fn has_services(&self, _: &str) -> bool {
        false
    }

    fn services_at(&self, _: IpAddr) -> Vec<Arc<Service>> {
        Vec::new()
    }

    fn slices_at(&self, _: IpAddr) -> Vec<Arc<EndpointSlice>> {
        Vec::new()
    }

    fn node(&self, _: &str) -> Option<Vec<IpAddr>> {
        None
    }
}

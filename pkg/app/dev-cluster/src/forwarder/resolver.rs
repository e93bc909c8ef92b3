//! Resolves names for the nodes: the host, the nodes and the names in its `/etc/hosts`, and all others
//! by the host's present resolvers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Context as _;
use component_base::files;
use component_helpers::services::{EndpointSlice, Service};
use dns::custom::CustomRules;
use dns::forward::Forwarder;
use dns::server::Server;
use dns::zone::{ClusterData, Zone};

use crate::host_settings::HOST_NAMES;
use crate::record::DevCluster;

pub(super) const HOSTS_FILE: &str = "/etc/hosts";

pub(super) fn for_nodes() -> anyhow::Result<Server<NoCluster>> {
    let zone = Zone::new("coracle.invalid", &[]).context("not a domain")?;
    Ok(Server::new(zone, NoCluster, Forwarder::new(component_base::resolv_conf::OF_MACHINE.into(), Vec::new())))
}

pub(super) fn refresh(server: &Server<NoCluster>, cluster: &DevCluster) {
    let file = match files::read_text(HOSTS_FILE) {
        Ok(text) => text.unwrap_or_default(),
        Err(error) => return tracing::warn!(%error, "keeping the names that the nodes know"),
    };
    let mut block = "hosts {\n".to_owned();
    for (name, addresses) in known_hosts(cluster, &file) {
        block.extend(addresses.iter().map(|address| format!("{address} {name}\n")));
    }
    server.customize(CustomRules::read(&BTreeMap::from([("host.override".to_owned(), block + "fallthrough\n}")])).0);
}

/// A name that the host has for itself leads to the host on a node, too.
fn known_hosts(cluster: &DevCluster, hosts_file: &str) -> BTreeMap<String, Vec<IpAddr>> {
    let host = IpAddr::from(cluster.gateway());
    let is_usable = |name: &String| {
        name.split('.').all(|label| apimachinery::validation::is_dns1123_label(label).is_empty())
            && !name.starts_with("localhost")
            && !name.starts_with("ip6-")
    };
    let mut all = BTreeMap::<String, Vec<IpAddr>>::new();
    for line in hosts_file.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let Some(Ok(address)) = words.next().map(str::parse::<IpAddr>) else { continue };
        for name in words.map(str::to_lowercase).filter(is_usable) {
            all.entry(name).or_default().push(if address.is_loopback() { host } else { address });
        }
    }

    all.extend(HOST_NAMES.map(|name| (name.to_owned(), vec![host])));
    all.extend(cluster.nodes().into_iter().map(|node| (node.name, vec![node.address.into()])));
    all.extend(cluster.description.hosts.iter().map(|(name, address)| (name.clone(), vec![*address])));
    all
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_know_the_names_of_the_host() {
        let directory = tempfile::tempdir().unwrap();
        let file = "127.0.0.1 localhost app.test\n192.0.2.1\tRegistry.corp.test } # old.test\nwrong line\n";
        let all = known_hosts(&crate::record::tests::example(directory.path()), file);
        for (name, address) in
            [("app.test", "198.19.2.1"), ("registry.corp.test", "192.0.2.1"), ("server-1", "198.19.2.11")]
        {
            assert_eq!(all[name][0].to_string(), address);
        }
        assert!(["localhost", "}", "old.test", "line"].iter().all(|name| !all.contains_key(*name)));
    }
}

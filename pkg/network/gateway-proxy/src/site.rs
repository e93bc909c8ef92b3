//! Where the gateway listens, and what connections get there.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use component_base::Shutdown;
use rustls::ServerConfig;

use crate::certificates::Certificates;

/// A port of the nodes' addresses, which Ingresses and Gateways share, or of an address that one Gateway has alone.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ListenerAddress {
    /// `None` for the addresses of the nodes.
    pub own: Option<IpAddr>,
    pub port: u16,
}

impl ListenerAddress {
    pub fn shared(port: u16) -> Self {
        Self { own: None, port }
    }
}

/// The connections of a site.
pub struct ListenerHandle {
    /// `None` for HTTP without TLS.
    pub tls: Option<(Arc<Certificates>, Arc<ServerConfig>)>,
    /// Ends the connections.
    pub stop: Shutdown,
}

impl ListenerHandle {
    pub fn new(is_tls: bool, stop: Shutdown) -> Result<Self, pki::Error> {
        if !is_tls {
            return Ok(Self { tls: None, stop });
        }
        let certificates = Arc::new(Certificates::default());
        let config = certificates.server_config()?;
        Ok(Self { tls: Some((certificates, config)), stop })
    }
}

/// The doors of all sites. The whole is replaced at once.
#[derive(Default)]
pub struct ListenerHandles {
    by_site: HashMap<ListenerAddress, Arc<ListenerHandle>>,
    /// The addresses that belong to one Gateway each.
    own: HashSet<IpAddr>,
}

impl ListenerHandles {
    pub fn new(by_site: HashMap<ListenerAddress, Arc<ListenerHandle>>) -> Self {
        let own = by_site.keys().filter_map(|site| site.own).collect();
        Self { by_site, own }
    }

    pub fn get(&self, site: &ListenerAddress) -> Option<&Arc<ListenerHandle>> {
        self.by_site.get(site)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ListenerAddress, &Arc<ListenerHandle>)> {
        self.by_site.iter()
    }

    /// Returns the site of a connection to this address of the machine, if anything is served there.
    pub fn find(&self, local: SocketAddr) -> Option<(ListenerAddress, Arc<ListenerHandle>)> {
        let address = local.ip().to_canonical();
        let site = ListenerAddress { own: self.own.contains(&address).then_some(address), port: local.port() };
        Some((site, self.get(&site)?.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_addresses_have_none_of_the_shared_ports() {
        let own: IpAddr = [192, 0, 2, 100].into();
        let sites =
            [ListenerAddress::shared(80), ListenerAddress::shared(443), ListenerAddress { own: Some(own), port: 443 }];
        let listener_handle = || Arc::new(ListenerHandle::new(false, Shutdown::new()).unwrap());
        let listener_handles = ListenerHandles::new(sites.into_iter().map(|site| (site, listener_handle())).collect());
        for (local, expected) in [
            ("192.0.2.1:80", Some(sites[0])),
            ("[::ffff:192.0.2.1]:443", Some(sites[1])),
            ("192.0.2.100:443", Some(sites[2])),
            ("[::ffff:192.0.2.100]:443", Some(sites[2])),
            ("192.0.2.100:80", None),
            ("192.0.2.1:8080", None),
        ] {
            assert_eq!(listener_handles.find(local.parse().unwrap()).map(|(site, _)| site), expected, "{local}");
        }
    }
}

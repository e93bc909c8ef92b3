//! Where the gateway listens, and what connections get there.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use component_base::Shutdown;
use rustls::ServerConfig;

use crate::certificates::Certificates;

/// A port of the nodes' addresses, which Ingresses and Gateways share, or of an address that one Gateway has alone.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Site {
    /// `None` for the addresses of the nodes.
    pub own: Option<IpAddr>,
    pub port: u16,
}

impl Site {
    pub fn shared(port: u16) -> Self {
        Self { own: None, port }
    }
}

/// The connections of a site.
pub struct Door {
    /// `None` for HTTP without TLS.
    pub tls: Option<(Arc<Certificates>, Arc<ServerConfig>)>,
    /// Ends the connections.
    pub stop: Shutdown,
}

impl Door {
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
pub struct Doors {
    by_site: HashMap<Site, Arc<Door>>,
    /// The addresses that belong to one Gateway each.
    own: HashSet<IpAddr>,
}

impl Doors {
    pub fn new(by_site: HashMap<Site, Arc<Door>>) -> Self {
        let own = by_site.keys().filter_map(|site| site.own).collect();
        Self { by_site, own }
    }

    pub fn get(&self, site: &Site) -> Option<&Arc<Door>> {
        self.by_site.get(site)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Site, &Arc<Door>)> {
        self.by_site.iter()
    }

    /// Returns the site of a connection to this address of the machine, if anything is served there.
    pub fn find(&self, local: SocketAddr) -> Option<(Site, Arc<Door>)> {
        let address = local.ip().to_canonical();
        let site = Site { own: self.own.contains(&address).then_some(address), port: local.port() };
        Some((site, self.get(&site)?.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_addresses_have_none_of_the_shared_ports() {
        let own: IpAddr = [192, 0, 2, 100].into();
        let sites = [Site::shared(80), Site::shared(443), Site { own: Some(own), port: 443 }];
        let door = || Arc::new(Door::new(false, Shutdown::new()).unwrap());
        let doors = Doors::new(sites.into_iter().map(|site| (site, door())).collect());
        for (local, expected) in [
            ("192.0.2.1:80", Some(sites[0])),
            ("[::ffff:192.0.2.1]:443", Some(sites[1])),
            ("192.0.2.100:443", Some(sites[2])),
            ("[::ffff:192.0.2.100]:443", Some(sites[2])),
            ("192.0.2.100:80", None),
            ("192.0.2.1:8080", None),
        ] {
            assert_eq!(doors.find(local.parse().unwrap()).map(|(site, _)| site), expected, "{local}");
        }
    }
}

//! The host, the port and the IP addresses of a bucket.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use url::{Host, Url};

const LOOKUP_LIMIT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub struct BucketEndpoint {
    /// In lower case, without a dot at its end.
    pub(super) host: String,
    pub(super) port: u16,
    /// `/BUCKET/`, or `/` if the host names the bucket.
    pub(super) path: String,
    pub(super) addresses: Vec<IpAddr>,
    /// The name of the server that asks, if one of the addresses is its own.
    pub(super) server: Option<String>,
}

impl BucketEndpoint {
    pub(super) fn parse(url: &str) -> Option<Self> {
        let url = Url::parse(url).ok()?;
        let address = match url.host()? {
            Host::Domain(_) => None,
            Host::Ipv4(address) => Some(address.into()),
            Host::Ipv6(address) => Some(IpAddr::from(address).to_canonical()),
        };
        Some(Self {
            host: url.host_str()?.trim_end_matches('.').to_owned(),
            port: url.port_or_known_default()?,
            path: format!("{}/", url.path().trim_end_matches('/')),
            addresses: Vec::from_iter(address),
            server: None,
        })
    }

    /// `server` is the name of this machine, if it is a server. A host without addresses is judged by its name alone: it
    /// may be behind a proxy, or exist only in the cluster's DNS.
    pub async fn resolve(url: &str, server: Option<&str>) -> Option<Self> {
        let mut endpoint = Self::parse(url)?;
        if endpoint.addresses.is_empty() {
            let lookup = tokio::net::lookup_host((endpoint.host.clone(), endpoint.port));
            if let Ok(Ok(found)) = tokio::time::timeout(LOOKUP_LIMIT, lookup).await {
                endpoint.addresses = found.map(|address| address.ip().to_canonical()).collect();
            }
        }

        // A Node names only some addresses of its machine.
        let is_own = endpoint.addresses.iter().copied().any(families::is_own_address);
        endpoint.server = server.filter(|_| is_own).map(str::to_owned);
        Some(endpoint)
    }

    /// Whether this is the bucket's host, or one of its addresses.
    pub(super) fn is_at(&self, text: &str) -> bool {
        text.eq_ignore_ascii_case(&self.host) || text.parse().is_ok_and(|address| self.addresses.contains(&address))
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.addresses.iter().any(|address| address.is_loopback() || address.is_unspecified())
    }
}

impl fmt::Display for BucketEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

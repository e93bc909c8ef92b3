//! What nodes take over from the host at each start: its proxies and its search domains.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use component_base::files;
use component_base::resolv_conf::{OF_MACHINE, ResolvConf};
use serde::{Deserialize, Serialize};

/// The manifests of projects use the names of the other tools.
pub(crate) const HOST_NAMES: [&str; 5] = [
    dev_description::HOST_NAME,
    "host.docker.internal",
    "host.containers.internal",
    "host.k3d.internal",
    "host.minikube.internal",
];
const NO_PROXY: &str = "NO_PROXY";
const PROXY_VARIABLES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", NO_PROXY];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HostSettings {
    proxies: BTreeMap<String, String>,
    pub search_domains: Vec<String>,
}

impl HostSettings {
    /// A variable that is not set keeps its earlier value, because sudo drops them all. An empty one removes it.
    pub fn present(earlier: &Self) -> std::io::Result<Self> {
        let variable = |name: &str| {
            let given = std::env::var(name).or_else(|_| std::env::var(name.to_lowercase())).ok();
            let value = given.or_else(|| earlier.proxies.get(name).cloned())?;
            (!value.is_empty()).then(|| (name.to_owned(), value))
        };
        let file = Path::new(OF_MACHINE);
        Ok(Self {
            proxies: PROXY_VARIABLES.into_iter().filter_map(variable).collect(),
            search_domains: files::optional(file, ResolvConf::read(file))?.unwrap_or_default().searches,
        })
    }

    fn urls(&self) -> impl Iterator<Item = (&String, &String)> {
        self.proxies.iter().filter(|(name, _)| *name != NO_PROXY)
    }

    /// The ports of the proxies on the host's localhost.
    pub fn proxy_ports(&self) -> impl Iterator<Item = u16> {
        self.urls().filter_map(|(_, url)| Some(split_local(url)?.1))
    }

    /// The variables for a node, which reaches the host at `gateway`, and `direct` without a proxy.
    pub fn proxy_variables(&self, gateway: Ipv4Addr, direct: &str) -> BTreeMap<String, String> {
        let for_node = |url: &String| {
            split_local(url).map_or_else(|| url.clone(), |(start, port)| format!("{start}{gateway}:{port}"))
        };
        let mut all: BTreeMap<_, _> = self.urls().map(|(name, url)| (name.clone(), for_node(url))).collect();
        if !all.is_empty() {
            let given = self.proxies.get(NO_PROXY).map_or("", String::as_str);
            all.insert(NO_PROXY.to_owned(), format!("localhost,{},{direct},{given}", HOST_NAMES.join(",")));
        }
        all
    }
}

/// For a URL on localhost: its text before the host, and its port.
fn split_local(url: &str) -> Option<(&str, u16)> {
    let url = url.trim_end_matches('/');
    let (start, authority) = url.split_at(url.rfind(['@', '/']).map_or(0, |at| at + 1));
    let (host, port) = authority.rsplit_once(':').unwrap_or((authority, "80"));
    let is_local =
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    is_local.then_some((start, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_on_localhost_is_reached_through_the_host() {
        let proxies =
            [("HTTP_PROXY", "http://a:b@127.0.0.1:3128/"), ("HTTPS_PROXY", "proxy.test:80"), (NO_PROXY, "localhost")];
        let proxies = proxies.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let host = HostSettings { proxies, ..HostSettings::default() };
        assert_eq!(Vec::from_iter(host.proxy_ports()), [3128]);

        let variables = host.proxy_variables(Ipv4Addr::new(198, 19, 0, 1), "");
        assert_eq!(variables["HTTP_PROXY"], "http://a:b@198.19.0.1:3128");
        assert_eq!(variables["HTTPS_PROXY"], "proxy.test:80");
        assert!(variables[NO_PROXY].contains(",host.coracle.internal,"));
    }
}

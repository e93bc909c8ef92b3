//! The resolver settings of a node or a pod.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// The servers behind the stub of systemd-resolved.
const OF_SYSTEMD: &str = "/run/systemd/resolve/resolv.conf";

/// A parsed resolv.conf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvConf {
    pub servers: Vec<String>,
    pub searches: Vec<String>,
    pub options: Vec<String>,
}

impl ResolvConf {
    pub fn parse(text: &str) -> Self {
        let mut parsed = Self::default();
        for line in text.lines() {
            let line = line.split(['#', ';']).next().unwrap_or_default();
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => parsed.servers.extend(words.next().map(str::to_owned)),
                // systemd-resolved writes `.` if there is no search domain, but with that musl resolves nothing.
                Some("search" | "domain") => {
                    let domains = words.map(|domain| domain.strip_suffix('.').unwrap_or(domain));
                    parsed.searches = domains.filter(|domain| !domain.is_empty()).map(str::to_owned).collect();
                }
                Some("options") => parsed.set_options(words.map(str::to_owned)),
                _ => {}
            }
        }
        parsed
    }

    /// An option replaces an earlier one with the same name.
    pub fn set_options(&mut self, options: impl Iterator<Item = String>) {
        for option in options {
            self.options.retain(|earlier| earlier.split(':').next() != option.split(':').next());
            self.options.push(option);
        }
    }

    /// The settings for a pod with its own network, which cannot reach a server on the node's loopback or link, such as
    /// dnsmasq or Unbound. Without another server it asks the cluster's DNS, which forwards to those.
    fn for_pod_network(mut self, of_systemd: Option<Self>, cluster_dns: &[IpAddr]) -> Self {
        self.servers.retain(|server| is_reachable_from_pods(server));
        if !self.servers.is_empty() {
            return self;
        }

        match of_systemd {
            Some(other) if other.servers.iter().any(|server| is_reachable_from_pods(server)) => {
                other.for_pod_network(None, cluster_dns)
            }
            _ => Self { servers: cluster_dns.iter().map(ToString::to_string).collect(), ..self },
        }
    }

    fn read(path: impl AsRef<Path>) -> std::io::Result<Self> {
        std::fs::read_to_string(path).map(|text| Self::parse(&text))
    }
}

fn is_reachable_from_pods(server: &str) -> bool {
    let is_on_link = |address: IpAddr| matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
    server
        .parse()
        .is_ok_and(|ip: IpAddr| !ip.is_loopback() && !ip.is_unspecified() && !ip.is_multicast() && !is_on_link(ip))
}

/// Where the node's settings are. As in Kubernetes, each new pod gets the present ones.
#[derive(Clone, Debug)]
pub enum ResolvConfSource {
    /// The node's own resolv.conf, or the real one if systemd-resolved's stub is configured there.
    Node,
    /// A file that the user has named. Its first contents count while it cannot be read.
    File { path: PathBuf, first: ResolvConf },
    #[cfg(test)]
    Fixed(ResolvConf),
}

impl ResolvConfSource {
    pub fn file(path: &Path) -> std::io::Result<Self> {
        Ok(Self::File { path: path.to_owned(), first: ResolvConf::read(path)? })
    }

    /// The settings for a pod with its own network. A file that the user has named counts as it is.
    pub fn read_for_pod_network(&self, cluster_dns: &[IpAddr]) -> ResolvConf {
        match self {
            Self::Node => self.read().for_pod_network(ResolvConf::read(OF_SYSTEMD).ok(), cluster_dns),
            _ => self.read(),
        }
    }

    pub fn read(&self) -> ResolvConf {
        match self {
            Self::Node => {
                let own = ResolvConf::read("/etc/resolv.conf").unwrap_or_default();
                if own.servers.iter().any(|server| server == "127.0.0.53") {
                    return ResolvConf::read(OF_SYSTEMD).unwrap_or(own);
                }
                own
            }
            Self::File { path, first } => ResolvConf::read(path).unwrap_or_else(|_| first.clone()),
            #[cfg(test)]
            Self::Fixed(settings) => settings.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_file_is_seen() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let source = ResolvConfSource::file(file.path()).unwrap();
        std::fs::write(&file, "search office.example").unwrap();
        assert_eq!(source.read().searches, ["office.example"]);
    }

    #[test]
    fn pods_get_only_servers_that_they_can_reach() {
        let file = |servers: &str| ResolvConf {
            servers: servers.split_whitespace().map(Into::into).collect(),
            ..Default::default()
        };
        for (of_node, of_systemd, expected) in [
            ("127.0.0.1 192.0.2.1 fe80::1%eth0", "192.0.2.2", "192.0.2.1"),
            ("169.254.169.254", "", "169.254.169.254"),
            ("127.0.1.1", "fe80::1 192.0.2.2", "192.0.2.2"),
            ("127.0.0.1 ::1 0.0.0.0", "127.0.0.1", "10.43.0.10"),
            ("", "", "10.43.0.10"),
        ] {
            let found = file(of_node).for_pod_network(Some(file(of_systemd)), &[IpAddr::from([10, 43, 0, 10])]);
            assert_eq!(found, file(expected), "{of_node}");
        }
    }

    #[test]
    fn lines_of_options_add_up() {
        assert_eq!(ResolvConf::parse("options rotate ndots:1\noptions ndots:2").options, ["rotate", "ndots:2"]);
    }
}

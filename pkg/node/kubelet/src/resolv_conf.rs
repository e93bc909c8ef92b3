//! The resolver settings of a node or a pod.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use component_base::resolv_conf::{OF_MACHINE, ResolvConf};

/// The servers behind the stub of systemd-resolved.
const OF_SYSTEMD: &str = "/run/systemd/resolve/resolv.conf";

/// The settings for a pod with its own network, which cannot reach a server on the node's loopback or link, such as
/// dnsmasq or Unbound. Without another server it asks the cluster's DNS, which forwards to those.
fn for_pod_network(mut own: ResolvConf, of_systemd: Option<ResolvConf>, cluster_dns: &[IpAddr]) -> ResolvConf {
    own.servers.retain(|server| is_reachable_from_pods(server));
    if !own.servers.is_empty() {
        return own;
    }

    match of_systemd {
        Some(other) if other.servers.iter().any(|server| is_reachable_from_pods(server)) => {
            for_pod_network(other, None, cluster_dns)
        }
        _ => ResolvConf { servers: cluster_dns.iter().map(ToString::to_string).collect(), ..own },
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
            Self::Node => for_pod_network(self.read(), ResolvConf::read_or_problem(OF_SYSTEMD), cluster_dns),
            _ => self.read(),
        }
    }

    pub fn read(&self) -> ResolvConf {
        match self {
            Self::Node => {
                let own = ResolvConf::read_or_problem(OF_MACHINE).unwrap_or_default();
                if own.servers.iter().any(|server| server == "127.0.0.53") {
                    return ResolvConf::read_or_problem(OF_SYSTEMD).unwrap_or(own);
                }
                own
            }
            Self::File { path, first } => ResolvConf::read_or_problem(path).unwrap_or_else(|| first.clone()),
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
        std::fs::write(&file, b"# B\xfcro\nsearch office.example").unwrap();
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
            let found = for_pod_network(file(of_node), Some(file(of_systemd)), &[IpAddr::from([10, 43, 0, 10])]);
            assert_eq!(found, file(expected), "{of_node}");
        }
    }
}

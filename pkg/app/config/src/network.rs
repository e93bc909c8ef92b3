//! The flags for the cluster's IP ranges, and the rules between them.

use std::net::{IpAddr, Ipv4Addr};

use clap::Args;
use families::{Family, HasFamily as _, PerFamily, address_at};
use ipnet::IpNet;
use join::protocol::{ClusterInfo, ClusterRanges};

use crate::scope::{CLUSTER, CLUSTER_RANGE};

pub const CLUSTER_CIDR: &str = "10.42.0.0/16";
const SERVICE_CIDR: &str = "10.43.0.0/16";
/// The position of the `kubernetes` Service in its range.
const API_SERVER: u8 = 1;
/// The default position of the DNS server in the range for Services.
const DNS: u8 = 10;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Network")]
pub struct NetworkOptions {
    /// IP range for pods; each node gets a /24 of it, or a /64 if it is IPv6. For a dual-stack cluster, give one range of
    /// each family, separated by a comma
    #[arg(long, value_name = "CIDR", default_value = CLUSTER_CIDR, add = CLUSTER_RANGE)]
    pub cluster_cidr: PerFamily<IpNet>,
    /// IP range for Services, of the same families as --cluster-cidr
    #[arg(long, value_name = "CIDR", default_value = SERVICE_CIDR, add = CLUSTER_RANGE)]
    pub service_cidr: PerFamily<IpNet>,
    /// Port range for NodePort Services
    #[arg(long, value_name = "RANGE", default_value = "30000-32767", value_parser = parse_port_range)]
    #[arg(add = CLUSTER.spreading())]
    pub service_node_port_range: (u16, u16),
    /// IP address of the cluster's DNS server, within the Service range [default: the tenth address of that range]
    #[arg(long, value_name = "IP", add = CLUSTER.spreading().for_agents())]
    pub cluster_dns: Option<PerFamily<IpAddr>>,
    /// DNS domain of the cluster
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    #[arg(add = CLUSTER.spreading().for_agents())]
    pub cluster_domain: String,
}

impl Default for NetworkOptions {
    /// The defaults of the flags.
    fn default() -> Self {
        let range = |third| IpNet::V4(ipnet::Ipv4Net::new_assert(Ipv4Addr::new(10, third, 0, 0), 16));
        Self {
            cluster_cidr: range(42).into(),
            service_cidr: range(43).into(),
            service_node_port_range: (30_000, 32_767),
            cluster_dns: None,
            cluster_domain: "cluster.local".to_owned(),
        }
    }
}

impl NetworkOptions {
    /// The addresses of the DNS server. In dual-stack clusters, a family that the flag leaves out has its default.
    pub fn dns_addresses(&self) -> PerFamily<IpAddr> {
        let given = |family| self.cluster_dns.as_ref().and_then(|dns| dns.get(family).copied());
        self.service_cidr.map(|range| given(range.family()).unwrap_or_else(|| address_at(range, DNS)))
    }

    /// The addresses of the `kubernetes` Service: the first of each range.
    pub fn service_addresses(&self) -> PerFamily<IpAddr> {
        self.service_cidr.map(|range| address_at(range, API_SERVER))
    }

    /// The ranges as agents learn them.
    pub fn ranges(&self) -> PerFamily<ClusterRanges> {
        let dns = self.dns_addresses();
        let cidrs = self.cluster_cidr.zip(&self.service_cidr);
        cidrs.zip(&dns).map(|((pods, services), dns)| ClusterRanges {
            cluster_cidr: **pods,
            service_cidr: **services,
            cluster_dns: **dns,
        })
    }

    /// Uses the ranges of an existing cluster.
    pub fn adopt(&mut self, info: &ClusterInfo) {
        self.cluster_cidr = info.per_family(|ranges| ranges.cluster_cidr);
        self.service_cidr = info.per_family(|ranges| ranges.service_cidr);
        self.cluster_dns = Some(info.per_family(|ranges| ranges.cluster_dns));
        self.cluster_domain.clone_from(&info.cluster_domain);
    }

    /// Checks rules that involve several flags.
    pub fn check(&self) -> Result<(), CidrError> {
        if !self.cluster_cidr.families().eq(self.service_cidr.families()) {
            return Err(CidrError::Families { pods: self.cluster_cidr, services: self.service_cidr });
        }
        for (pods, services) in self.cluster_cidr.iter().zip(self.service_cidr.iter()) {
            check_ranges(pods, services)?;
        }
        for dns in self.cluster_dns.iter().flat_map(PerFamily::iter) {
            if !self.service_cidr.iter().any(|range| range.contains(dns)) {
                return Err(CidrError::DnsOutside { dns: *dns, services: self.service_cidr });
            }
        }
        Ok(())
    }
}

/// Why the ranges of a cluster do not fit together.
#[derive(Debug, thiserror::Error)]
pub enum CidrError {
    #[error("--cluster-cidr {pods} and --service-cidr {services} need the same address families in the same order")]
    Families { pods: PerFamily<IpNet>, services: PerFamily<IpNet> },
    #[error("--cluster-dns {dns} is not in --service-cidr {services}")]
    DnsOutside { dns: IpAddr, services: PerFamily<IpNet> },
    #[error("--service-cidr {services} is too small: give a /{smallest} or larger")]
    FewServices { services: IpNet, smallest: u8 },
    #[error("--cluster-cidr {pods} is too small: each node needs a /{node}")]
    FewPods { pods: IpNet, node: u8 },
    #[error("--cluster-cidr {pods} and --service-cidr {services} overlap")]
    Overlap { pods: IpNet, services: IpNet },
}

/// Checks the ranges of one family.
fn check_ranges(pods: &IpNet, services: &IpNet) -> Result<(), CidrError> {
    let (node, smallest) = match pods.family() {
        Family::V4 => (24, 28),
        Family::V6 => (64, 124),
    };
    if services.prefix_len() > smallest {
        return Err(CidrError::FewServices { services: *services, smallest });
    }
    if pods.prefix_len() > node {
        return Err(CidrError::FewPods { pods: *pods, node });
    }
    if pods.contains(&services.network()) || services.contains(&pods.network()) {
        return Err(CidrError::Overlap { pods: *pods, services: *services });
    }
    Ok(())
}

/// Accepts the forms of kube-apiserver: `FIRST-LAST`, `FIRST+OFFSET` and a single port. No Service can have port 0.
fn parse_port_range(text: &str) -> Result<(u16, u16), String> {
    let port = |text: &str| text.trim().parse::<u16>().ok();
    let (first, second) = text.split_once(['-', '+']).unwrap_or((text, text));
    let parsed = port(first).zip(port(second)).and_then(|(low, second)| {
        let high = if text.contains('+') { low.checked_add(second)? } else { second };
        Some((low.max(1), high))
    });
    match parsed {
        Some((low, high)) if low <= high => Ok((low, high)),
        _ => Err("not a range of ports such as 30000-32767".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::{Cli, Command};

    fn network(arguments: &[&str]) -> NetworkOptions {
        let cli = Cli::try_parse_from([&["coracle", "server"], arguments].concat()).expect("the flags parse");
        let Command::Server(options) = cli.command else { panic!("not a server") };
        options.network
    }

    const DUAL: [&str; 2] = ["--cluster-cidr=10.42.0.0/16,fd42::/56", "--service-cidr=10.43.0.0/16,fd43::/112"];

    #[test]
    fn the_cluster_has_fixed_places_in_the_service_range() {
        let dual = |more: &str| network(&[&DUAL[..], &[more]].concat());
        for (network, api, dns) in [
            (network(&[]), "10.43.0.1", "10.43.0.10"),
            (network(&["--service-cidr=10.96.0.0/12"]), "10.96.0.1", "10.96.0.10"),
            (network(&["--cluster-cidr=fd42::/56", "--service-cidr=fd43::/112"]), "fd43::1", "fd43::a"),
            (network(&DUAL), "10.43.0.1,fd43::1", "10.43.0.10,fd43::a"),
            (dual("--cluster-dns=10.43.0.53"), "10.43.0.1,fd43::1", "10.43.0.53,fd43::a"),
            (dual("--cluster-dns=fd43::53"), "10.43.0.1,fd43::1", "10.43.0.10,fd43::53"),
        ] {
            network.check().expect("valid");
            let found = (network.service_addresses().to_string(), network.dns_addresses().to_string());
            assert_eq!(found, (api.to_owned(), dns.to_owned()));
        }
    }

    #[test]
    fn networks_that_cannot_work_are_refused_by_flag_name() {
        let cases: &[(&[&str], &str)] = &[
            (&["--cluster-dns=10.44.0.10"], "--cluster-dns"),
            (&["--cluster-dns=fd43::a"], "--cluster-dns"),
            (&["--service-cidr=10.42.7.0/24"], "overlap"),
            (&["--cluster-cidr=10.42.0.0/25"], "each node needs a /24"),
            (&["--service-cidr=10.43.0.0/29"], "give a /28"),
            (&["--cluster-cidr=fd42::/56"], "the same address families"),
            (&["--cluster-cidr=10.42.0.0/16,fd42::/56"], "the same address families"),
            (&["--cluster-cidr=fd42::/72", "--service-cidr=fd43::/112"], "each node needs a /64"),
            (&["--cluster-cidr=fd42::/48", "--service-cidr=fd42::/112"], "overlap"),
            (&[DUAL[0], "--service-cidr=fd43::/112,10.43.0.0/16"], "in the same order"),
        ];
        for (arguments, expected) in cases {
            let error = network(arguments).check().expect_err("the check refuses").to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn two_ranges_of_one_family_are_refused() {
        let arguments = ["coracle", "server", "--cluster-cidr=10.42.0.0/16,10.44.0.0/16"];
        let error = Cli::try_parse_from(arguments).expect_err("refused").to_string();
        assert!(error.contains("--cluster-cidr") && error.contains("both are IPv4"), "{error}");
    }

    #[test]
    fn port_ranges_have_the_forms_of_kubernetes() {
        for (text, range) in [("0-32767", (1, 32767)), ("30000+100", (30000, 30100)), (" 8080 ", (8080, 8080))] {
            assert_eq!(parse_port_range(text), Ok(range));
        }
        for text in ["0", "0-0", "2-1", "65535+1", "1-65536", "-1", ""] {
            assert!(parse_port_range(text).is_err(), "{text}");
        }
    }
}

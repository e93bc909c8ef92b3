//! The flags for addresses that no single machine owns.

use std::net::IpAddr;

use clap::Args;
use families::{HasFamily as _, PerFamily};
use ipnet::IpNet;
use virtual_ip::AddressRange;

use crate::ServerOptions;
use crate::scope::{CLUSTER_GATEWAY, MACHINE};

const VIP: &str = "--vip";
const POOL: &str = "--load-balancer-addresses";
/// Addresses that cannot belong to one machine on a link.
const UNFIT: [(&str, &str); 8] = [
    ("0.0.0.0/8", "the unspecified addresses"),
    ("127.0.0.0/8", "the loopback addresses"),
    ("224.0.0.0/4", "the multicast addresses"),
    ("240.0.0.0/4", "the reserved addresses"),
    ("::/128", "the unspecified address"),
    ("::1/128", "the loopback address"),
    ("fe80::/10", "the link-local addresses"),
    ("ff00::/8", "the multicast addresses"),
];

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Virtual IPs")]
pub struct VirtualAddressOptions {
    /// IP address of all servers together: a free one in their network. One server has it;
    /// if that fails, another one takes it over within two seconds
    #[arg(long, value_name = "IP", add = CLUSTER_GATEWAY.spreading())]
    pub vip: Option<IpAddr>,
    /// Spread API connections to --vip over all ready servers. These then see the address of its holder instead of the
    /// client's
    #[arg(long, requires = "vip", add = CLUSTER_GATEWAY.spreading())]
    pub vip_spread: bool,
    /// Free addresses in the servers' network for Services of type LoadBalancer and for Gateways, as ranges
    /// (192.0.2.100-192.0.2.120) or CIDRs [default: the nodes' own addresses]
    #[arg(long, value_name = "RANGE", value_delimiter = ',', value_parser = parse_range)]
    #[arg(add = CLUSTER_GATEWAY.spreading())]
    pub load_balancer_addresses: Vec<AddressRange>,
    /// Network interface for these addresses [default: the one whose network contains --vip, or else the first of
    /// --load-balancer-addresses]
    #[arg(long, value_name = "NAME", add = MACHINE)]
    pub vip_interface: Option<String>,
}

/// Why a virtual IP cannot work with the other flags.
#[derive(Debug, thiserror::Error)]
pub enum VirtualAddressError {
    #[error("{flag} {} collides with {what}", shown(.range))]
    Collision { flag: &'static str, range: AddressRange, what: String },
    #[error("{VIP} cannot be reached with --bind-address {0}: leave that flag out")]
    BindAddress(IpAddr),
    #[error("{POOL} needs a node on every server: leave --disable-agent out")]
    NoNode,
    #[error("{POOL} has no effect with --disable servicelb")]
    NoLoadBalancer,
}

impl VirtualAddressOptions {
    pub fn is_used(&self) -> bool {
        self.vip.is_some() || !self.load_balancer_addresses.is_empty()
    }

    /// Checks the addresses against each other and the rest of the flags. `node` are this machine's own addresses.
    pub fn check(&self, server: &ServerOptions, node: &PerFamily<IpAddr>) -> Result<(), VirtualAddressError> {
        let single = |address: IpAddr| address..=address;
        let given = self.vip.iter().map(|vip| (VIP, single(*vip)));
        for (flag, range) in given.chain(self.load_balancer_addresses.iter().map(|range| (POOL, range.clone()))) {
            let collides = |what: String| Err(VirtualAddressError::Collision { flag, range: range.clone(), what });
            for (net, what) in UNFIT {
                if net.parse().is_ok_and(|net| overlaps(&range, &net)) {
                    return collides(format!("{what} ({net})"));
                }
            }
            let network = &server.network;
            for (other, nets) in [("--cluster-cidr", &network.cluster_cidr), ("--service-cidr", &network.service_cidr)]
            {
                if let Some(net) = nets.iter().find(|net| overlaps(&range, net)) {
                    return collides(format!("{other} {net}"));
                }
            }
            if let Some(own) = node.iter().copied().chain(server.api.advertise_address).find(|own| range.contains(own))
            {
                return collides(format!("this machine's own address {own}"));
            }
            if flag == POOL && self.vip.is_some_and(|vip| range.contains(&vip)) {
                return collides(VIP.to_owned());
            }
        }
        self.check_parts(server)
    }

    /// Checks that this server runs what the addresses need.
    fn check_parts(&self, server: &ServerOptions) -> Result<(), VirtualAddressError> {
        let bound = server.api.bind_address;
        if self.vip.is_some() && !bound.is_unspecified() {
            return Err(VirtualAddressError::BindAddress(bound));
        }
        if self.load_balancer_addresses.is_empty() {
            return Ok(());
        }
        if server.disable_agent {
            return Err(VirtualAddressError::NoNode);
        }
        match server.disable.iter().any(|part| part == "servicelb") {
            true => Err(VirtualAddressError::NoLoadBalancer),
            false => Ok(()),
        }
    }
}

/// Parses `first-last`, a CIDR or a single address.
fn parse_range(text: &str) -> Result<AddressRange, String> {
    let address = |text: &str| text.trim().parse::<IpAddr>().ok();
    let range = match text.split_once('-') {
        Some((first, last)) => address(first).zip(address(last)),
        None => address(text).map(|single| (single, single)).or_else(|| {
            let net: IpNet = text.trim().parse().ok()?;
            Some((net.network(), net.broadcast()))
        }),
    };
    match range {
        Some((first, last)) if first.family() == last.family() && first <= last => Ok(first..=last),
        _ => Err("not a range such as 192.0.2.100-192.0.2.120 or 192.0.2.96/28".to_owned()),
    }
}

fn shown(range: &AddressRange) -> String {
    let first = range.start();
    let last = range.end();
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

fn overlaps(range: &AddressRange, net: &IpNet) -> bool {
    range.start().family() == net.family() && *range.start() <= net.broadcast() && net.network() <= *range.end()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::{Cli, Command};

    fn server(arguments: &[&str]) -> Result<ServerOptions, String> {
        let cli = Cli::try_parse_from([&["coracle", "server"], arguments].concat()).map_err(|e| e.to_string())?;
        let Command::Server(options) = cli.command else { panic!("not a server") };
        Ok(options)
    }

    fn check(arguments: &[&str]) -> Result<(), String> {
        let options = server(arguments)?;
        options
            .virtual_addresses
            .check(&options, &"192.0.2.1,2001:db8::1".parse().expect("addresses"))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn ranges_are_written_in_several_ways() {
        let options = server(&[
            "--load-balancer-addresses=192.0.2.100-192.0.2.120,192.0.2.96/30",
            "--load-balancer-addresses=2001:db8::f0/124, 192.0.2.7",
        ]);
        let ranges = options.expect("the flags parse").virtual_addresses.load_balancer_addresses;
        assert_eq!(
            Vec::from_iter(ranges.iter().map(shown)).join(","),
            "192.0.2.100-192.0.2.120,192.0.2.96-192.0.2.99,2001:db8::f0-2001:db8::ff,192.0.2.7"
        );
        for wrong in ["x", "192.0.2.9-192.0.2.8", "192.0.2.1-2001:db8::1", "192.0.2.0/33", "192.0.2.1-5"] {
            let error = server(&[&format!("--load-balancer-addresses={wrong}")]).expect_err(wrong);
            assert!(error.contains("--load-balancer-addresses") && error.contains("not a range"), "{error}");
        }
    }

    #[test]
    fn addresses_that_cannot_work_are_refused_by_flag_name() {
        let pool = "--load-balancer-addresses=192.0.2.100-192.0.2.120";
        for fine in [&["--vip=192.0.2.10", pool][..], &["--vip=2001:db8::10"], &["--vip=192.0.2.10", "--disable-agent"]]
        {
            check(fine).expect("valid");
        }
        for (arguments, expected) in [
            (&["--vip=127.0.0.2"][..], "--vip 127.0.0.2 collides with the loopback addresses (127.0.0.0/8)"),
            (&["--vip=ff02::5"], "the multicast addresses (ff00::/8)"),
            (&["--vip=10.42.3.4"], "--vip 10.42.3.4 collides with --cluster-cidr 10.42.0.0/16"),
            (&["--vip=10.43.0.1"], "--service-cidr 10.43.0.0/16"),
            (&["--vip=192.0.2.1"], "--vip 192.0.2.1 collides with this machine's own address 192.0.2.1"),
            (&["--vip=2001:db8::1"], "this machine's own address"),
            (&["--vip=192.0.2.10", "--advertise-address=192.0.2.10"], "this machine's own address"),
            (&["--vip=192.0.2.110", pool], "--load-balancer-addresses 192.0.2.100-192.0.2.120 collides with --vip"),
            (&["--load-balancer-addresses=10.41.0.0-10.44.0.0"], "collides with --cluster-cidr"),
            (&["--load-balancer-addresses=192.0.2.0/24"], "this machine's own address"),
            (&["--load-balancer-addresses=223.0.0.0-225.0.0.0"], "the multicast addresses"),
            (&["--vip=192.0.2.10", "--bind-address=192.0.2.1"], "--bind-address 192.0.2.1"),
            (&[pool, "--disable-agent"], "--disable-agent"),
            (&[pool, "--disable=servicelb"], "--disable servicelb"),
        ] {
            let error = check(arguments).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }
}

//! The addresses and routes of a pod's interface. They are those of flannel's plugin, because VPN clients and their
//! firewalls find the cluster by them.
//! Follows `github.com/flannel-io/cni-plugin`.

use std::net::IpAddr;

use families::{HasFamily as _, PerFamily};
use ipnet::IpNet;

use crate::{Error, sysctl};

/// What a pod has in one address family.
#[derive(Clone, Debug)]
pub struct PodAddress {
    /// With the length of the node's range.
    pub address: IpNet,
    pub gateway: IpAddr,
    /// The ranges that it reaches through the gateway.
    pub routes: Vec<IpNet>,
}

/// `is_link_routed` says whether the node routes what pods send straight to each other. If not, the halves of its range
/// lead to the gateway.
pub fn plan(
    addresses: &PerFamily<IpAddr>,
    gateways: &PerFamily<IpNet>,
    cluster: Option<&PerFamily<IpNet>>,
    is_link_routed: bool,
) -> Vec<PodAddress> {
    let of_family = |(address, gateway): (&IpAddr, &IpNet)| {
        let mut routes = Vec::from_iter(cluster.and_then(|ranges| ranges.get(address.family())).map(IpNet::trunc));
        routes.extend(IpNet::new(*address, 0).map(|everything| everything.trunc()));
        if !is_link_routed {
            routes.extend(gateway.trunc().subnets(gateway.prefix_len() + 1).into_iter().flatten());
        }

        // The length is always valid: it is that of the range.
        let address = IpNet::new(*address, gateway.prefix_len()).unwrap_or(IpNet::from(*address));
        PodAddress { address, gateway: gateway.addr(), routes }
    };
    addresses.iter().zip(gateways.iter()).map(of_family).collect()
}

/// Sets up the interface from inside the pod: the addresses first and the link after them, so that coming up announces
/// them (`arp_notify`, `ndisc_notify`).
pub fn set_up(interface: &str, addresses: &[PodAddress]) -> Result<(), Error> {
    addresses.iter().try_for_each(|one| sysctl::prepare_pod(interface, one.address.family()))?;

    Ok(netlink::block_on(async |netlink| {
        netlink.set_up(1).await?; // lo is always the first
        let link = netlink.require(interface).await?;
        for one in addresses {
            netlink.add_address(link.index, one.address).await?;
        }
        netlink.set_up(link.index).await?;

        for PodAddress { address, gateway, routes } in addresses {
            // In IPv6, a route that covers the gateway would hide it from later routes.
            if gateway.is_ipv6() && routes.iter().any(|range| range.prefix_len() > address.prefix_len()) {
                netlink.route_to(link.index, IpNet::from(*gateway)).await?;
            }
            for range in routes {
                netlink.route_via(link.index, *range, *gateway).await?;
            }
        }
        Ok(())
    })?)
}

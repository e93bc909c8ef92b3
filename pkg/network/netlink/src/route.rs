//! Routes of the main table.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use families::{Family, HasFamily as _};
use futures::TryStreamExt as _;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};

use crate::error::{allow, code_of};
use crate::{Error, Netlink};

/// A route through a gateway of the same family, or straight to a link.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Route {
    pub range: IpNet,
    pub gateway: Option<IpAddr>,
    /// The index of the outgoing link.
    pub link: u32,
    /// The gateway is on the link even though it is in none of the link's subnets.
    pub onlink: bool,
}

impl Netlink {
    /// Adds a default route through `gateway`, which is on the link but in none of its subnets.
    pub async fn route_through(&self, index: u32, gateway: IpAddr) -> Result<(), Error> {
        let everything = match gateway {
            IpAddr::V4(_) => IpNet::V4(Ipv4Net::default()),
            IpAddr::V6(_) => IpNet::V6(Ipv6Net::default()),
        };
        self.route_to(index, gateway.into()).await?;
        self.route_via(index, everything, gateway).await
    }

    /// Routes a range through a gateway that the link reaches.
    pub async fn route_via(&self, index: u32, range: IpNet, gateway: IpAddr) -> Result<(), Error> {
        let added = self.handle.route().add(through(gateway, range, index)).execute().await;
        allow(added, &[Error::EXISTS]).map_err(Error::refused(format!("adding a route to {range} through {gateway}")))
    }

    /// Routes a range straight to a link.
    pub async fn route_to(&self, index: u32, range: IpNet) -> Result<(), Error> {
        let added = self.handle.route().add(direct(range, index)).execute().await;
        allow(added, &[Error::EXISTS]).map_err(Error::refused(format!("adding a route to {range}")))
    }

    /// Adds the route to the network of a link's address again, exactly as the kernel does, so that it goes with the address.
    pub async fn restore_network_route(&self, index: u32, address: IpNet) -> Result<(), Error> {
        const IPV6_METRIC: u32 = 256;
        let mut route = direct(address.trunc(), index);
        route.header.protocol = RouteProtocol::Kernel;
        route.attributes.push(match address.family() {
            Family::V4 => RouteAttribute::PrefSource(address.addr().into()),
            Family::V6 => RouteAttribute::Priority(IPV6_METRIC),
        });
        let added = self.handle.route().add(route).execute().await;
        allow(added, &[Error::EXISTS]).map_err(Error::refused(format!("adding a route to {}", address.trunc())))
    }

    /// The routes with this protocol number, which identifies who added them.
    pub async fn routes_of(&self, protocol: u8, family: Family) -> Result<Vec<Route>, Error> {
        let routes = self.handle.route().get(empty(family)).execute().try_collect::<Vec<_>>().await;
        let routes = routes.map_err(Error::refused("listing routes"))?;
        Ok(routes.iter().filter(|route| protocol_of(route) == protocol).filter_map(describe).collect())
    }

    /// Adds a route. Fails with [`Error::EXISTS`] if somebody else has added one to the same range.
    pub async fn add_route(&self, route: &Route, protocol: u8) -> Result<(), Error> {
        let added = self.handle.route().add(message(route, protocol)).execute().await;
        added.map_err(Error::refused(format!("adding the route to {}", route.range)))
    }

    pub async fn replace_route(&self, route: &Route, protocol: u8) -> Result<(), Error> {
        let replaced = self.handle.route().add(message(route, protocol)).replace().execute().await;
        replaced.map_err(Error::refused(format!("changing the route to {}", route.range)))
    }

    /// Adds or deletes a route that refuses packets for `range`, unless another route to it or to a part of it exists.
    pub async fn set_unreachable(&self, range: IpNet, protocol: u8, is_wanted: bool) -> Result<(), Error> {
        const LAST_METRIC: u32 = 1 << 30;
        let mut route = to(range);
        route.header.kind = RouteType::Unreachable;
        route.header.protocol = RouteProtocol::from(protocol);
        route.attributes.push(RouteAttribute::Priority(LAST_METRIC));

        let outcome = if is_wanted {
            allow(self.handle.route().add(route).execute().await, &[Error::EXISTS])
        } else {
            let missing = [Error::NO_PROCESS, Error::NO_ENTRY, Error::NOT_SUPPORTED];
            allow(self.handle.route().del(route).execute().await, &missing)
        };
        outcome.map_err(Error::refused(format!("changing the route that refuses {range}")))
    }

    pub async fn delete_route(&self, route: &Route, protocol: u8) -> Result<(), Error> {
        let deleted = self.handle.route().del(message(route, protocol)).execute().await;
        allow(deleted, &[Error::NO_PROCESS, Error::NO_ENTRY])
            .map_err(Error::refused(format!("deleting the route to {}", route.range)))
    }

    /// Deletes the routes of every type that have this protocol number.
    pub async fn delete_routes_of(&self, protocol: u8, family: Family) -> Result<(), Error> {
        let routes = self.handle.route().get(empty(family)).execute().try_collect::<Vec<_>>().await;
        for mut route in routes.map_err(Error::refused("listing routes"))? {
            if protocol_of(&route) == protocol {
                // The kernel refuses the flags that it reports itself, such as that for a link without a carrier.
                route.header.flags &= RouteFlags::Onlink;
                let deleted = self.handle.route().del(route).execute().await;
                allow(deleted, &[Error::NO_PROCESS, Error::NO_ENTRY]).map_err(Error::refused("deleting a route"))?;
            }
        }
        Ok(())
    }

    /// The index of the link on which `address` is a direct neighbour; `None` if it is behind a gateway or unreachable.
    pub async fn neighbour_link(&self, address: IpAddr) -> Result<Option<u32>, Error> {
        let Some(answer) = self.look_up(address, &[Error::UNREACHABLE]).await? else { return Ok(None) };
        let through =
            answer.attributes.iter().any(|a| matches!(a, RouteAttribute::Gateway(_) | RouteAttribute::Via(_)));
        Ok(if through { None } else { link_of(&answer) })
    }

    /// The link and the router for this machine's packets to `address`. `None` without a route, or if that refuses them.
    pub async fn next_hop(&self, address: IpAddr) -> Result<Option<(u32, Option<IpAddr>)>, Error> {
        // The errors of the routes `unreachable`, `prohibit` and `blackhole`.
        const REFUSALS: [i32; 4] = [Error::UNREACHABLE, 113, 13, 22];
        let Some(answer) = self.look_up(address, &REFUSALS).await? else { return Ok(None) };
        let router = answer.attributes.iter().find_map(|attribute| match attribute {
            RouteAttribute::Gateway(router) => plain(router),
            _ => None,
        });
        Ok(link_of(&answer).map(|link| (link, router)))
    }

    async fn look_up(&self, address: IpAddr, refusals: &[i32]) -> Result<Option<RouteMessage>, Error> {
        match self.handle.route().get(to(address.into())).execute().try_next().await {
            Err(error) if refusals.contains(&code_of(&error)) => Ok(None),
            answer => answer.map_err(Error::refused(format!("looking up the route to {address}"))),
        }
    }
}

fn empty(family: Family) -> RouteMessage {
    match family {
        Family::V4 => RouteMessageBuilder::<Ipv4Addr>::new().build(),
        Family::V6 => RouteMessageBuilder::<Ipv6Addr>::new().build(),
    }
}

fn to(range: IpNet) -> RouteMessage {
    let mut message = empty(range.family());
    message.header.destination_prefix_length = range.prefix_len();
    message.attributes.push(RouteAttribute::Destination(range.network().into()));
    message
}

/// A route without a gateway.
fn direct(range: IpNet, link: u32) -> RouteMessage {
    let mut message = to(range);
    message.header.scope = RouteScope::Link;
    message.attributes.push(RouteAttribute::Oif(link));
    message
}

pub(crate) fn through(gateway: IpAddr, range: IpNet, link: u32) -> RouteMessage {
    let mut message = to(range);
    message.attributes.extend([RouteAttribute::Gateway(gateway.into()), RouteAttribute::Oif(link)]);
    message
}

fn message(route: &Route, protocol: u8) -> RouteMessage {
    let mut message = match route.gateway {
        Some(gateway) => through(gateway, route.range, route.link),
        None => direct(route.range, route.link),
    };
    message.header.protocol = RouteProtocol::from(protocol);
    if route.onlink {
        message.header.flags |= RouteFlags::Onlink;
    }
    message
}

pub(crate) fn protocol_of(message: &RouteMessage) -> u8 {
    message.header.protocol.into()
}

fn link_of(message: &RouteMessage) -> Option<u32> {
    message.attributes.iter().find_map(|a| if let RouteAttribute::Oif(index) = a { Some(*index) } else { None })
}

/// Decodes a route of the main table that has a single link, like ours.
fn describe(message: &RouteMessage) -> Option<Route> {
    if message.header.table != RouteHeader::RT_TABLE_MAIN || message.header.kind != RouteType::Unicast {
        return None;
    }
    let address = |attribute: &RouteAttribute| match attribute {
        RouteAttribute::Destination(address) => Some((true, plain(address)?)),
        RouteAttribute::Gateway(address) => Some((false, plain(address)?)),
        _ => None,
    };
    let mut addresses = message.attributes.iter().filter_map(address);
    let destination = addresses.clone().find(|(is_destination, _)| *is_destination)?.1;
    let gateway = addresses.find(|(is_destination, _)| !is_destination).map(|(_, gateway)| gateway);
    Some(Route {
        range: IpNet::new(destination, message.header.destination_prefix_length).ok()?,
        gateway,
        link: link_of(message)?,
        onlink: message.header.flags.contains(RouteFlags::Onlink),
    })
}

fn plain(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some(IpAddr::V4(*address)),
        RouteAddress::Inet6(address) => Some(IpAddr::V6(*address)),
        _ => None,
    }
}

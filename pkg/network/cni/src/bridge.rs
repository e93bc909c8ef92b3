//! The bridge that connects the pods of a node.

use families::{Family, PerFamily};
use ipnet::IpNet;
use netlink::{Link, Mac};

use crate::{Error, sysctl};

/// Returns the bridge, up and with the gateways' addresses; creates it if missing.
pub fn ensure(name: &str, gateways: &PerFamily<IpNet>, mtu: Option<u32>) -> Result<Link, Error> {
    let mac = Mac::of(gateways.primary().addr());
    let bridge = netlink::block_on(async |netlink| netlink.ensure_bridge(name, mac, mtu).await)?;
    if gateways.get(Family::V6).is_some() {
        sysctl::prepare_bridge(name)?;
    }
    netlink::block_on(async |netlink| {
        for gateway in gateways.iter() {
            netlink.add_address(bridge.index, *gateway).await?;
        }
        netlink.set_up(bridge.index).await
    })?;
    Ok(bridge)
}

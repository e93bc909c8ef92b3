//! Chooses a node's addresses from its flags and its machine.

use std::net::IpAddr;

use anyhow::Context as _;
use config::NodeOptions;
use families::{Family, PerFamily};
use host::identity;
use migrations::InertAddressFlags;

/// The flags of this start, for [`migrations::upgrade`].
pub fn present_flags(options: &NodeOptions, advertise_address: Option<IpAddr>) -> InertAddressFlags {
    InertAddressFlags {
        flannel_iface: options.flannel_iface.clone(),
        node_external_ip: options.node_external_ip.clone(),
        advertise_address,
    }
}

/// The interface that gives the node its addresses.
pub fn interface<'a>(options: &'a NodeOptions, inert: &InertAddressFlags) -> Option<&'a str> {
    if options.node_ip.is_some() || options.flannel_iface == inert.flannel_iface {
        return None;
    }
    options.flannel_iface.as_deref()
}

/// The addresses of `--node-ip`, of `--flannel-iface`, or else of the machine's routes. `server` is the URL that it joins.
pub fn of_node(
    options: &NodeOptions,
    inert: &InertAddressFlags,
    families: impl Iterator<Item = Family>,
    server: Option<&str>,
) -> anyhow::Result<PerFamily<IpAddr>> {
    let Some(name) = interface(options, inert) else {
        return identity::node_addresses(options.node_ip, families, server);
    };
    host::interfaces::addresses_of(name, families).with_context(|| {
        format!(
            "--flannel-iface {name}: this interface is missing, is down, or has no address of the cluster's family; set \
             it up, or give --node-ip"
        )
    })
}

/// Whether the flags leave the node's addresses to its machine.
pub fn follows_machine(options: &NodeOptions, bind_address: IpAddr) -> bool {
    options.node_ip.is_none() && bind_address.is_unspecified()
}

//! The names and addresses of this machine and process.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

use anyhow::{Context as _, bail};
use component_base::durable;
use families::{Family, HasFamily as _, PerFamily};

use crate::interfaces;

/// Nothing is sent to these addresses. Connecting a UDP socket to one shows which of our addresses the default route uses.
const ROUTE_PROBE_V4: &str = "192.0.2.1:9";
const ROUTE_PROBE_V6: &str = "[2001:db8::1]:9";

/// The host name as a node name: in lower case, as DNS requires.
fn host_name() -> anyhow::Result<String> {
    let name = rustix::system::uname().nodename().to_string_lossy().trim().to_lowercase();
    if name.is_empty() || name == "(none)" {
        bail!("this machine has no host name; give --node-name");
    }
    Ok(name)
}

/// The node's name: `given`, or else the host name. It must be valid as the name of a Node.
pub fn node_name(given: Option<&str>) -> anyhow::Result<String> {
    let name = match given {
        Some(name) => name.to_owned(),
        None => host_name()?,
    };
    if let Some(problem) = apimachinery::validation::is_dns1123_subdomain(&name).first() {
        bail!("invalid node name {name:?}: {problem}; give another with --node-name");
    }
    Ok(name)
}

/// The node's addresses: `given`, or one for each family of the cluster that this machine has. A machine without any has
/// loopback, unless it joins another machine at the URL `server`.
pub fn node_addresses(
    given: Option<PerFamily<IpAddr>>,
    families: impl Iterator<Item = Family>,
    server: Option<&str>,
) -> anyhow::Result<PerFamily<IpAddr>> {
    if let Some(given) = given {
        return Ok(given);
    }
    let servers = std::cell::LazyCell::new(|| server.and_then(resolve).unwrap_or_default());
    let mut found = families.filter_map(|family| {
        let probe = if family == Family::V4 { ROUTE_PROBE_V4 } else { ROUTE_PROBE_V6 };
        let address = source_towards(probe.parse().ok()?).or_else(|| {
            let server = servers.iter().find(|server| server.ip().family() == family);
            // The server's address may be a virtual one that this machine holds right now.
            let source = server.and_then(|server| source_towards(*server).filter(|source| *source != server.ip()));
            interfaces::address(family, source)
        });
        address.map(lasting)
    });
    let Some(primary) = found.next() else {
        if server.is_some() && !servers.iter().any(|server| server.ip().is_loopback()) {
            bail!("this machine has no address that other nodes can reach; set up its network or give --node-ip");
        }
        return Ok(IpAddr::from(Ipv4Addr::LOCALHOST).into());
    };
    Ok(PerFamily::new(primary, found.next()).unwrap_or_else(|| primary.into()))
}

fn resolve(url: &str) -> Option<Vec<SocketAddr>> {
    let url: http::Uri = url.parse().ok()?;
    let host = url.host()?.trim_matches(['[', ']']);
    Some((host, url.port_u16().unwrap_or(443)).to_socket_addrs().ok()?.collect())
}

/// The address that the route to `target` uses.
fn source_towards(target: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|address| !address.is_unspecified())
}

fn lasting(address: IpAddr) -> IpAddr {
    let IpAddr::V6(address) = address else { return address };
    lasting_address(&std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default(), address).into()
}

/// Outgoing connections may use a temporary address (RFC 8981), which is replaced every day. Returns the lasting address
/// beside it, from the kernel's list.
fn lasting_address(interfaces: &str, routed: Ipv6Addr) -> Ipv6Addr {
    /// Temporary, failed, deprecated or tentative.
    const UNFIT: u8 = 0x01 | 0x08 | 0x20 | 0x40;
    let parsed = interfaces.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [address, _, _, scope, flags, interface] = fields[..] else { return None };
        let address = Ipv6Addr::from(u128::from_str_radix(address, 16).ok()?);
        let is_fit = scope == "00" && u8::from_str_radix(flags, 16).ok()? & UNFIT == 0;
        Some((address, is_fit, interface))
    });
    let interface = parsed.clone().find(|(address, ..)| *address == routed).map(|(.., interface)| interface);
    let is_near = |address: &Ipv6Addr| address.segments()[..4] == routed.segments()[..4];
    let mut fit = parsed.filter(|(_, is_fit, own)| *is_fit && Some(*own) == interface).map(|(address, ..)| address);
    fit.clone().find(|address| *address == routed).or_else(|| fit.find(is_near)).unwrap_or(routed)
}

/// A new identity, which distinguishes this process from others that want the same Lease.
pub fn lease_identity() -> String {
    let host = host_name().unwrap_or_else(|_| "unknown".to_owned());
    format!("{host}_{}", uuid::Uuid::new_v4())
}

/// The identity of the server with this data directory, kept in `file`. After a crash its scheduler and controllers resume
/// at once, instead of waiting until their own Leases expire. The store's lock prevents a second process on the directory.
pub fn saved_lease_identity(file: &Path) -> anyhow::Result<String> {
    if let Ok(text) = std::fs::read_to_string(file)
        && !text.trim().is_empty()
    {
        return Ok(text.trim().to_owned());
    }
    let identity = lease_identity();
    durable::write_private(file, identity.as_bytes()).with_context(|| file.display().to_string())?;
    Ok(identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_address_gives_way_to_the_lasting_one() {
        let interfaces = "\
            20010db8000000010000000000000abc 02 40 00 01 eth0\n\
            20010db8000000020000000000000001 02 40 00 80 eth0\n\
            20010db8000000010000000000000001 03 40 00 80 eth1\n\
            20010db800000001021122fffe334455 02 40 00 80 eth0\n\
            fe80000000000000021122fffe334455 02 40 20 80 eth0\n\
            20010db8000000030000000000000abc 04 40 00 01 eth2\n";
        for (routed, lasting) in [
            ("2001:db8:0:1::abc", "2001:db8:0:1:211:22ff:fe33:4455"),
            ("2001:db8:0:2::1", "2001:db8:0:2::1"),
            // Without another address, the temporary one must do.
            ("2001:db8:0:3::abc", "2001:db8:0:3::abc"),
            ("2001:db8::1", "2001:db8::1"),
        ] {
            assert_eq!(lasting_address(interfaces, routed.parse().unwrap()).to_string(), lasting);
        }
    }
}

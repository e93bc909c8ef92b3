//! Kernel settings under `/proc/sys`, of the network namespace of the calling thread.

use std::fs;
use std::path::Path;

use families::Family;

use crate::Error;

const IPV6: &str = "/proc/sys/net/ipv6";
const FORWARD_IPV4: &str = "net/ipv4/ip_forward";
const FORWARD_IPV6: &str = "net/ipv6/conf/all/forwarding";
const SEND_REDIRECTS: &str = "net/ipv4/conf/all/send_redirects";

pub fn set(name: &str, value: &str) -> Result<(), Error> {
    let path = Path::new("/proc/sys").join(name);
    // In a container, /proc/sys may be read-only but already have the right value.
    if fs::read_to_string(&path).is_ok_and(|current| current.trim() == value) {
        return Ok(());
    }
    fs::write(&path, value).map_err(Error::io(format!("setting sysctl {}={value}", name.replace('/', "."))))
}

/// Lets the machine forward packets of a family.
pub fn forward(family: Family) -> Result<(), Error> {
    match family {
        Family::V4 => {
            set(FORWARD_IPV4, "1")?;
            set(SEND_REDIRECTS, "0")
        }
        Family::V6 if !Path::new(IPV6).exists() => Err(Error::NoIpv6),
        Family::V6 => {
            keep_router_advertisements()?;
            set(FORWARD_IPV6, "1")
        }
    }
}

/// A machine that forwards packets ignores router advertisements and drops the default routes that it has from them,
/// unless `accept_ra` is 2. Sets that for the interfaces that accept them now.
fn keep_router_advertisements() -> Result<(), Error> {
    accepting_router_advertisements()?.iter().try_for_each(|name| set(name, "2"))
}

/// The names of the settings `accept_ra` that would lose their effect.
fn accepting_router_advertisements() -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    let failed = || Error::io(format!("reading {IPV6}/conf"));
    for interface in fs::read_dir(format!("{IPV6}/conf")).map_err(failed())? {
        let name = interface.map_err(failed())?.file_name();
        let Some(name) = name.to_str().filter(|name| !["all", "default"].contains(name)) else { continue };
        let is = |setting: &str, value: &str| {
            let current = fs::read_to_string(format!("{IPV6}/conf/{name}/{setting}"));
            current.is_ok_and(|current| current.trim() == value)
        };
        if is("forwarding", "0") && is("accept_ra", "1") {
            names.push(format!("net/ipv6/conf/{name}/accept_ra"));
        }
    }
    Ok(names)
}

/// The machine's settings that the pod network of a family is going to change, with their present values, in the order in
/// which to put them back.
pub fn undo_list(family: Family) -> Vec<(String, String)> {
    let read = |name: &str| {
        Some((name.to_owned(), fs::read_to_string(Path::new("/proc/sys").join(name)).ok()?.trim().to_owned()))
    };
    let unless = |name, wanted: &str| read(name).filter(|(_, value)| value != wanted);
    match family {
        Family::V4 => {
            // Each change of forwarding overwrites accept_redirects.
            let forwarding = unless(FORWARD_IPV4, "1").zip(read("net/ipv4/conf/all/accept_redirects"));
            forwarding.into_iter().flat_map(<[_; 2]>::from).chain(unless(SEND_REDIRECTS, "0")).collect()
        }
        Family::V6 => {
            let accepting = accepting_router_advertisements().unwrap_or_default();
            unless(FORWARD_IPV6, "1").into_iter().chain(accepting.iter().filter_map(|name| read(name))).collect()
        }
    }
}

/// Turns `route_localnet` off if version 0.6.0 has turned it on. Call this before that version's rules go, which guard the
/// machine's 127.0.0.1 against its neighbours. That version has recorded the machine's own value in `run_dir`.
pub fn put_back_route_localnet(run_dir: &Path) -> Result<(), Error> {
    let record = run_dir.join("route_localnet");
    let was_off = match fs::read_to_string(&record) {
        Ok(own_value) => own_value.trim() == "0",
        Err(_) => nft::has_rules("ip coracle_proxy guard-loopback") == Some(true),
    };
    if was_off {
        set("net/ipv4/conf/all/route_localnet", "0")?;
    }
    // Usually there is none.
    let _ = fs::remove_file(record);
    Ok(())
}

/// Prepares the bridge of the pods for IPv6. Its addresses work at once, also the link-local one, by which it looks for
/// pods; and a pod cannot pose as the machine's router.
pub fn prepare_bridge(name: &str) -> Result<(), Error> {
    set_all(&format!("net/ipv6/conf/{name}"), &[("disable_ipv6", "0"), ("accept_dad", "0"), ("accept_ra", "0")])
}

/// Prepares the interface of a pod, from inside its namespace.
pub fn prepare_pod(interface: &str, family: Family) -> Result<(), Error> {
    match family {
        Family::V4 => {
            let settings = [("arp_notify", "1"), ("accept_redirects", "0")];
            set_all(&format!("net/ipv4/conf/{interface}"), &settings)?;
            set("net/ipv4/conf/all/accept_redirects", "0")
        }
        Family::V6 => {
            // New namespaces may inherit from the machine that IPv6 is off.
            set("net/ipv6/conf/lo/disable_ipv6", "0")?;
            // A namespace inherits forwarding only for IPv4. k3s makes it inherit both, and VPN servers rely on that.
            set(FORWARD_IPV6, "1")?;
            let settings = [
                ("disable_ipv6", "0"),
                ("accept_dad", "0"),
                ("accept_ra", "0"),
                ("accept_redirects", "0"),
                ("ndisc_notify", "1"),
            ];
            set_all(&format!("net/ipv6/conf/{interface}"), &settings)
        }
    }
}

fn set_all(directory: &str, settings: &[(&str, &str)]) -> Result<(), Error> {
    settings.iter().try_for_each(|(name, value)| set(&format!("{directory}/{name}"), value))
}

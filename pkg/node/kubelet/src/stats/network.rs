//! The traffic of a network namespace.

use std::collections::HashMap;

use procfs::net::{DeviceStatus, RouteEntry};
use procfs::process::Process;

/// The interface of every pod, and the only one that upstream takes for the main one.
const USUAL: &str = "eth0";

pub struct NetworkSample {
    /// Without the loopback interface and the machine's ends of pods.
    pub interfaces: Vec<InterfaceCounters>,
    main: String,
}

#[derive(Debug, PartialEq)]
pub struct InterfaceCounters {
    pub name: String,
    pub received: TrafficCounters,
    pub sent: TrafficCounters,
}

#[derive(Debug, PartialEq)]
pub struct TrafficCounters {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

impl NetworkSample {
    pub fn of_process(id: u32) -> Option<Self> {
        let devices = Process::new(id.cast_signed()).ok()?.dev_status().ok()?;
        Some(Self { interfaces: interfaces(devices), main: USUAL.to_owned() })
    }

    /// Few machines still have an `eth0`, so the default route names the main interface.
    pub fn of_machine() -> Option<Self> {
        let main =
            procfs::net::route().ok()?.into_iter().find(is_default).map_or(USUAL.to_owned(), |route| route.iface);
        Some(Self { interfaces: interfaces(procfs::net::dev_status().ok()?), main })
    }

    pub fn main_interface(&self) -> Option<&InterfaceCounters> {
        self.interfaces.iter().find(|interface| interface.name == self.main).or(self.interfaces.first())
    }
}

/// In the order of their names.
fn interfaces(devices: HashMap<String, DeviceStatus>) -> Vec<InterfaceCounters> {
    let shown = devices.into_values().filter(|device| device.name != "lo" && !device.name.starts_with("veth"));
    let mut all = Vec::from_iter(shown.map(InterfaceCounters::from));
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}

impl From<DeviceStatus> for InterfaceCounters {
    fn from(device: DeviceStatus) -> Self {
        let received = TrafficCounters {
            bytes: device.recv_bytes,
            packets: device.recv_packets,
            errors: device.recv_errs,
            dropped: device.recv_drop,
        };
        let sent = TrafficCounters {
            bytes: device.sent_bytes,
            packets: device.sent_packets,
            errors: device.sent_errs,
            dropped: device.sent_drop,
        };
        Self { name: device.name, received, sent }
    }
}

/// The kernel lists the best route to a destination first. A VPN's route for half of all addresses has the same destination.
fn is_default(route: &RouteEntry) -> bool {
    route.destination.is_unspecified() && route.mask.is_unspecified()
}

#[cfg(test)]
mod tests {
    use procfs::FromRead as _;
    use procfs::net::{InterfaceDeviceStatus, RouteEntries};

    use super::*;

    #[test]
    fn interfaces_are_read_without_loopback() {
        let counts = "1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0";
        let text = format!("Inter-|\n face |\n    lo: {counts}\n  eth0: {counts}\nveth1: {counts}\n");
        let devices = InterfaceDeviceStatus::from_read(text.as_bytes()).unwrap().0;
        let received = TrafficCounters { bytes: 1, packets: 2, errors: 3, dropped: 4 };
        let sent = TrafficCounters { bytes: 5, packets: 6, errors: 7, dropped: 8 };
        assert_eq!(interfaces(devices), [InterfaceCounters { name: "eth0".to_owned(), received, sent }]);
    }

    #[test]
    fn the_half_route_of_a_vpn_is_no_default_route() {
        let text = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                    tun0 00000000 0100080A 0003 0 0 0 00000080 0 0 0\n\
                    enp1s0 00000000 010200C0 0003 0 0 100 00000000 0 0 0\n";
        let routes = RouteEntries::from_read(text.as_bytes()).unwrap().0;
        assert_eq!(routes.into_iter().find(is_default).unwrap().iface, "enp1s0");
    }
}

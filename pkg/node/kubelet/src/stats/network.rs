//! The traffic of a network namespace.

use std::fs::read_to_string;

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
        let text = read_to_string(format!("/proc/{id}/net/dev")).ok()?;
        Some(Self { interfaces: interfaces(&text), main: USUAL.to_owned() })
    }

    /// Few machines still have an `eth0`, so the default route names the main interface.
    pub fn of_machine() -> Option<Self> {
        let read = |file| read_to_string(format!("/proc/self/net/{file}"));
        let interfaces = interfaces(&read("dev").ok()?);
        let main = with_default_route(&read("route").unwrap_or_default()).unwrap_or(USUAL).to_owned();
        Some(Self { interfaces, main })
    }

    pub fn main_interface(&self) -> Option<&InterfaceCounters> {
        self.interfaces.iter().find(|interface| interface.name == self.main).or(self.interfaces.first())
    }
}

/// Reads `/proc/<pid>/net/dev`.
fn interfaces(text: &str) -> Vec<InterfaceCounters> {
    let lines = text.lines().filter_map(|line| line.trim_start().split_once(':'));
    let shown = lines.filter(|(name, _)| *name != "lo" && !name.starts_with("veth"));
    let read = |(name, counts): (&str, &str)| {
        let counts: Vec<u64> = counts.split_whitespace().flat_map(str::parse).collect();
        let from = |column: usize| {
            let &[bytes, packets, errors, dropped] = counts.get(column..)?.first_chunk::<4>()?;
            Some(TrafficCounters { bytes, packets, errors, dropped })
        };
        Some(InterfaceCounters { name: name.to_owned(), received: from(0)?, sent: from(8)? })
    };
    shown.filter_map(read).collect()
}

/// Reads `/proc/<pid>/net/route`, in which the best route to a destination comes first.
fn with_default_route(text: &str) -> Option<&str> {
    text.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, "00000000", _, _, _, _, _, "00000000", ..] => Some(name),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_are_read_without_loopback() {
        let counts = "1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0";
        let text = format!("Inter-|  Receive |  Transmit\n    lo: {counts}\n  eth0: {counts}\nveth1: {counts}\n");
        let received = TrafficCounters { bytes: 1, packets: 2, errors: 3, dropped: 4 };
        let sent = TrafficCounters { bytes: 5, packets: 6, errors: 7, dropped: 8 };
        assert_eq!(interfaces(&text), [InterfaceCounters { name: "eth0".to_owned(), received, sent }]);
    }

    #[test]
    fn the_half_route_of_a_vpn_is_no_default_route() {
        let text = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n\
                    tun0\t00000000\t0100080A\t0003\t0\t0\t0\t00000080\t0\n\
                    enp1s0\t00000000\t010200C0\t0003\t0\t0\t100\t00000000\t0\n";
        assert_eq!(with_default_route(text), Some("enp1s0"));
    }
}

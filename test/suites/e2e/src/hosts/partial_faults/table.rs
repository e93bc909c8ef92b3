//! The partial faults, each with the result that it must have.

use self::Damage::{Clock, Inbound, Outbound, Paused, Shell};
use self::Expected::{Named, NamedAndAvoided};
use self::Victim::{Agent, Follower, Leader};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Victim {
    Agent,
    Leader,
    Follower,
}

pub enum Damage {
    /// The machine drops the packets that match this nftables expression.
    Inbound(&'static str),
    Outbound(&'static str),
    /// The commands for the fault and for its repair.
    Shell(&'static str, &'static str),
    /// The process of this name hangs.
    Paused(&'static str),
    /// The clock is so many seconds ahead.
    Clock(i64),
}

pub enum Expected {
    /// A problem has the machine's name and this text.
    Named(&'static str),
    /// New pods stay away too.
    NamedAndAvoided(&'static str),
}

pub type Row = (&'static str, Victim, Damage, Expected);

const READ_ONLY: Damage = Shell(
    "mount --make-private /var/lib/coracle; mount -o bind,ro /var/lib/coracle/agent /var/lib/coracle/agent",
    "umount --lazy /var/lib/coracle/agent; mount --make-shared /var/lib/coracle",
);
const FULL: Damage = Shell("! cat /dev/zero >/var/lib/coracle/filler", "rm /var/lib/coracle/filler");
const LOSSY: Damage = Inbound("iifname eth0 numgen random mod 100 < 30");
/// Large TCP segments pass, as they do where the machines learn the path's size.
const SMALL_PATH: Damage = Inbound("udp dport 8472 meta length > 1280");

pub const OF_PORTS: &[Row] = &[
    ("API port, inbound", Follower, Inbound("iifname eth0 tcp dport 6443"), Named(":6443")),
    ("API port, outbound", Follower, Outbound("oifname eth0 tcp dport 6443"), Named(":6443")),
    ("API port, outbound", Agent, Outbound("tcp dport 6443"), NamedAndAvoided("heartbeats")),
    ("store port, inbound", Follower, Inbound("tcp dport 2380"), Named(":2380")),
    ("store port, outbound", Follower, Outbound("tcp dport 2380"), Named(":2380")),
    ("store port, inbound", Leader, Inbound("tcp dport 2380"), Named(":2380")),
    ("store port, outbound", Leader, Outbound("tcp dport 2380"), Named(":2380")),
    ("DNS port, inbound", Agent, Inbound("meta l4proto { tcp, udp } th dport 10053"), Named("10053")),
    ("dead resolver", Agent, Outbound("oifname eth0 meta l4proto { tcp, udp } th dport 53"), Named("172.30.8.1")),
];

/// The scenarios in `cut_off` close the pod port for inbound packets.
pub const OF_LINKS: &[Row] = &[
    ("pod port, outbound", Agent, Outbound("udp dport 8472"), NamedAndAvoided("8472")),
    ("small MTU", Agent, SMALL_PATH, Named("1230")),
    ("lossy link", Agent, LOSSY, Named("packets")),
    ("lossy link", Follower, LOSSY, Named("packets")),
];

pub const OF_MACHINES: &[Row] = &[
    ("read-only disk", Agent, READ_ONLY, NamedAndAvoided("is read-only")),
    ("clock ahead", Agent, Clock(3600), Named("s ahead")),
    ("clock behind", Follower, Clock(-120), Named("s behind")),
    ("hung runtime", Agent, Paused("containerd"), NamedAndAvoided("container runtime")),
    ("hung Coracle", Agent, Paused("coracle"), NamedAndAvoided("heartbeats")),
    ("hung Coracle", Follower, Paused("coracle"), Named("silent")),
    ("full disk", Agent, FULL, NamedAndAvoided("disk")),
];

/// Even with all of these at once, clients notice nothing, and the status stays clean.
pub const HARMLESS: &[(Victim, Damage)] = &[
    (Agent, Inbound("iifname eth0 tcp dport 10250")),
    (Follower, Inbound("iifname eth0 tcp dport 10250")),
    (Leader, Outbound("oifname eth0 tcp dport 10250")),
    (Agent, Inbound("icmp type echo-request")),
    (Leader, Outbound("icmp type echo-request")),
];

//! The plugin with real network namespaces: one is the node, one the outside world, the others are pods.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cni::firewall::{Firewalls, Port};
use cni::perimeter::Entrances;
use netns::{ip, privileged};
use serde_json::{Value, json};

struct Namespaces {
    prefix: String,
    names: Vec<&'static str>,
}

impl Namespaces {
    fn new(names: &[&'static str]) -> Self {
        let prefix = format!("cni{}", std::process::id());
        for name in names {
            ip(&format!("netns add {prefix}{name}"));
        }
        Self { prefix, names: names.to_vec() }
    }

    fn path(&self, name: &str) -> PathBuf {
        format!("/var/run/netns/{}{name}", self.prefix).into()
    }

    /// Runs `work` on a thread inside the namespace.
    fn within<T: Send>(&self, name: &str, work: impl FnOnce() -> T + Send) -> T {
        netns::within(&format!("{}{name}", self.prefix), work)
    }

    fn shell(&self, name: &str, commands: &str) {
        self.within(name, || netns::run("sh", &["-e"], commands));
    }

    /// The client address that a server at `listen` in `server` sees when `client` connects to `to`; `None` if the
    /// connection fails.
    fn seen_by(&self, server: &str, listen: &str, client: &str, to: &str) -> Option<IpAddr> {
        let listener = self.within(server, || TcpListener::bind(listen).unwrap());
        let to: SocketAddr = to.parse().unwrap();
        std::thread::scope(|scope| {
            let accepted = scope.spawn(move || {
                let (mut stream, peer) = listener.accept().unwrap();
                stream.write_all(b"hi").unwrap();
                peer.ip()
            });
            let connected = self.within(client, || {
                let mut stream = TcpStream::connect_timeout(&to, Duration::from_secs(3)).ok()?;
                stream.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
                let mut text = String::new();
                stream.read_to_string(&mut text).ok().filter(|_| text == "hi")
            });
            if connected.is_none() {
                // Unblocks the server's thread.
                let loopback = listen.replace("0.0.0.0", "127.0.0.1").replace("[::]", "[::1]");
                let _ = self.within(server, || TcpStream::connect(loopback));
            }
            let peer = accepted.join().unwrap();
            connected.map(|_| peer)
        })
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for name in &self.names {
            let _ = Command::new("ip").args(["netns", "del", &format!("{}{name}", self.prefix)]).status();
        }
    }
}

/// The node: its options, and the plugin called like the runtime calls it.
struct Node<'a> {
    namespaces: &'a Namespaces,
    options: cni::NodeNetworkOptions,
}

impl Node<'_> {
    fn call(&self, command: &str, pod: &str, ports: Value) -> Result<Option<Value>, cni::Error> {
        self.call_with(command, pod, json!({ "portMappings": ports }))
    }

    fn call_with(&self, command: &str, pod: &str, runtime_config: Value) -> Result<Option<Value>, cni::Error> {
        let text = std::fs::read(self.options.conf_dir.join(cni::CONFLIST)).unwrap();
        let mut config = serde_json::from_slice::<Value>(&text).unwrap()["plugins"][0].take();
        config["runtimeConfig"] = runtime_config;
        let netns = self.namespaces.path(pod).display().to_string();
        let variable = |name: &str| match name {
            "CNI_COMMAND" => Some(command.to_owned()),
            "CNI_CONTAINERID" => Some(format!("id-{pod}")),
            "CNI_IFNAME" => Some("eth0".to_owned()),
            "CNI_NETNS" => Some(netns.clone()),
            _ => None,
        };
        let config = config.to_string();
        self.namespaces.within("node", || cni::plugin::run(variable, config.as_bytes()))
    }
}

/// A node with an uplink to the world, and namespaces for pods.
fn spaces(pods: &[&'static str]) -> Namespaces {
    let spaces = Namespaces::new(&[&["node", "world"], pods].concat());
    let [node, world] = ["node", "world"].map(|name| format!("{}{name}", spaces.prefix));
    ip(&format!("-n {node} link add up0 type veth peer name up0 netns {world}"));
    for (space, number) in [(&node, 1), (&world, 2)] {
        ip(&format!("-n {space} addr add 172.20.0.{number}/24 dev up0"));
        ip(&format!("-n {space} addr add 2001:db8:20::{number}/64 dev up0 nodad"));
        ip(&format!("-n {space} link set up0 up"));
        ip(&format!("-n {space} link set lo up"));
    }
    spaces
}

fn options(dir: &Path, pods: &str, cluster: &str, services: &str) -> cni::NodeNetworkOptions {
    cni::NodeNetworkOptions {
        bin_dir: dir.join("bin"),
        conf_dir: dir.join("conf"),
        data_dir: dir.join("data"),
        pod_cidrs: pods.parse().unwrap(),
        cluster_cidr: cluster.parse().unwrap(),
        service_cidr: Some(services.parse().unwrap()),
        bridge: "cni0".into(),
        mtu: Some(1400),
        entrances: Entrances { routed_networks: Vec::new(), tunnels: Some(Vec::new()) },
        confinement: None,
    }
}

/// Sets the node up as its components do. Pods may use its port 80.
fn configure(options: &cni::NodeNetworkOptions) -> Result<(), cni::Error> {
    for firewalls in Firewalls::read(&options.cluster_cidr, None, &options.data_dir).unwrap() {
        firewalls.enforce(&options.bridge, &[Port::tcp(80)].into())?;
    }
    cni::firewall::open_iptables(&options.cluster_cidr);
    cni::configure(options)
}

#[test]
fn pods_reach_each_other_the_world_and_are_reached_by_host_ports() {
    if !privileged() {
        return;
    }
    let spaces = spaces(&["a", "b"]);
    let node_ns = format!("{}node", spaces.prefix);
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), "10.99.1.0/24", "10.99.0.0/16", "10.43.0.0/16");
    spaces.within("node", || configure(&options)).unwrap();
    assert!(options.bin_dir.join(cni::PLUGIN).exists() && options.bin_dir.join("loopback").exists());
    let node = Node { namespaces: &spaces, options };

    let ports = json!([{ "hostPort": 8081, "containerPort": 80, "protocol": "tcp" }]);
    let result = node.call("ADD", "a", ports.clone()).unwrap().unwrap();
    assert_eq!(result["ips"][0]["address"], "10.99.1.2/24");
    assert_eq!(result["interfaces"][2]["name"], "eth0");
    assert_eq!(result["interfaces"][2]["mac"], "0a:58:0a:63:01:02");
    node.call("ADD", "b", json!([])).unwrap();
    node.call("CHECK", "a", json!([])).unwrap();
    let taken = node.call("ADD", "b", ports.clone()).expect_err("the host port is taken");
    assert_eq!(taken.to_json("1.0.0")["code"], 102);
    node.call("ADD", "b", json!([])).unwrap();

    let address = |text: &str| Some(text.parse::<IpAddr>().unwrap());
    // Pod b gets a new address: the failed attempt before freed the first one.
    let b = node.call("ADD", "b", json!([])).unwrap().unwrap()["ips"][0]["address"].as_str().unwrap().to_owned();
    let b = b.trim_end_matches("/24");
    assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "b", "10.99.1.2:80"), address(b), "pod to pod keeps the source");
    assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "node", "10.99.1.2:80"), address("10.99.1.1"), "node to pod");
    assert_eq!(spaces.seen_by("world", "0.0.0.0:80", "a", "172.20.0.2:80"), address("172.20.0.1"), "masqueraded");
    assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "world", "172.20.0.1:8081"), address("172.20.0.2"), "host port");
    assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "b", "172.20.0.1:8081"), address(b), "host port from a pod");
    assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "node", "127.0.0.1:8081"), address("10.99.1.1"), "from loopback");
    assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "a", "172.20.0.1:8081"), address("10.99.1.1"), "hairpin");

    // A firewall that drops forwarded packets, as Docker sets it up. (Only where iptables is installed.)
    let policy = ["netns", "exec", &node_ns, "iptables", "-P", "FORWARD", "DROP"];
    if Command::new("ip").args(policy).output().is_ok_and(|output| output.status.success()) {
        assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "b", "10.99.1.2:80"), None, "dropped by the firewall");
    }
    // A restart of the node's process recreates the rules and keeps the host ports of running pods.
    spaces.within("node", || configure(&node.options)).unwrap();
    assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "world", "172.20.0.1:8081"), address("172.20.0.2"), "after restart");
    assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "b", "10.99.1.2:80"), address(b), "pods are let through");

    // The next start frees orphaned reservations once they are old enough.
    let leaked = node.options.data_dir.join("10.99.1.77");
    std::fs::write(&leaked, "id-gone\neth0").unwrap();
    spaces.within("node", || configure(&node.options)).unwrap();
    assert!(leaked.exists(), "it may be in the making");
    let old = std::time::SystemTime::now() - Duration::from_secs(3600);
    File::options().write(true).open(&leaked).unwrap().set_modified(old).unwrap();
    spaces.within("node", || configure(&node.options)).unwrap();
    assert!(!leaked.exists());
    node.call("CHECK", "a", json!([])).expect("what is in use stays");

    node.call("DEL", "a", json!([])).unwrap();
    node.call("DEL", "a", json!([])).expect("twice is no error");
    assert!(node.call("CHECK", "a", json!([])).is_err());
    node.call("ADD", "a", ports).expect("the host port is free again");

    // The node gets another range, and another node gets the old one: no route to it may remain here.
    let other =
        cni::NodeNetworkOptions { pod_cidrs: "10.99.2.0/24".parse().unwrap(), mtu: Some(1350), ..node.options.clone() };
    spaces.within("node", || configure(&other)).unwrap();
    let shown = ip(&format!("-n {node_ns} route show"));
    assert!(shown.contains("10.99.2.0/24 dev cni0") && !shown.contains("10.99.1.0/24"), "{shown}");
    assert!(shown.contains("10.43.0.0/16 dev cni0"), "{shown}");
    assert!(ip(&format!("-n {node_ns} link show cni0")).contains("mtu 1350"));
}

/// A dual-stack node with the pods `a` and `b`. `prepare` runs on the node before they start.
fn with_two_pods(prepare: &str, test: impl FnOnce(&Namespaces, &Node<'_>)) {
    let spaces = spaces(&["a", "b"]);
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), "10.99.1.0/24,fd00:99:0:1::/64", "10.99.0.0/16,fd00:99::/56", "10.43.0.0/16");
    spaces.within("node", || configure(&options)).unwrap();
    spaces.shell("node", prepare);

    let node = Node { namespaces: &spaces, options };
    for pod in ["a", "b"] {
        node.call("ADD", pod, json!([])).unwrap();
    }
    test(&spaces, &node);
}

#[test]
fn pods_have_the_addresses_and_routes_of_flannel() {
    if !privileged() {
        return;
    }
    with_two_pods("", |spaces, _| {
        let routes = |family: &str| {
            let shown = ip(&format!("{family} -n {}a route show", spaces.prefix));
            let heads = shown.lines().map(|line| line.split(" dev eth0").next().unwrap().to_owned());
            heads.collect::<Vec<_>>()
        };
        assert_eq!(routes("-4"), ["default via 10.99.1.1", "10.99.0.0/16 via 10.99.1.1", "10.99.1.0/24"]);
        let via = "via fd00:99:0:1::1";
        assert_eq!(
            routes("-6"),
            ["fd00:99:0:1::/64", &format!("fd00:99::/56 {via}"), "fe80::/64", &format!("default {via}")]
        );
        spaces.shell("a", "grep -qx 1 /proc/sys/net/ipv6/conf/eth0/forwarding");

        let receiver = spaces.within("a", || UdpSocket::bind("0.0.0.0:5353").unwrap());
        receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        receiver.join_multicast_v4(&[239, 1, 1, 1].into(), &[10, 99, 1, 2].into()).unwrap();
        let sender = spaces.within("b", || UdpSocket::bind("0.0.0.0:0").unwrap());
        sender.set_broadcast(true).unwrap();
        for to in ["10.99.1.255:5353", "255.255.255.255:5353", "239.1.1.1:5353"] {
            sender.send_to(b"hi", to).unwrap();
            assert!(receiver.recv(&mut [0; 2]).is_ok(), "{to}");
        }
    });
}

/// Policies and Services depend on that. Host ports stand in for Services here.
#[test]
fn the_node_routes_between_its_pods_on_every_kernel() {
    if !privileged() {
        return;
    }
    let bridge_filter = |value| {
        format!("for file in /proc/sys/net/bridge/bridge-nf-call-ip*; do [ ! -e $file ] || echo {value} >$file; done")
    };
    let without_table = format!("{}; nft delete table bridge coracle_cni", bridge_filter(0));
    for kernel in [bridge_filter(0), bridge_filter(1), without_table] {
        with_two_pods(&kernel, |spaces, node| {
            node.call("ADD", "a", json!([{ "hostPort": 8081, "containerPort": 80 }])).unwrap();
            let seen = |to| spaces.seen_by("a", "[::]:80", "b", to).map(|ip| ip.to_canonical().to_string());
            for (to, source) in [
                ("10.99.1.2:80", "10.99.1.3"),
                ("172.20.0.1:8081", "10.99.1.3"),
                ("[fd00:99:0:1::2]:80", "fd00:99:0:1::3"),
                ("[2001:db8:20::1]:8081", "fd00:99:0:1::3"),
            ] {
                assert_eq!(seen(to).as_deref(), Some(source), "{to} after {kernel}");
            }

            spaces.shell(
                "node",
                "nft 'table inet t { chain c { type filter hook forward priority 0; tcp dport 80 reject; }; }'",
            );
            for to in ["10.99.1.2:80", "[fd00:99:0:1::2]:80"] {
                assert_eq!(seen(to), None, "{to} after {kernel}");
            }
        });
    }
}

#[test]
fn only_clients_of_a_vpn_are_masqueraded_towards_other_nodes() {
    if !privileged() {
        return;
    }
    with_two_pods("ip route add 10.99.2.0/24 via 172.20.0.2", |spaces, node| {
        let entrances = Entrances { routed_networks: vec!["10.8.0.0/24".parse().unwrap()], tunnels: None };
        spaces.within("node", || configure(&cni::NodeNetworkOptions { entrances, ..node.options.clone() })).unwrap();
        spaces.shell("world", "ip address add 10.99.2.2/32 dev lo; ip route add default via 172.20.0.1");
        spaces.shell("b", "ip address add 192.0.2.9/32 dev eth0; ip route add 10.99.2.2 via 10.99.1.1 src 192.0.2.9");
        spaces.shell("node", "ip route add 192.0.2.9 dev cni0");
        let seen = spaces.seen_by("world", "0.0.0.0:80", "b", "10.99.2.2:80");
        assert_eq!(seen, "192.0.2.9".parse().ok(), "from an Ethernet link");

        // A UDP datagram from 10.8.0.2 to port 53 of 10.99.2.2, as a VPN server hands it to the kernel.
        let client = "import fcntl, os, struct
tun = os.open('/dev/net/tun', os.O_RDWR)
fcntl.ioctl(tun, 0x400454ca, struct.pack('16sH22x', b'tun0', 0x1001))
os.system('ip address add 10.8.0.1/24 dev tun0; ip link set tun0 up')
os.write(tun, bytes.fromhex('4500001c0000000040116463 0a080002 0a630202 1000003500080000'))";
        let receiver = spaces.within("world", || UdpSocket::bind("10.99.2.2:53").unwrap());
        receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        spaces.within("node", || netns::run("python3", &[], client));
        assert_eq!(receiver.recv_from(&mut [0; 1]).unwrap().1.ip().to_string(), "172.20.0.1");
    });
}

/// Whether a datagram arrives at port 5000 of `receiver`.
fn arrives(spaces: &Namespaces, sender: &str, to: &str, receiver: &str) -> bool {
    let socket = spaces.within(receiver, || UdpSocket::bind("[::]:5000").unwrap());
    socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    spaces.within(sender, || UdpSocket::bind("[::]:0").unwrap()).send_to(b"hi", to).unwrap();
    socket.recv(&mut [0; 2]).is_ok()
}

#[test]
fn only_routed_networks_reach_pods_also_without_the_tables() {
    if !privileged() {
        return;
    }
    // A strict check of the reverse path must not mistake the pods' packets for diverted ones.
    with_two_pods("echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter", |spaces, node| {
        spaces.shell("world", "ip route add default via 172.20.0.1; ip route add default via 2001:db8:20::1");
        let reached = || ["10.99.1.2:5000", "[fd00:99:0:1::2]:5000"].map(|to| arrives(spaces, "world", to, "a"));
        let admit = |networks: &[&str]| {
            let mut options = node.options.clone();
            options.entrances.routed_networks = networks.iter().map(|network| network.parse().unwrap()).collect();
            spaces.within("node", || configure(&options)).unwrap();
        };
        admit(&["172.20.0.0/24", "2001:db8:20::/64"]);
        for to in ["10.99.1.2:80", "[fd00:99:0:1::2]:80"] {
            assert!(spaces.seen_by("a", "[::]:80", "world", to).is_some(), "a routed network reaches {to}");
        }
        admit(&[]);
        assert_eq!(reached(), [false; 2]);
        assert!(spaces.seen_by("world", "0.0.0.0:80", "a", "172.20.0.2:80").is_some(), "the way out");

        spaces.shell("node", "nft flush ruleset");
        assert_eq!(reached(), [false; 2], "without the tables");
        assert!(spaces.seen_by("a", "0.0.0.0:80", "node", "10.99.1.2:80").is_some(), "the node itself");
        spaces.within("node", cni::perimeter::remove).unwrap();
        assert!(spaces.seen_by("a", "0.0.0.0:80", "world", "10.99.1.2:80").is_some(), "after the removal");
    });
}

#[test]
fn confined_pods_reach_only_each_other_and_the_open_ports_of_the_node() {
    if !privileged() {
        return;
    }
    with_two_pods("", |spaces, node| {
        node.call("ADD", "a", json!([{ "hostPort": 8081, "containerPort": 80 }])).unwrap();
        let confine = |own_ports| {
            let confinement = Some(cni::Confinement { own_ports });
            let options = cni::NodeNetworkOptions { confinement, ..node.options.clone() };
            spaces.within("node", || configure(&options)).unwrap();
        };
        let reaches = |client, server, to| spaces.seen_by(server, "[::]:80", client, to).is_some();
        let outside = ["172.20.0.2:80", "[2001:db8:20::2]:80"];
        let of_node = ["172.20.0.1:80", "[2001:db8:20::1]:80"];

        confine(vec![cni::firewall::Port::tcp(80)]);
        assert_eq!(outside.map(|to| reaches("a", "world", to)), [false; 2]);
        assert!(!arrives(spaces, "a", "172.20.0.2:5000", "world"));
        assert_eq!(of_node.map(|to| reaches("a", "node", to)), [true; 2]);
        assert_eq!(["10.99.1.2:80", "[fd00:99:0:1::2]:80"].map(|to| reaches("b", "a", to)), [true; 2]);
        assert!(reaches("world", "a", "172.20.0.1:8081") && reaches("node", "world", outside[0]));
        confine(Vec::new());
        assert_eq!(of_node.map(|to| reaches("a", "node", to)), [false; 2]);

        spaces.within("node", || configure(&node.options)).unwrap();
        assert_eq!(outside.map(|to| reaches("a", "world", to)), [true; 2]);
    });
}

#[test]
fn the_firewall_decides_about_host_ports() {
    if !privileged() {
        return;
    }
    with_two_pods("", |spaces, node| {
        node.call("ADD", "a", json!([{ "hostPort": 8081, "containerPort": 5000, "protocol": "udp" }])).unwrap();
        for (rule, is_open) in [
            ("udp dport 8081 accept", true),
            ("udp dport 5000 accept", false),
            ("ip saddr 172.20.0.2 udp dport 8000-9000 accept", true),
            ("ip saddr != 172.20.0.0/24 accept", false),
            ("iifname { lo, up0 } meta l4proto udp accept", true),
        ] {
            let chain = format!("chain input {{ type filter hook input priority 0; policy drop; {rule}; }}");
            spaces
                .shell("node", &format!("nft 'table inet own; delete table inet own; table inet own {{ {chain}; }}'"));
            spaces.within("node", || configure(&node.options)).unwrap();
            assert_eq!(arrives(spaces, "world", "172.20.0.1:8081", "a"), is_open, "{rule}");
            assert!(arrives(spaces, "b", "172.20.0.1:8081", "a"), "a pod is no outside client");
        }
        // Administrators save their firewall this way.
        spaces.shell("node", "{ echo flush ruleset; nft list ruleset; } | nft --check -f -");
    });
}

#[test]
fn a_restart_leaves_unanswered_flows_to_the_node_alone() {
    if !privileged() {
        return;
    }
    let service =
        "nft 'table ip t { chain c { type nat hook prerouting priority -100; udp dport 8125 dnat to 172.20.0.1; }; }'";
    with_two_pods(service, |spaces, node| {
        let receiver = spaces.within("node", || UdpSocket::bind("172.20.0.1:8125").unwrap());
        receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let sender = spaces.within("a", || UdpSocket::bind("0.0.0.0:0").unwrap());
        for when in ["before", "after"] {
            sender.send_to(b"hi", "10.43.0.9:8125").unwrap();
            assert!(receiver.recv(&mut [0; 2]).is_ok(), "{when} the restart");
            // From now on, only the flow's entry leads there.
            spaces.shell("node", "nft flush table ip t");
            spaces.within("node", || configure(&node.options)).unwrap();
        }
    });
}

#[test]
fn running_pods_follow_the_mtu() {
    if !privileged() {
        return;
    }
    let spaces = spaces(&["a"]);
    let dir = tempfile::tempdir().unwrap();
    // Pods are found in all namespaces of the machine, so no other test may have this range.
    let options = options(dir.path(), "10.99.8.0/24", "10.99.0.0/16", "10.43.0.0/16");
    spaces.within("node", || configure(&options)).unwrap();
    let mut node = Node { namespaces: &spaces, options };
    node.call("ADD", "a", json!([])).unwrap();

    for mtu in [1200, 1450] {
        node.options.mtu = Some(mtu);
        spaces.within("node", || cni::repair_bridge(&node.options)).unwrap();
        for link in ["a link show eth0", "node link show cni0", "node link show master cni0"] {
            let shown = ip(&format!("-n {}{link}", spaces.prefix));
            assert!(shown.contains(&format!("mtu {mtu}")), "{shown}");
        }
    }
}

/// Packets flow right after ADD: nothing waits for the detection of duplicate addresses.
#[test]
fn ipv6_pods_are_connected_like_ipv4_pods() {
    if !privileged() {
        return;
    }
    let cases = [
        ("fd00:99:0:1::/64", "fd00:99::/56", "fd00:43::/112"),
        ("10.99.1.0/24,fd00:99:0:1::/64", "10.99.0.0/16,fd00:99::/56", "10.43.0.0/16,fd00:43::/112"),
        ("fd00:99:0:1::/64,10.99.1.0/24", "fd00:99::/56,10.99.0.0/16", "fd00:43::/112,10.43.0.0/16"),
    ];
    let address = |text: &str| Some(text.parse::<IpAddr>().unwrap());
    for (pods, cluster, services) in cases {
        let spaces = spaces(&["a", "b"]);
        let dir = tempfile::tempdir().unwrap();
        let options = options(dir.path(), pods, cluster, services);
        for space in ["node", "a"] {
            // Some machines turn IPv6 off for all interfaces that do not ask for it.
            let setting = "/proc/sys/net/ipv6/conf/default/disable_ipv6";
            spaces.within(space, || std::fs::write(setting, "1").unwrap());
        }
        spaces.within("node", || configure(&options)).unwrap();
        let node = Node { namespaces: &spaces, options };
        let ports = json!([{ "hostPort": 8081, "containerPort": 80, "protocol": "tcp" }]);
        let result = node.call("ADD", "a", ports.clone()).unwrap().unwrap();
        assert_eq!(result["ips"].as_array().unwrap().len(), pods.split(',').count());
        for (space, link) in [("a", "eth0"), ("node", "cni0")] {
            let waiting = ip(&format!("-n {}{space} -6 addr show dev {link} tentative", spaces.prefix));
            assert_eq!(waiting, "", "all addresses of {link} work at once");
        }
        let seen = |server, client, to| spaces.seen_by(server, "[::]:80", client, to);
        assert_eq!(seen("a", "world", "[2001:db8:20::1]:8081"), address("2001:db8:20::2"), "host port");
        node.call("ADD", "b", json!([])).unwrap();
        assert_eq!(seen("a", "b", "[fd00:99:0:1::2]:80"), address("fd00:99:0:1::3"), "pod to pod keeps the source");
        assert_eq!(seen("a", "node", "[fd00:99:0:1::2]:80"), address("fd00:99:0:1::1"), "node to pod");
        assert_eq!(seen("world", "a", "[2001:db8:20::2]:80"), address("2001:db8:20::1"), "masqueraded");
        assert_eq!(seen("a", "b", "[2001:db8:20::1]:8081"), address("fd00:99:0:1::3"), "host port from a pod");
        assert_eq!(seen("a", "node", "[2001:db8:20::1]:8081"), address("2001:db8:20::1"), "host port from the node");
        assert_eq!(seen("a", "a", "[2001:db8:20::1]:8081"), address("fd00:99:0:1::1"), "hairpin");
        let refused = spaces.within("node", || TcpStream::connect("[::1]:8081").unwrap_err().kind());
        assert_eq!(refused, std::io::ErrorKind::ConnectionRefused, "clients go on with 127.0.0.1");
        if pods.contains(',') {
            assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "world", "172.20.0.1:8081"), address("172.20.0.2"));
            assert_eq!(spaces.seen_by("a", "0.0.0.0:80", "b", "10.99.1.2:80"), address("10.99.1.3"));
        }
        // Like ufw does it. (Only where ip6tables is installed.)
        for chain in ["INPUT", "FORWARD"] {
            let policy = ["netns", "exec", &format!("{}node", spaces.prefix), "ip6tables", "-P", chain, "DROP"];
            let _ = Command::new("ip").args(policy).output();
        }
        spaces.within("node", || configure(&node.options)).unwrap();
        assert_eq!(seen("a", "b", "[fd00:99:0:1::2]:80"), address("fd00:99:0:1::3"), "pods are let through");
        assert_eq!(seen("node", "a", "[fd00:99:0:1::1]:80"), address("fd00:99:0:1::2"), "also to the node");
        node.call("CHECK", "a", json!([])).unwrap();
        ip(&format!("-n {}a addr del fd00:99:0:1::2/64 dev eth0", spaces.prefix));
        let lost = node.call("CHECK", "a", json!([])).expect_err("an address is gone");
        assert!(lost.to_string().contains("fd00:99:0:1::2"), "{lost}");
        node.call("DEL", "a", json!([])).unwrap();
        node.call("ADD", "a", ports).expect("the host port is free again");
    }
}

/// A machine that has its default route from router advertisements keeps it when it starts to forward packets.
#[test]
fn forwarding_keeps_the_default_route_of_the_machine() {
    if !privileged() {
        return;
    }
    let spaces = spaces(&[]);
    let dir = tempfile::tempdir().unwrap();
    let accept_ra =
        || spaces.within("node", || std::fs::read_to_string("/proc/sys/net/ipv6/conf/up0/accept_ra").unwrap());
    let options = options(dir.path(), "10.99.1.0/24", "10.99.0.0/16", "10.43.0.0/16");
    spaces.within("node", || configure(&options)).unwrap();
    assert_eq!(accept_ra().trim(), "1", "a cluster without IPv6 leaves it alone");
    let options = cni::NodeNetworkOptions {
        pod_cidrs: "10.99.1.0/24,fd00:99:0:1::/64".parse().unwrap(),
        cluster_cidr: "10.99.0.0/16,fd00:99::/56".parse().unwrap(),
        ..options
    };
    for _ in 0..2 {
        spaces.within("node", || configure(&options)).unwrap();
        assert_eq!(accept_ra().trim(), "2");
    }
}

#[test]
fn a_sender_that_keeps_its_port_follows_a_host_port_through_changes_of_the_node() {
    if !privileged() {
        return;
    }
    let spaces = spaces(&["a", "b"]);
    let dir = tempfile::tempdir().unwrap();
    let options = options(dir.path(), "10.99.1.0/24,fd00:99:0:1::/64", "10.99.0.0/16,fd00:99::/56", "10.43.0.0/16");
    spaces.within("node", || configure(&options)).unwrap();
    let node = Node { namespaces: &spaces, options };
    let sender = spaces.within("world", || UdpSocket::bind("[::]:40055").unwrap());
    let reaches = |space: &str, when: &str| {
        let receiver = spaces.within(space, || UdpSocket::bind("[::]:5514").unwrap());
        receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        for to in ["172.20.0.1:5514", "[2001:db8:20::1]:5514"] {
            sender.send_to(b"hi", to).unwrap();
            assert!(receiver.recv(&mut [0; 2]).is_ok(), "{to} does not reach {space} {when}");
        }
    };
    let on_node = |commands: &str| spaces.shell("node", commands);
    let ports = json!([{ "hostPort": 5514, "containerPort": 5514, "protocol": "udp" }]);
    reaches("node", "before the first pod");
    node.call("ADD", "a", ports.clone()).unwrap();
    reaches("a", "after its start");
    node.call("DEL", "a", json!([])).unwrap();
    reaches("node", "between the pods");
    node.call("ADD", "b", ports).unwrap();
    reaches("b", "after the replacement");

    on_node("nft flush map ip coracle_cni hostports; nft flush map ip6 coracle_cni hostports");
    spaces.within("node", || nft::conntrack::remove(nft::conntrack::ConntrackScope::All, |_| true)).unwrap();
    reaches("node", "without rules");
    spaces.within("node", || configure(&node.options)).unwrap();
    reaches("b", "after a restart");

    for damage in [
        "ip link delete cni0",
        "ip route flush dev cni0; ip -6 route del fd00:99:0:1::/64",
        "echo 0 >/proc/sys/net/ipv4/ip_forward",
    ] {
        on_node(damage);
        spaces.within("node", || cni::repair_bridge(&node.options)).unwrap();
        reaches("b", damage);
    }
    on_node("! grep -q 1 /proc/sys/net/ipv4/conf/*/route_localnet");
}

/// A busy machine can only make the transfers slower.
#[test]
fn bandwidth_is_limited_in_each_direction() {
    if !privileged() {
        return;
    }
    if let Err(error) = &cni::trial::try_all([cni::trial::KernelFeature::Shaping].iter()).unwrap()[0] {
        eprintln!("SKIPPED: the kernel refuses {error}");
        return;
    }

    let spaces = spaces(&["a"]);
    let dir = tempfile::tempdir().unwrap();
    let node =
        Node { namespaces: &spaces, options: options(dir.path(), "10.99.1.0/24", "10.99.0.0/16", "10.43.0.0/16") };
    spaces.within("node", || configure(&node.options)).unwrap();

    for rate in ["IngressRate", "egressRate"] {
        node.call_with("ADD", "a", json!({ "bandwidth": { rate: 8_000_000 } })).unwrap();
        let listener = spaces.within("node", || TcpListener::bind("10.99.1.1:0").unwrap());
        let in_pod = spaces.within("a", || TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let on_node = listener.accept().unwrap().0;
        let (mut sender, mut receiver) = if rate == "IngressRate" { (on_node, in_pod) } else { (in_pod, on_node) };

        let started = std::time::Instant::now();
        std::thread::spawn(move || sender.write_all(&vec![0; 400_000]).unwrap());
        assert_eq!(receiver.read_to_end(&mut Vec::new()).unwrap(), 400_000);
        assert!(started.elapsed() > Duration::from_millis(250), "{rate}");

        node.call("DEL", "a", json!([])).unwrap();
        assert!(!ip(&format!("-n {}node link", spaces.prefix)).contains("vethq"));
    }
}

//! The rules in a real kernel: one namespace is the node, the others are pods and an external client.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::ops::Deref;
use std::process::Command;
use std::time::{Duration, Instant};

use families::Family;
use ipnet::{IpNet, Ipv4Net};
use netns::{ip, privileged_with_nftables, run};
use proxy::model::{EndpointTarget, PortRules, Protocol};
use proxy::rules::compute_ruleset;
use proxy::ruleset::{Ruleset, table, to_script, to_script_keeping_sessions};
use rustix::net::{AddressFamily, SocketType, ipproto};

/// Runs a test in the address family. All tests are written with IPv4 addresses; an IPv6 address with the same numbers takes
/// the place of each.
#[derive(Clone, Copy)]
struct Net(Family);

impl Net {
    fn address(self, text: &str) -> IpAddr {
        let address: Ipv4Addr = text.parse().unwrap();
        match self.0 {
            Family::V4 => address.into(),
            Family::V6 if address.is_loopback() => Ipv6Addr::LOCALHOST.into(),
            Family::V6 => {
                let [a, b, c, d] = address.octets();
                format!("fd00:{a}:{b}:{c}::{d}").parse().unwrap()
            }
        }
    }

    fn range(self, text: &str) -> IpNet {
        let range: IpNet = text.parse().unwrap();
        let length = match (self.0, range.prefix_len()) {
            (Family::V4, length) => length,
            (Family::V6, 32) => 128,
            (Family::V6, length) => 16 + 2 * length,
        };
        IpNet::new(self.address(&range.addr().to_string()), length).unwrap()
    }

    /// The IPv4 address that stands for an address.
    fn shown(self, address: IpAddr) -> String {
        match address.to_canonical() {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => {
                let [_, a, b, c, .., d] = address.segments();
                format!("{a:x}.{b:x}.{c:x}.{d:x}")
            }
        }
    }

    fn cidr(self) -> IpNet {
        self.range("10.98.0.0/16")
    }

    fn port(self, targets: &[&str]) -> PortRules {
        let cluster: Vec<_> = targets.iter().map(|t| EndpointTarget { address: self.address(t), port: 8080 }).collect();
        PortRules {
            namespace: "ns".into(),
            service: "web".into(),
            port_name: "http".into(),
            protocol: Protocol::Tcp,
            port: 80,
            node_port: Some(30080),
            cluster_ips: vec![self.address("10.43.0.9")],
            external_ips: vec![],
            load_balancer_ips: vec![],
            on_node_except: None,
            source_ranges: None,
            affinity: None,
            internal_local: false,
            external_local: false,
            local: cluster.clone(),
            draining: vec![],
            cluster,
        }
    }

    /// The script that recreates the table.
    fn script(self, ports: &[PortRules]) -> String {
        to_script(&compute_ruleset(ports, self.cidr()), self.cidr())
    }
}

struct Space {
    net: Net,
    space: netns::Space,
}

impl Deref for Space {
    type Target = netns::Space;

    fn deref(&self) -> &netns::Space {
        &self.space
    }
}

impl Space {
    fn new(net: Net, name: &str) -> Self {
        Self { net, space: netns::Space::new(&format!("{}{name}", net.0)) }
    }

    /// Creates a namespace linked to the node, each end with its address, and routed through the node.
    fn beside(node: &Self, name: &str, address: &str, gateway: &str) -> Self {
        let space = Self::new(node.net, name);
        node.ip(&format!("link add to-{name} type veth peer name eth0 netns {}", space.0));
        // IPv6 addresses work at once without a check for duplicates. Neighbours need a link-local one to find each other.
        let without_check = if node.net.0 == Family::V6 { " nodad" } else { "" };
        if node.net.0 == Family::V6 {
            node.ip(&format!("addr add fe80::1/64 dev to-{name} nodad"));
            space.ip("addr add fe80::2/64 dev eth0 nodad");
        }
        node.ip(&format!("addr add {gateway}/32 dev to-{name}{without_check}"));
        node.ip(&format!("link set to-{name} up"));
        space.ip(&format!("addr add {address}/32 dev eth0{without_check}"));
        space.ip("link set eth0 up");
        node.ip(&format!("route add {address}/32 dev to-{name}"));
        space.ip(&format!("route add {gateway}/32 dev eth0"));
        space.ip(&format!("route add default via {gateway}"));
        space
    }

    /// Runs `ip` in the namespace.
    fn ip(&self, arguments: &str) {
        let translate = |word: &str| match (word.parse::<Ipv4Addr>(), word.parse::<Ipv4Net>()) {
            (Ok(_), _) => self.net.address(word).to_string(),
            (_, Ok(_)) => self.net.range(word).to_string(),
            _ => word.to_owned(),
        };
        let words: Vec<String> = arguments.split(' ').map(translate).collect();
        let family = if self.net.0 == Family::V4 { "-4" } else { "-6" };
        ip(&format!("{family} -n {} {}", self.space.0, words.join(" ")));
    }

    /// Answers every connection with the server's name and the client's address until the test ends.
    fn serve(&self, name: &'static str) {
        let net = self.net;
        let listener = self.within(|| TcpListener::bind("[::]:8080").unwrap());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let peer = net.shown(stream.peer_addr().unwrap().ip());
                let _ = stream.write_all(format!("{name} {peer}").as_bytes());
            }
        });
    }

    /// The response to a connection, or the way it fails: `refused` or `timeout`.
    fn ask(&self, to: &str) -> String {
        let to: SocketAddr = to.parse().unwrap();
        let to = SocketAddr::new(self.net.address(&to.ip().to_string()), to.port());
        self.within(|| match TcpStream::connect_timeout(&to, Duration::from_millis(700)) {
            Ok(mut stream) => {
                stream.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
                let mut text = String::new();
                stream.read_to_string(&mut text).map(|_| text).unwrap_or_else(|e| e.to_string())
            }
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => "timeout".into(),
            Err(_) => "refused".into(),
        })
    }

    fn nft(&self, script: &str) -> String {
        self.within(|| {
            run("nft", &["-f", "-"], script);
            let listed = Command::new("nft").args(["list", "table"]).args(table(self.net.0).split(' ')).output();
            String::from_utf8_lossy(&listed.unwrap().stdout).into_owned()
        })
    }
}

/// Runs a test once per address family.
fn in_both_families(test: fn(Net)) {
    if privileged_with_nftables() {
        Family::BOTH.into_iter().for_each(|family| test(Net(family)));
    }
}

#[test]
fn services_work_in_a_real_kernel() {
    in_both_families(services);
}

fn services(net: Net) {
    let port = |targets: &[&str]| net.port(targets);
    let node = Space::new(net, "node");
    let a = Space::beside(&node, "a", "10.98.0.2", "10.98.0.1");
    let b = Space::beside(&node, "b", "10.98.0.3", "10.98.0.1");
    let outside = Space::beside(&node, "outside", "172.21.0.2", "172.21.0.1");
    // The route to Service addresses, which real nodes have through their default route.
    node.ip("route add default via 172.21.0.2 dev to-outside onlink src 172.21.0.1");
    node.forward();
    a.serve("a");
    b.serve("b");

    let both = ["10.98.0.2", "10.98.0.3"];
    let mut current = Ruleset::default();
    // Few endpoints are chosen by rules, many by a map.
    for targets in [both.repeat(5), both.to_vec()] {
        current = compute_ruleset(&[port(&targets)], net.cidr());
        node.nft(&to_script(&current, net.cidr()));
        let seen: BTreeSet<_> = (0..40).map(|_| outside.ask("172.21.0.1:30080")).collect();
        let both_masqueraded = BTreeSet::from(["a 10.98.0.1".to_owned(), "b 10.98.0.1".to_owned()]);
        assert_eq!(seen, both_masqueraded, "a node port reaches all endpoints, masqueraded");
    }

    // Applies changes as a difference, like the loop does.
    let mut change = |ports: &[PortRules]| {
        let wanted = compute_ruleset(ports, net.cidr());
        if let Some(script) = current.script_to(&wanted, &table(net.0)) {
            let incremental = node.nft(&script);
            let anew = node.nft(&to_script(&wanted, net.cidr()));
            assert_eq!(sorted(&incremental), sorted(&anew), "the difference leads where making anew leads");
        }
        current = wanted;
    };

    change(&[port(&["10.98.0.2"])]);
    assert_eq!(b.ask("10.43.0.9:80"), "a 10.98.0.3", "pod to pod keeps the source");
    assert_eq!(a.ask("10.43.0.9:80"), "a 10.98.0.1", "hairpin");
    assert_eq!(node.ask("10.43.0.9:80"), "a 10.98.0.1", "from the node");
    if net.0 == Family::V4 {
        node.nft(&nft::loopback::script(&table(net.0), ""));
    }
    let on_loopback = if net.0 == Family::V4 { "a 10.98.0.1" } else { "refused" };
    assert_eq!(node.ask("127.0.0.1:30080"), on_loopback, "node port on loopback");
    node.nft(&net.script(&[port(&["10.98.0.2"])]));
    assert_eq!(b.ask("10.43.0.9:81"), "refused", "another port of a cluster IP");
    assert_eq!(node.ask("10.43.0.9:81"), "refused", "another port of a cluster IP, from the node");

    change(&[PortRules { external_local: true, ..port(&["10.98.0.2"]) }]);
    assert_eq!(outside.ask("172.21.0.1:30080"), "a 172.21.0.2", "externalTrafficPolicy Local keeps the source");
    change(&[PortRules { external_local: true, local: vec![], ..port(&["10.98.0.2"]) }]);
    assert_eq!(outside.ask("172.21.0.1:30080"), "timeout", "Local without a local endpoint drops");
    assert_eq!(node.ask("172.21.0.1:30080"), "a 10.98.0.1", "but not for the node itself");

    change(&[PortRules { external_ips: vec![net.address("192.0.2.7")], ..port(&[]) }]);
    for (space, to) in [
        (&b, "10.43.0.9:80"),
        (&node, "10.43.0.9:80"),
        (&outside, "172.21.0.1:30080"),
        (&node, "127.0.0.1:30080"),
        (&outside, "192.0.2.7:80"),
    ] {
        assert_eq!(space.ask(to), "refused", "no endpoints: {to} from {}", space.0);
    }

    for targets in [both.repeat(5), both.to_vec()] {
        let external_ips = vec![net.address("192.0.2.7")];
        change(&[PortRules { affinity: Some(600), external_ips, ..port(&targets) }]);
        let seen: BTreeSet<_> = (0..20).map(|_| outside.ask("192.0.2.7:80")).collect();
        assert_eq!(seen.len(), 1, "session affinity: {seen:?}");
        change(&[]);
    }
    assert_eq!(outside.ask("172.21.0.1:30080"), "refused", "nothing listens there any more");
}

#[test]
fn a_recreated_table_keeps_only_its_sessions() {
    in_both_families(sessions);
}

fn sessions(net: Net) {
    let node = Space::new(net, "node");
    let sticky = |targets: &[&str]| PortRules { affinity: Some(600), ..net.port(targets) };
    let mut other = PortRules { service: "gone".into(), node_port: None, port: 81, ..net.port(&["10.98.0.9"; 10]) };
    other.load_balancer_ips.push(net.address("192.0.2.7"));
    node.nft(&net.script(&[sticky(&["10.98.0.2", "10.98.0.3"]), other]));

    let wanted = compute_ruleset(&[sticky(&["10.98.0.2", "10.98.0.4"])], net.cidr());
    let set = format!("{} {}", table(net.0), wanted.sets.keys().next().unwrap());
    let client = net.address("172.21.0.2").to_string();
    node.nft(&format!("add element {set} {{ {client} timeout 600s }}"));

    let present = node.within(|| nft::TableObjects::read(&table(net.0))).unwrap();
    assert!(node.nft(&to_script_keeping_sessions(&wanted, net.cidr(), &present)).contains(&client));
    let kept = node.nft(&format!("flush set {set}"));
    assert_eq!(sorted(&kept), sorted(&node.nft(&to_script(&wanted, net.cidr()))));
}

/// A Service with the node's own address, as the controller for load balancers gives it.
#[test]
fn the_nodes_own_address_balances_load() {
    in_both_families(own_address);
}

fn own_address(net: Net) {
    let port = |targets: &[&str]| net.port(targets);
    let node = Space::new(net, "own");
    let a = Space::beside(&node, "pa", "10.98.0.2", "10.98.0.1");
    let b = Space::beside(&node, "pb", "10.98.0.3", "10.98.0.1");
    let outside = Space::beside(&node, "client", "172.21.0.2", "172.21.0.1");
    node.forward();
    a.serve("a");
    node.serve("node");
    let balanced =
        || PortRules { node_port: None, load_balancer_ips: vec![net.address("172.21.0.1")], ..port(&["10.98.0.2"]) };
    let serve = |port: PortRules| node.nft(&net.script(&[port]));
    let at = "172.21.0.1:80";

    serve(balanced());
    for (space, what) in [(&outside, "from outside"), (&b, "from a pod"), (&a, "hairpin"), (&node, "from the node")] {
        assert_eq!(space.ask(at), "a 10.98.0.1", "{what}");
    }
    assert_eq!(outside.ask("172.21.0.1:8080"), "node 172.21.0.2", "the node keeps its other ports");

    serve(PortRules { external_local: true, ..balanced() });
    assert_eq!(outside.ask(at), "a 172.21.0.2", "externalTrafficPolicy Local keeps the source");
    assert_eq!(b.ask(at), "a 10.98.0.3", "and that of pods");
    assert_eq!(node.ask(at), "a 10.98.0.1", "from the node itself");

    for (range, answer) in [("172.21.0.0/24", "a 10.98.0.1"), ("198.51.100.0/24", "timeout")] {
        serve(PortRules { source_ranges: Some(vec![net.range(range).to_string()]), ..balanced() });
        assert_eq!(outside.ask(at), answer, "only {range} may connect");
    }
    serve(PortRules { load_balancer_ips: vec![net.address("172.21.0.1")], ..port(&[]) });
    assert_eq!(outside.ask(at), "refused", "no endpoints");
}

#[test]
fn a_load_balancer_answers_at_every_address_of_its_node() {
    in_both_families(every_address);
}

fn every_address(net: Net) {
    let node = Space::new(net, "every");
    let pod = Space::beside(&node, "ea", "10.98.0.2", "10.98.0.1");
    node.forward();
    pod.serve("pod");
    node.serve("node");
    let balanced = || PortRules {
        port: 8080,
        load_balancer_ips: vec![net.address("172.21.0.1")],
        on_node_except: Some(Vec::new()),
        ..net.port(&["10.98.0.2"])
    };
    node.nft(&net.script(&[balanced()]));
    let vpn = Space::beside(&node, "vpn", "172.22.0.2", "172.22.0.1");
    let at = "172.22.0.1:8080";
    assert_eq!(vpn.ask(at), "pod 10.98.0.1", "an address that is newer than the rules");
    if net.0 == Family::V4 {
        node.nft(&nft::loopback::script(&table(net.0), ""));
        assert_eq!(node.ask("127.0.0.1:8080"), "pod 10.98.0.1");
        assert_eq!(node.ask("127.0.0.53:8080"), "node 127.0.0.1");
    }
    for (port, answer) in [
        (PortRules { external_local: true, ..balanced() }, "pod 172.22.0.2"),
        (PortRules { source_ranges: Some(vec![net.range("172.21.0.0/24").to_string()]), ..balanced() }, "timeout"),
        (PortRules { on_node_except: Some(vec![net.address("172.22.0.1")]), ..balanced() }, "node 172.22.0.2"),
    ] {
        node.nft(&net.script(&[port]));
        assert_eq!(vpn.ask(at), answer);
    }
}

/// A Service whose only endpoint is on another node, to which its range is routed.
#[test]
fn endpoints_of_other_nodes_are_reached_and_answer_by_the_same_way() {
    in_both_families(other_nodes);
}

fn other_nodes(net: Net) {
    let port = |targets: &[&str]| net.port(targets);
    let node = Space::new(net, "here");
    let other = Space::beside(&node, "there", "192.0.2.2", "192.0.2.1");
    let a = Space::beside(&node, "x", "10.98.0.2", "10.98.0.1");
    let c = Space::beside(&other, "z", "10.98.1.2", "10.98.1.1");
    let outside = Space::beside(&node, "world", "172.21.0.2", "172.21.0.1");
    node.ip("route add 10.98.1.0/24 via 192.0.2.2 dev to-there onlink");
    other.ip("route add 10.98.0.0/24 via 192.0.2.1");
    // Like with our CNI plugin: the node's own connections to Services have a source address that every pod can answer.
    node.ip("route add 10.43.0.0/16 dev to-x src 10.98.0.1");
    // The other node has no route to the outside, so connections that keep their source get no reply.
    other.ip("route del default");
    for space in [&node, &other] {
        space.forward();
    }
    c.serve("c");
    node.nft(&net.script(&[port(&["10.98.1.2"])]));
    assert_eq!(outside.ask("172.21.0.1:30080"), "c 192.0.2.1", "a node port of a node without the pod");
    assert_eq!(a.ask("10.43.0.9:80"), "c 10.98.0.2", "from a pod, which keeps its address");
    assert_eq!(a.ask("172.21.0.1:30080"), "c 192.0.2.1", "a node port, from a pod");
    assert_eq!(node.ask("10.43.0.9:80"), "c 10.98.0.1", "from the node itself");

    let local = PortRules { external_local: true, local: vec![], ..port(&["10.98.1.2"]) };
    node.nft(&net.script(&[local]));
    assert_eq!(outside.ask("172.21.0.1:30080"), "timeout", "Local does not leave the node");
    assert_eq!(a.ask("172.21.0.1:30080"), "c 10.98.0.2", "but for pods it does");
}

/// The first packet of an association, which this test sends itself: not every kernel has SCTP sockets.
#[test]
fn sctp_is_translated() {
    in_both_families(sctp);
}

fn sctp(net: Net) {
    let node = Space::new(net, "sctp");
    let a = Space::beside(&node, "sa", "10.98.0.2", "10.98.0.1");
    let outside = Space::beside(&node, "sb", "172.21.0.2", "172.21.0.1");
    node.forward();
    node.nft(&net.script(&[PortRules { protocol: Protocol::Sctp, ..net.port(&["10.98.0.2"]) }]));
    let socket = || {
        let family = if net.0 == Family::V4 { AddressFamily::INET } else { AddressFamily::INET6 };
        UdpSocket::from(rustix::net::socket(family, SocketType::RAW, Some(ipproto::SCTP)).unwrap())
    };
    let server = a.within(socket);
    let client = outside.within(socket);
    server.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    client.send_to(&sctp_init(4711, 30080), (net.address("172.21.0.1"), 0)).unwrap();
    let mut packet = [0; 100];
    let size = server.recv(&mut packet).unwrap();
    // The end of the packet: an IPv4 socket also returns the IP header.
    let header = &packet[size - 32..size];
    assert_eq!(u16::from_be_bytes([header[2], header[3]]), 8080);
}

/// An SCTP packet with the chunk INIT.
fn sctp_init(from: u16, to: u16) -> Vec<u8> {
    let ports = [from.to_be_bytes(), to.to_be_bytes()].concat();
    let chunk = [1, 0, 0, 20, 0, 0, 0, 7, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 7];
    let mut packet = [&ports[..], &[0; 8], &chunk].concat();
    // CRC-32C
    let checksum = !packet.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 })
    });
    packet[8..12].copy_from_slice(&checksum.to_le_bytes());
    packet
}

/// The lines in a stable order: elements and chains are listed in order of creation.
fn sorted(listing: &str) -> Vec<String> {
    let mut words: Vec<_> =
        listing.split(['\n', ',']).map(|line| line.trim_matches([' ', '\t', '{', '}']).to_owned()).collect();
    words.iter_mut().for_each(|word| *word = word.replace("elements = {", "").trim().to_owned());
    words.sort();
    words
}

/// Measures many Services; prints the times, and checks only that it works.
#[test]
fn many_services() {
    if !privileged_with_nftables() {
        return;
    }
    let net = Net(Family::V4);
    let node = Space::new(net, "many");
    let ports: Vec<PortRules> = (0..1000_u32)
        .map(|n| PortRules {
            service: format!("web-{n}"),
            node_port: Some(30_000 + u16::try_from(n).unwrap()),
            cluster_ips: vec![Ipv4Addr::from(0x0a2b_0100 + n).into()],
            ..net.port(&["10.98.0.2", "10.98.0.3", "10.98.0.4"])
        })
        .collect();
    let started = Instant::now();
    let full = compute_ruleset(&ports, net.cidr());
    eprintln!("computed 1000 services in {:?}", started.elapsed());
    let apply = |script: &str| {
        let started = Instant::now();
        node.within(|| run("nft", &["-f", "-"], script));
        started.elapsed()
    };
    eprintln!("all: {:?}", apply(&to_script(&full, net.cidr())));
    let mut changed = ports.clone();
    changed[500].cluster.pop();
    let changed = compute_ruleset(&changed, net.cidr());
    eprintln!("one service's endpoints: {:?}", apply(&full.script_to(&changed, &table(net.0)).unwrap()));
    let fewer = compute_ruleset(&ports[..999], net.cidr());
    eprintln!("one service less: {:?}", apply(&changed.script_to(&fewer, &table(net.0)).unwrap()));
    eprintln!("nothing left: {:?}", apply(&fewer.script_to(&Ruleset::default(), &table(net.0)).unwrap()));
}

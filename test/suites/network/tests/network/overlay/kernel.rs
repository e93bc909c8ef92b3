//! Routes between nodes in real kernels: namespaces on a bridge are the nodes, each with another namespace as its pod.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use families::Family;
use ipnet::IpNet;
use netlink::Mac;
use netns::{Space, ip, privileged};
use overlay::Backend::{HostGateway, Vxlan};
use overlay::peer::Peer;
use overlay::{Backend, DEVICE, DEVICE_V6, KernelRoutes, PROTOCOL, Uplink, find_uplink};

/// The client address that a server in `server` sees when `client` connects to `address`; `None` if the connection
/// fails.
fn seen(server: &Space, client: &Space, address: IpAddr) -> Option<IpAddr> {
    let listener = server.block_on(async || TcpListener::bind("[::]:8080").unwrap());
    let to = SocketAddr::new(address, 8080);
    let connected = client.block_on(async || TcpStream::connect_timeout(&to, Duration::from_secs(2)).ok());
    connected.map(|_stream| listener.accept().unwrap().1.ip().to_canonical())
}

/// A node on the shared link, with one pod. Both have an address of each family.
struct Node {
    number: u8,
    space: Space,
    pod: Space,
}

/// The address of a machine on the shared link.
fn machine(family: Family, number: u8) -> IpAddr {
    let text = match family {
        Family::V4 => format!("192.0.2.{number}"),
        Family::V6 => format!("2001:db8::{number}"),
    };
    text.parse().unwrap()
}

/// The pod range of a node.
fn range(family: Family, number: u8) -> IpNet {
    let text = match family {
        Family::V4 => format!("10.97.{number}.0/24"),
        Family::V6 => format!("fd00:97:0:{number}::/64"),
    };
    text.parse().unwrap()
}

/// The gateway of a node's pods has the number 1, its pod 2.
fn in_range(family: Family, node: u8, number: u8) -> IpAddr {
    let text = match family {
        Family::V4 => format!("10.97.{node}.{number}"),
        Family::V6 => format!("fd00:97:0:{node}::{number}"),
    };
    text.parse().unwrap()
}

impl Node {
    fn new(switch: &Space, number: u8) -> Self {
        let space = Space::new(&format!("n{number}"));
        let pod = Space::new(&format!("p{number}"));
        switch.ip(&format!("link add to-{number} type veth peer name eth0 netns {}", space.0));
        switch.ip(&format!("link set to-{number} master br0 up"));
        space.ip("link set eth0 up");
        space.ip(&format!("link add cni0 type veth peer name eth0 netns {}", pod.0));
        space.ip("link set cni0 up");
        pod.ip("link set eth0 up");
        for (family, shared, forwarding) in
            [(Family::V4, 24, "ipv4/ip_forward"), (Family::V6, 64, "ipv6/conf/all/forwarding")]
        {
            let gateway = in_range(family, number, 1);
            let length = range(family, number).prefix_len();
            space.block_on(async || std::fs::write(format!("/proc/sys/net/{forwarding}"), "1").unwrap());
            space.ip(&format!("addr add {}/{shared} dev eth0", machine(family, number)));
            space.ip(&format!("addr add {gateway}/{length} dev cni0"));
            pod.ip(&format!("addr add {}/{length} dev eth0", in_range(family, number, 2)));
            pod.ip(&format!("route add default via {gateway}"));
        }
        Self { number, space, pod }
    }

    fn peer(&self, backend: Backend, family: Family) -> Peer {
        let range = range(family, self.number);
        let mac = (backend == Vxlan).then(|| Mac::of(range.network()));
        Peer { range, address: machine(family, self.number), mac }
    }

    /// Syncs once with these peers; returns the number of steps, and the problems of unreachable peers.
    fn sync(&self, backend: Backend, family: Family, peers: &[Peer]) -> (usize, Vec<String>) {
        self.space.block_on(async || {
            let kernel = KernelRoutes::open().unwrap();
            let uplink = Uplink::Addresses(machine(family, self.number).into());
            let uplink = find_uplink(&kernel.netlink, &uplink, family).await.unwrap().unwrap();
            if backend != Vxlan {
                kernel.close_vxlan().await.unwrap();
            }
            let end = kernel.ensure_end(backend, &uplink, range(family, self.number), None).await.unwrap();
            let (wanted, problems) = kernel.wanted(&end, peers).await.unwrap();
            let steps = kernel.present(family, end.device).await.unwrap().steps_to(&wanted);
            kernel.apply(end.device, &steps).await.unwrap();
            assert_eq!(kernel.present(family, end.device).await.unwrap(), wanted, "the tables are as they were to be");
            (steps.len(), problems)
        })
    }
}

fn switch() -> Space {
    let switch = Space::new("sw");
    switch.ip("link add br0 type bridge");
    switch.ip("link set br0 up");
    switch
}

#[test]
fn pods_of_three_nodes_reach_each_other_and_keep_their_addresses() {
    if !privileged() {
        return;
    }
    let switch = switch();
    let nodes: Vec<Node> = (1..=3).map(|number| Node::new(&switch, number)).collect();
    // Routes for all private addresses, which the pods' are among.
    nodes[0].space.ip("route add 10.0.0.0/8 via 192.0.2.99");
    nodes[0].space.ip("route add fd00::/8 via 2001:db8::99");
    let without_ipv6 = "/proc/sys/net/ipv6/conf/default/disable_ipv6";
    nodes[1].space.block_on(async || std::fs::write(without_ipv6, "1").unwrap());
    // The families share nothing, so the devices and routes of one stay while the other changes.
    for (backend, steps) in [(Vxlan, 6), (HostGateway, 2), (Vxlan, 6)] {
        for family in Family::BOTH {
            connect(&nodes, backend, family, steps);
        }
        for family in Family::BOTH {
            check_connections(&nodes, backend, family);
        }
    }
    for (device, mtu) in [(DEVICE, "mtu 1450"), (DEVICE_V6, "mtu 1430")] {
        let shown = nodes[0].space.ip(&format!("-d link show {device}"));
        assert!(shown.contains(mtu) && shown.contains("nolearning") && shown.contains("dstport 8472"), "{shown}");
    }
}

fn connect(nodes: &[Node], backend: Backend, family: Family, steps: usize) {
    for node in nodes {
        let others = nodes.iter().filter(|other| other.number != node.number);
        let peers: Vec<Peer> = others.map(|other| other.peer(backend, family)).collect();
        let (taken, problems) = node.sync(backend, family, &peers);
        // Routes of the other backend are removed too; deleting its device removes the rest.
        assert!(taken >= steps && problems.is_empty(), "{backend:?} {family}: {taken} steps, {problems:?}");
        let again = node.sync(backend, family, &peers).0;
        assert_eq!(again, 0, "{backend:?} {family}: a second look finds nothing to do");
    }
}

fn check_connections(nodes: &[Node], backend: Backend, family: Family) {
    let pod = |number: u8| in_range(family, number, 2);
    for (from, to) in [(1, 2), (2, 1), (3, 1)] {
        let seen = seen(&nodes[to - 1].pod, &nodes[from - 1].pod, pod(to as u8));
        assert_eq!(seen, Some(pod(from as u8)), "{backend:?} {family}: pod {from} to pod {to}");
    }
    let from_node = seen(&nodes[1].pod, &nodes[0].space, pod(2));
    let own = match (backend, family) {
        (HostGateway, _) => machine(family, 1),
        (_, Family::V4) => range(family, 1).network(),
        (_, Family::V6) => in_range(family, 1, 1),
    };
    assert_eq!(from_node, Some(own), "{backend:?} {family}: a node reaches a pod of another");

    // A node leaves: its routes are gone, the others stay.
    nodes[0].sync(backend, family, &[nodes[1].peer(backend, family)]);
    assert_eq!(seen(&nodes[2].pod, &nodes[0].pod, pod(3)), None, "{backend:?} {family}: gone");
    assert_eq!(seen(&nodes[1].pod, &nodes[0].pod, pod(2)), Some(pod(1)), "{backend:?} {family}: still there");
    let option = if family == Family::V6 { "-6 " } else { "" };
    let routes = nodes[0].space.ip(&format!("{option}route show proto {PROTOCOL}"));
    assert_eq!(routes.lines().count(), 1, "{routes}");
}

#[test]
fn a_peer_that_moves_is_followed_and_what_others_made_stays() {
    if !privileged() {
        return;
    }
    let switch = switch();
    let a = Node::new(&switch, 1);
    let b = Node::new(&switch, 2);
    for (family, foreign) in [(Family::V4, "203.0.113.0/24"), (Family::V6, "2001:db8:7::/48")] {
        let b_pod = in_range(family, 2, 2);
        let moved = machine(family, 20);
        a.space.ip(&format!("route add {foreign} via {}", machine(family, 2)));
        a.sync(Vxlan, family, &[b.peer(Vxlan, family)]);
        b.sync(Vxlan, family, &[a.peer(Vxlan, family)]);
        assert!(seen(&b.pod, &a.pod, b_pod).is_some());

        // The node's address changes: its device is recreated, and one entry changes on each other node.
        let length = if family == Family::V4 { 24 } else { 64 };
        b.space.ip(&format!("addr del {}/{length} dev eth0", machine(family, 2)));
        b.space.ip(&format!("addr add {moved}/{length} dev eth0"));
        let taken = b.space.block_on(async || {
            let kernel = KernelRoutes::open().unwrap();
            let uplink = Uplink::Interface("eth0".into());
            let uplink = find_uplink(&kernel.netlink, &uplink, family).await.unwrap().unwrap();
            let end = kernel.ensure_end(Vxlan, &uplink, range(family, 2), None).await.unwrap();
            assert_eq!(end.address, moved);
            let (wanted, _) = kernel.wanted(&end, &[a.peer(Vxlan, family)]).await.unwrap();
            let steps = kernel.present(family, end.device).await.unwrap().steps_to(&wanted);
            kernel.apply(end.device, &steps).await.unwrap();
            steps.len()
        });
        assert_eq!(taken, 3, "a new device starts empty");
        let peer = Peer { address: moved, ..b.peer(Vxlan, family) };
        assert_eq!(a.sync(Vxlan, family, std::slice::from_ref(&peer)).0, 1);
        assert_eq!(seen(&b.pod, &a.pod, b_pod), Some(in_range(family, 1, 2)));

        // The range moves to another node: nothing is left of the old entries.
        let renumbered = Peer { range: range(family, 9), mac: Some(Mac([2, 0, 0, 0, 0, 9])), ..peer };
        a.sync(Vxlan, family, &[renumbered]);
        let device = if family == Family::V4 { DEVICE } else { DEVICE_V6 };
        let shown = a.space.ip(&format!("neighbour show dev {device} nud permanent"));
        let before = Mac::of(range(family, 2).network()).to_string();
        assert!(shown.contains("02:00:00:00:00:09") && !shown.contains(&before), "{shown}");
        a.sync(Vxlan, family, &[]);
        let option = if family == Family::V6 { "-6 " } else { "" };
        let routes = a.space.ip(&format!("{option}route show"));
        assert!(routes.contains(foreign), "a route that somebody else made stays: {routes}");
    }
}

#[test]
fn what_cannot_be_reached_or_made_is_said_clearly() {
    if !privileged() {
        return;
    }
    let switch = switch();
    let a = Node::new(&switch, 1);
    a.space.ip("route add default via 192.0.2.254");
    let far = Peer { range: range(Family::V4, 8), address: Ipv4Addr::new(198, 51, 100, 8).into(), mac: None };
    let nowhere = Peer { range: range(Family::V4, 7), address: machine(Family::V4, 7), mac: None };
    let (_, problems) = a.sync(HostGateway, Family::V4, &[far, nowhere]);
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert!(problems[0].contains("198.51.100.8 is not on a link"), "{problems:?}");

    let own = |family| Uplink::Addresses(machine(family, 1).into());
    let error = |uplink: Uplink, family| {
        a.space.block_on(async || {
            let kernel = KernelRoutes::open().unwrap();
            let attempt = async {
                let uplink = find_uplink(&kernel.netlink, &uplink, family).await?.unwrap();
                kernel.ensure_end(Vxlan, &uplink, range(family, 1), None).await
            };
            attempt.await.expect_err("refused").to_string()
        })
    };
    assert!(error(Uplink::Addresses(machine(Family::V4, 99).into()), Family::V4).contains("--node-ip"));
    assert!(error(own(Family::V4), Family::V6).contains("no IPv6 address"));
    assert!(error(Uplink::Interface("eth7".into()), Family::V4).contains("interface eth7 is missing"));
    a.space.ip("link add bare type veth peer name other-end");
    assert!(error(Uplink::Interface("bare".into()), Family::V6).contains("interface bare has no IPv6 address"));
    a.space.ip("link add other type vxlan id 1 dstport 8472 dev eth0");
    assert!(error(own(Family::V4), Family::V4).contains("another VXLAN device"));
    a.space.ip("link set eth0 mtu 1300");
    assert!(error(own(Family::V6), Family::V6).contains("the MTU of eth0 is 1300; IPv6 pods need at least 1350"));
    let alone = a.space.block_on(async || {
        let kernel = KernelRoutes::open().unwrap();
        let uplink = Uplink::Addresses(IpAddr::from(Ipv4Addr::LOCALHOST).into());
        let [v4, v6] = Family::BOTH.map(|family| find_uplink(&kernel.netlink, &uplink, family));
        v4.await.unwrap().or(v6.await.unwrap())
    });
    assert!(alone.is_none(), "nobody else is reached by way of loopback");
}

/// The kernel reports changes that others make to links and routes.
#[test]
fn changes_by_others_are_seen() {
    if !privileged() {
        return;
    }
    let switch = switch();
    let a = Node::new(&switch, 1);
    let b = Node::new(&switch, 2);
    for family in Family::BOTH {
        a.sync(Vxlan, family, &[b.peer(Vxlan, family)]);
    }
    let space = a.space.0.clone();
    a.space.block_on(async || {
        let mut watch = netlink::Watch::open(|event| {
            matches!(event, netlink::Event::RouteGone { protocol: PROTOCOL })
                || matches!(event, netlink::Event::Link { name, .. } if name == DEVICE)
        })
        .unwrap();
        let limit = Duration::from_secs(5);
        for family in ["-4", "-6"] {
            ip(&format!("-n {space} {family} route flush proto {PROTOCOL}"));
            let event = tokio::time::timeout(limit, watch.next()).await.unwrap();
            assert_eq!(event, Some(netlink::Event::RouteGone { protocol: PROTOCOL }));
        }
        ip(&format!("-n {space} link del {DEVICE}"));
        let event = tokio::time::timeout(limit, watch.next()).await.unwrap();
        assert!(matches!(event, Some(netlink::Event::Link { .. })), "{event:?}");
    });
}

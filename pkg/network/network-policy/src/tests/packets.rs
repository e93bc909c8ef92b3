//! Random policies with real packets: one namespace is the node, the others are the machines behind it.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use netns::{Space, privileged_with_nftables, run};
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

use super::*;

const SAMPLES: u16 = 12;
/// How long an allowed connection may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(10);
const TCP_PORTS: [u16; 3] = [80, 8080, 443];
const UDP_PORT: u16 = 80;
/// The node's own address for all machines.
const GATEWAY: &str = "169.254.1.1";

/// A machine with an address of each family.
struct Machine {
    addresses: Vec<IpAddr>,
    space: Space,
}

impl Machine {
    fn new(node: &Space, number: usize, addresses: &[String]) -> Self {
        let space = Space::new(&number.to_string());
        let mut of_node = String::new();
        let mut own = String::new();
        for address in addresses {
            of_node += &format!("route add {address} dev to-{number}\n");
            own += &format!("addr add {address} dev eth0\n");
        }
        node.ip_lines(&format!(
            "link add to-{number} type veth peer name eth0 netns {}\naddr add {GATEWAY}/32 dev to-{number}\n\
             addr add fe80::1/64 dev to-{number}\nlink set to-{number} up\n{of_node}",
            space.0
        ));
        space.ip_lines(&format!(
            "link set lo up\n{own}link set eth0 up\nroute add {GATEWAY} dev eth0\n\
             route add default via {GATEWAY}\nroute add default via fe80::1 dev eth0\n"
        ));
        Self { addresses: addresses.iter().map(|text| text.parse().expect("an address")).collect(), space }
    }
}

/// Accepts connections and returns datagrams in a namespace.
fn serve(space: &Space, runtime: &Runtime) {
    let _guard = runtime.enter();
    for port in TCP_PORTS {
        let listener = space.within(|| TcpListener::bind(("::", port)).expect("a free port"));
        listener.set_nonblocking(true).expect("a socket");
        let listener = tokio::net::TcpListener::from_std(listener).expect("a runtime");
        runtime.spawn(async move { while listener.accept().await.is_ok() {} });
    }
    let socket = udp(space, ("::".parse().expect("an address"), UDP_PORT));
    runtime.spawn(async move {
        let mut data = [0; 8];
        while let Ok((size, client)) = socket.recv_from(&mut data).await {
            let _ = socket.send_to(&data[..size], client).await;
        }
    });
}

fn udp(space: &Space, at: (IpAddr, u16)) -> tokio::net::UdpSocket {
    let socket = space.within(|| UdpSocket::bind(at).expect("a free port"));
    socket.set_nonblocking(true).expect("a socket");
    tokio::net::UdpSocket::from_std(socket).expect("a runtime")
}

/// Tries all connections from one address at once. Returns those that do not behave as `world` wants.
async fn surprises(world: &World, from: IpAddr, socket: tokio::net::UdpSocket, to: &[IpAddr]) -> Vec<String> {
    let packet = |protocol, destination, port| Packet { source: from, destination, protocol, port };
    let all = to.iter().flat_map(|to| TCP_PORTS.map(|port| (*to, port)));
    let (allowed, denied): (Vec<_>, Vec<_>) = all.partition(|(to, port)| world.allows(packet("tcp", *to, *port)));
    let connect = |to: &(IpAddr, u16)| tokio::spawn(TcpStream::connect(SocketAddr::from(*to)));
    // The denied ones start first, so that they would have succeeded by the time when the others have.
    let denied: Vec<_> = denied.into_iter().map(|to| (to, connect(&to))).collect();
    for to in to {
        socket.send_to(b"ping", (*to, UDP_PORT)).await.expect("a route");
    }
    let allowed: Vec<_> = allowed.into_iter().map(|to| (to, connect(&to))).collect();
    let mut found = Vec::new();
    for (to, connection) in allowed {
        if !matches!(tokio::time::timeout(PATIENCE, connection).await, Ok(Ok(Ok(_)))) {
            found.push(format!("no connection from {from} to {to:?}"));
        }
    }
    let mut expected: BTreeSet<_> =
        to.iter().filter(|to| world.allows(packet("udp", **to, UDP_PORT))).copied().collect();
    let mut data = [0; 8];
    while !expected.is_empty() {
        let Ok(received) = tokio::time::timeout(PATIENCE, socket.recv_from(&mut data)).await else { break };
        let responder = received.expect("a datagram").1.ip();
        if !expected.remove(&responder) {
            found.push(format!("a datagram passed from {from} to {responder}"));
        }
    }
    found.extend(expected.iter().map(|to| format!("no datagram from {from} to {to}")));
    // Every pod reaches its own node.
    let node = TcpStream::connect((GATEWAY, TCP_PORTS[0]));
    assert!(matches!(tokio::time::timeout(PATIENCE, node).await, Ok(Ok(_))), "{from} does not reach the node");
    if let Ok((_, responder)) = socket.try_recv_from(&mut data) {
        found.push(format!("a datagram passed from {from} to {responder}"));
    }
    for (to, connection) in denied {
        if connection.is_finished() {
            found.push(format!("a connection from {from} to {to:?}"));
        }
        connection.abort();
    }
    found
}

#[test]
fn real_packets_pass_where_the_specification_allows_them() {
    if !privileged_with_nftables() {
        return;
    }
    let node = Space::new("node");
    node.forward();
    let pods = (1..8).map(|number| [format!("10.42.0.{number}"), format!("fd42::{number}")]);
    let outside = ["192.0.2.9", "2001:db8::9"].map(str::to_owned);
    let machines: Vec<Machine> =
        pods.chain([outside]).enumerate().map(|(n, addresses)| Machine::new(&node, n + 1, &addresses)).collect();
    let servers = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    serve(&node, &servers);
    machines.iter().for_each(|machine| serve(&machine.space, &servers));

    let mut random = TestRunner::default();
    for sample in 0..SAMPLES {
        let steps = prop::collection::vec(step(), 8..16).new_tree(&mut random).expect("steps").current();
        let mut world = World::default();
        let mut state = EnforcerState::new(&Family::BOTH, NODE, &[]);
        let namespaces = ["one", "two", "three"].map(|name| Step::Namespace(name.to_owned(), json!({})));
        for step in namespaces.into_iter().chain(steps) {
            change(&mut world, &mut state, step);
            if let Some(script) = state.take_script() {
                node.within(|| run("nft", &["-f", "-"], &script));
            }
        }
        for family in 0..Family::BOTH.len() {
            for machine in &machines {
                let from = machine.addresses[family];
                let to: Vec<IpAddr> = machines.iter().map(|to| to.addresses[family]).filter(|to| *to != from).collect();
                let found = machine.space.block_on(async || {
                    // A port of its own for each sample: the kernel remembers the flows of the last one.
                    let socket = udp(&machine.space, (from, 20_000 + sample));
                    surprises(&world, from, socket, &to).await
                });
                assert!(found.is_empty(), "{found:#?} in {world:#?}");
            }
        }
    }
}

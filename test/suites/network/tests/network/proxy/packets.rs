//! Random Services and endpoints with real packets: each connection ends where a plain reading of the API leads it.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use component_helpers::services::{EndpointSlice, Service};
use families::Family;
use ipnet::IpNet;
use netns::{Space, privileged_with_nftables, run};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use proxy::model::compute_ports;
use proxy::node::ThisNode;
use proxy::rules::compute_ruleset;
use proxy::ruleset::to_script;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

const SAMPLES: usize = 15;
/// How long a connection may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(10);
/// The networks: pods, Services, machines outside of the cluster, and addresses that lead to the node.
const PODS: u8 = 98;
const SERVICES: u8 = 43;
const OUTSIDE: u8 = 21;
const LED_HERE: u8 = 7;

fn address(family: Family, network: u8, number: u8) -> IpAddr {
    let text = match family {
        Family::V4 => format!("10.{network}.0.{number}"),
        Family::V6 => format!("fd00:{network}::{number}"),
    };
    text.parse().unwrap()
}

fn range(family: Family, network: u8) -> IpNet {
    let length = if family == Family::V4 { 16 } else { 32 };
    IpNet::new(address(family, network, 0), length).unwrap()
}

/// Creates a machine behind the node.
fn behind(node: &Space, network: u8, number: u8) -> Space {
    let link = format!("{network}-{number}");
    let space = Space::new(&link);
    node.ip_lines(&format!("link add {link} type veth peer name eth0 netns {}\nlink set {link} up\n", space.0));
    space.ip_lines("link set eth0 up\n");
    for family in Family::BOTH {
        let own = address(family, network, number);
        let gateway = address(family, network, 1);
        node.ip_lines(&format!("addr add {gateway} dev {link}\nroute add {own} dev {link}\n"));
        space.ip_lines(&format!(
            "addr add {own} dev eth0\nroute add {gateway} dev eth0\nroute add default via {gateway}\n"
        ));
    }
    space
}

/// Responds to every connection with this number.
fn serve(space: &Space, number: u8, runtime: &Runtime) {
    let listener = space.within(|| TcpListener::bind("[::]:8080").unwrap());
    listener.set_nonblocking(true).unwrap();
    let _guard = runtime.enter();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    runtime.spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(&[number]).await;
        }
    });
}

/// The state of an endpoint. Those with the numbers 2 and 3 are on this node, 4 and 5 on another.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Missing,
    Ready,
    /// Terminating, but it still serves.
    Serving,
    Unready,
}

/// A Service with a ClusterIP, a node port, an external address and one of a load balancer.
#[derive(Clone, Debug)]
struct Sample {
    endpoints: [State; 4],
    internal_local: bool,
    external_local: bool,
    affinity: bool,
    /// The network from which the load balancer may be used.
    source: Option<u8>,
}

fn sample() -> impl Strategy<Value = Sample> {
    let state = || prop_oneof![Just(State::Missing), Just(State::Ready), Just(State::Serving), Just(State::Unready)];
    let source = prop_oneof![Just(None), Just(Some(OUTSIDE)), Just(Some(LED_HERE))];
    let flags = any::<(bool, bool, bool)>();
    ([state(), state(), state(), state()], flags, source).prop_map(|(endpoints, flags, source)| {
        let (internal_local, external_local, affinity) = flags;
        Sample { endpoints, internal_local, external_local, affinity, source }
    })
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    ClusterIp,
    NodePort,
    ExternalIp,
    LoadBalancer,
}

impl Way {
    const ALL: [Self; 4] = [Self::ClusterIp, Self::NodePort, Self::ExternalIp, Self::LoadBalancer];

    fn address(self, family: Family) -> SocketAddr {
        let (network, number, port) = match self {
            Self::ClusterIp => (SERVICES, 9, 80),
            Self::NodePort => (OUTSIDE, 1, 30080),
            Self::ExternalIp => (LED_HERE, 7, 80),
            Self::LoadBalancer => (LED_HERE, 8, 80),
        };
        SocketAddr::new(address(family, network, number), port)
    }
}

/// The end of a connection.
#[derive(Clone, Debug, PartialEq)]
enum End {
    /// One of these endpoints.
    At(BTreeSet<u8>),
    Refused,
    Dropped,
}

impl Sample {
    fn objects(&self, family: Family) -> (Service, EndpointSlice) {
        let text = |way: Way| way.address(family).ip().to_string();
        let policy = |local: bool| if local { "Local" } else { "Cluster" };
        let ranges: Vec<_> = self.source.iter().map(|network| range(family, *network).to_string()).collect();
        let service = json!({
            "metadata": { "namespace": "ns", "name": "web" },
            "spec": {
                "clusterIP": text(Way::ClusterIp), "clusterIPs": [text(Way::ClusterIp)], "externalIPs": [text(Way::ExternalIp)],
                "ports": [{ "name": "http", "protocol": "TCP", "port": 80, "nodePort": 30080 }],
                "internalTrafficPolicy": policy(self.internal_local), "externalTrafficPolicy": policy(self.external_local),
                "sessionAffinity": if self.affinity { "ClientIP" } else { "None" }, "loadBalancerSourceRanges": ranges,
            },
            "status": { "loadBalancer": { "ingress": [{ "ip": text(Way::LoadBalancer) }] } },
        });
        let present = (2..).zip(self.endpoints).filter(|(_, state)| *state != State::Missing);
        let endpoints = present.map(|(number, state)| {
            let is = |wanted: &[State]| wanted.contains(&state);
            json!({
                "addresses": [address(family, PODS, number)], "nodeName": if number < 4 { "here" } else { "there" },
                "conditions": {
                    "ready": is(&[State::Ready]), "serving": is(&[State::Ready, State::Serving]),
                    "terminating": is(&[State::Serving]),
                },
            })
        });
        let slice = json!({
            "metadata": { "namespace": "ns", "name": "web-1", "labels": { "kubernetes.io/service-name": "web" } },
            "addressType": family.name(), "endpoints": endpoints.collect::<Vec<_>>(),
            "ports": [{ "name": "http", "protocol": "TCP", "port": 8080 }],
        });
        (serde_json::from_value(service).unwrap(), serde_json::from_value(slice).unwrap())
    }

    /// The endpoints for new connections: the ready ones or, if there are none, those that still serve.
    fn usable(&self, numbers: std::ops::Range<u8>) -> BTreeSet<u8> {
        let in_state = |wanted: State| -> BTreeSet<u8> {
            let all = (2..).zip(self.endpoints).filter(|(number, state)| numbers.contains(number) && *state == wanted);
            all.map(|(number, _)| number).collect()
        };
        let ready = in_state(State::Ready);
        if ready.is_empty() { in_state(State::Serving) } else { ready }
    }

    /// The specification, read plainly. `client` is the network of the client's address.
    fn end(&self, way: Way, client: u8, is_node: bool) -> End {
        let everywhere = self.usable(2..6);
        let here = self.usable(2..4);
        let is_outside = client == OUTSIDE && !is_node;
        let only_here = match way {
            Way::ClusterIp => self.internal_local,
            _ => self.external_local && is_outside,
        };
        if everywhere.is_empty() {
            return End::Refused;
        }
        let is_fenced = way == Way::LoadBalancer && self.source.is_some_and(|network| network != client);
        if is_fenced || only_here && here.is_empty() {
            return End::Dropped;
        }
        End::At(if only_here { here } else { everywhere })
    }
}

async fn ask(to: SocketAddr) -> End {
    let mut number = [0];
    let asked = async { TcpStream::connect(to).await?.read_exact(&mut number).await };
    match tokio::time::timeout(PATIENCE, asked).await {
        Ok(Ok(_)) => End::At(number.into()),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => End::Refused,
        _ => End::Dropped,
    }
}

/// Connects in all ways at once. Returns what does not end as it should.
async fn surprises(sample: &Sample, family: Family, client: u8, is_node: bool) -> Vec<String> {
    let mut found = Vec::new();
    let start = |way: Way| (way, tokio::spawn(ask(way.address(family))));
    let is_dropped = |way: &Way| sample.end(*way, client, is_node) == End::Dropped;
    // The dropped ones start first, so that they would have ended by the time when the others have.
    let dropped: Vec<_> = Way::ALL.into_iter().filter(is_dropped).map(start).collect();
    let others: Vec<_> = Way::ALL.repeat(3).into_iter().filter(|way| !is_dropped(way)).map(start).collect();
    for (way, asked) in others {
        let end = asked.await.unwrap();
        let expected = sample.end(way, client, is_node);
        let is_good = match (&end, &expected) {
            (End::At(one), End::At(all)) => one.is_subset(all),
            _ => end == expected,
        };
        if !is_good {
            found.push(format!("{way:?}: {end:?} instead of {expected:?}"));
        }
    }
    let direct = ask(SocketAddr::new(address(family, PODS, 3), 8080)).await;
    assert_eq!(direct, End::At([3].into()), "without a Service");
    for (way, asked) in dropped {
        if asked.is_finished() {
            found.push(format!("{way:?}: {:?} instead of nothing", asked.await));
        } else {
            asked.abort();
        }
    }
    found
}

#[test]
fn connections_end_where_the_api_leads_them() {
    if !privileged_with_nftables() {
        return;
    }
    let node = Space::new("node");
    node.forward();
    // Refusals are ICMP messages.
    node.set("ipv4/icmp_ratelimit", "0");
    node.set("ipv6/icmp/ratelimit", "0");
    let servers = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let pods: Vec<Space> = (2..6).map(|number| behind(&node, PODS, number)).collect();
    (2..).zip(&pods).for_each(|(number, pod)| serve(pod, number, &servers));
    let outside = behind(&node, OUTSIDE, 2);
    for family in Family::BOTH {
        let own = address(family, OUTSIDE, 1);
        let gateway = address(family, OUTSIDE, 2);
        node.ip_lines(&format!("route add default via {gateway} dev {OUTSIDE}-2 onlink src {own}\n"));
    }

    let mut random = TestRunner::default();
    for _ in 0..SAMPLES {
        let sample = sample().new_tree(&mut random).unwrap().current();
        for family in Family::BOTH {
            let (service, slice) = sample.objects(family);
            let here = ThisNode { name: "here".into(), ..ThisNode::default() };
            let ports = compute_ports(family, &service, &[Arc::new(slice)], &here, &BTreeSet::new());
            let cluster = range(family, PODS);
            node.within(|| run("nft", &["-f", "-"], &to_script(&compute_ruleset(&ports, cluster), cluster)));
            for (space, network, is_node) in
                [(&pods[0], PODS, false), (&node, OUTSIDE, true), (&outside, OUTSIDE, false)]
            {
                let found = space.block_on(async || surprises(&sample, family, network, is_node).await);
                assert!(found.is_empty(), "{family} from {}: {found:#?} with {sample:?}", space.0);
            }
        }
    }
}

//! The loop between a simulated API server and a real kernel.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use client::{Client, Informers, Recorder};
use component_base::Shutdown;
use families::Family;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use kube::client::Body;
use netns::{Space, privileged_with_nftables};
use overlay::peer::{BACKEND_DATA, PUBLIC_IP, PUBLIC_IPV6, announcement};
use overlay::{Backend, DEVICE, PROTOCOL, Uplink};
use serde_json::{Value, json};
use testkit::{Wait, ensure};
use tokio::sync::watch;

type Stream = BoxStream<'static, Result<Frame<Bytes>, Infallible>>;

/// The Nodes, and every watch event that was sent.
#[derive(Default)]
struct State {
    nodes: BTreeMap<String, Value>,
    /// Watch events; the resourceVersion of each is its position, counted from one.
    told: Vec<String>,
    /// Bodies of the reported Events.
    events: Vec<Value>,
}

#[derive(Clone)]
struct Server {
    state: Arc<Mutex<State>>,
    agent_dir: Arc<tempfile::TempDir>,
    grown: Arc<watch::Sender<usize>>,
}

impl Server {
    fn new() -> Self {
        Self {
            state: Arc::default(),
            agent_dir: Arc::new(tempfile::tempdir().unwrap()),
            grown: Arc::new(watch::Sender::new(0)),
        }
    }

    /// Creates or changes a Node with one pod range, or with two and a comma.
    fn put(&self, name: &str, ranges: &str, annotations: &BTreeMap<&str, String>) {
        self.change(name, |known| {
            let mut node =
                known.unwrap_or_else(|| json!({ "metadata": { "name": name, "uid": name, "annotations": {} } }));
            node["spec"]["podCIDR"] = ranges.split(',').next().into();
            node["spec"]["podCIDRs"] = ranges.split(',').collect::<Vec<_>>().into();
            for (key, value) in annotations {
                node["metadata"]["annotations"][key] = value.clone().into();
            }
            Some(node)
        });
    }

    /// Adds a peer with its announcement.
    fn put_peer(&self, name: &str, range: &str, address: &str) {
        let mac = netlink::Mac::of(range.split_once('/').unwrap().0.parse().unwrap());
        self.put(name, range, &announcement(Backend::Vxlan, address.parse().unwrap(), Some(mac)));
    }

    fn change(&self, name: &str, work: impl FnOnce(Option<Value>) -> Option<Value>) -> Option<Value> {
        let mut state = self.state.lock().unwrap();
        let old = state.nodes.remove(name);
        let new = work(old.clone());
        let version = (state.told.len() + 1).to_string();
        let kind = match (&old, &new) {
            (_, None) => "DELETED",
            (None, _) => "ADDED",
            _ => "MODIFIED",
        };
        let mut told = new.clone().or(old).unwrap();
        told["metadata"]["resourceVersion"] = version.into();
        state.told.push(json!({ "type": kind, "object": told }).to_string() + "\n");
        if new.is_some() {
            state.nodes.insert(name.to_owned(), told.clone());
        }
        self.grown.send_replace(state.told.len());
        new.map(|_| told)
    }

    fn annotation(&self, node: &str, key: &str) -> String {
        let state = self.state.lock().unwrap();
        state.nodes[node]["metadata"]["annotations"][key].as_str().unwrap_or_default().to_owned()
    }

    /// Whether an Event reports that pods are unreachable, with a message that contains `part`.
    fn reported(&self, part: &str) -> bool {
        let state = self.state.lock().unwrap();
        state.events.iter().any(|event| {
            let text = event["message"].as_str().unwrap_or_default();
            event["reason"] == "PodNetworkUnreachable" && text.contains(part)
        })
    }

    /// The settings of the node `own`.
    fn config(&self, uplink: Uplink, shutdown: &Shutdown) -> overlay::Config {
        let client = self.client();
        overlay::Config {
            informers: Informers::new(client.clone(), shutdown.clone()),
            client: client.clone(),
            recorder: Recorder::new(client, "overlay", "own", shutdown),
            node_name: "own".into(),
            backend: Backend::Vxlan,
            is_backend_fixed: false,
            own_mtu: None,
            uplink,
            external_ips: Vec::new(),
            wireguard_port: 51820,
            cluster_cidr: "10.97.0.0/16,fd00:97::/48".parse().unwrap(),
            bridge: "cni0",
            agent_dir: self.agent_dir.path().to_owned(),
            transport: watch::Sender::default(),
            fault: watch::Sender::default(),
        }
    }

    fn client(&self) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let server = server.clone();
            async move { Ok::<_, Infallible>(server.answer(request).await) }
        });
        client::in_process(service, "default")
    }

    async fn answer(&self, request: Request<Body>) -> Response<StreamBody<Stream>> {
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        let query = request.uri().query().unwrap_or_default().to_owned();
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let stream = match (method, path.rsplit('/').next().unwrap_or_default()) {
            (Method::GET, "nodes") if query.contains("watch") => self.watch(&query),
            (Method::GET, "nodes") => {
                let state = self.state.lock().unwrap();
                let items: Vec<_> = state.nodes.values().collect();
                let metadata = json!({ "resourceVersion": state.told.len().to_string() });
                once(&json!({ "kind": "NodeList", "apiVersion": "v1", "metadata": metadata, "items": items }))
            }
            (Method::PATCH, name) => {
                let patched = self.change(name, |known| {
                    let mut node = known.unwrap();
                    for (key, value) in body["metadata"]["annotations"].as_object().unwrap() {
                        node["metadata"]["annotations"][key] = value.clone();
                    }
                    Some(node)
                });
                once(&patched.unwrap())
            }
            (_, _) => {
                self.state.lock().unwrap().events.push(body.clone());
                once(&body)
            }
        };
        Response::new(StreamBody::new(stream))
    }

    /// Streams the events after a resourceVersion.
    fn watch(&self, query: &str) -> Stream {
        let version = query.split('&').find_map(|part| part.strip_prefix("resourceVersion=")).unwrap();
        let from: usize = version.parse().unwrap();
        let state = self.state.clone();
        let grown = self.grown.subscribe();
        stream::unfold((from, state, grown), |(next, state, mut grown)| async move {
            grown.wait_for(|length| *length > next).await.ok()?;
            let line = state.lock().unwrap().told[next].clone();
            Some((Ok(Frame::data(Bytes::from(line))), (next + 1, state, grown)))
        })
        .boxed()
    }
}

fn once(value: &Value) -> Stream {
    let frame = Frame::data(Bytes::from(value.to_string()));
    stream::once(async { Ok(frame) }).boxed()
}

/// Waits until `holds` returns true.
async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let check = async || {
        ensure!(holds().await, "in vain: {what}");
        Ok(())
    };
    Wait::polling().until(check).await.unwrap();
}

#[test]
fn nodes_are_followed_and_what_others_break_is_mended() {
    if !privileged_with_nftables() {
        return;
    }
    let space = Space::new("follow");
    space.ip("link add eth0 type veth peer name other");
    space.ip("addr add 192.0.2.1/24 dev eth0");
    space.ip("link set eth0 up");
    let server = Server::new();
    space.block_on(async || {
        let shutdown = Shutdown::new();
        let address: IpAddr = [192, 0, 2, 1].into();
        let config = server.config(Uplink::Addresses(address.into()), &shutdown);
        server.put_peer("peer", "10.97.2.0/24", "192.0.2.2");
        let running = tokio::spawn(overlay::run(config, shutdown.clone()));
        let kernel = netlink::Netlink::open().unwrap();
        let leads_to = async |range: &str| {
            let routes = kernel.routes_of(PROTOCOL, Family::V4).await.unwrap();
            routes.iter().any(|route| route.range.to_string() == range)
        };
        let device = async || kernel.find(DEVICE).await.unwrap().map(|link| link.index);

        // Nothing happens before the node has a pod range.
        server.put("own", "", &BTreeMap::new());
        server.put("own", "10.97.1.0/24", &BTreeMap::new());
        until("the way to a peer", async || leads_to("10.97.2.0/24").await).await;
        until("the announcement", async || server.annotation("own", PUBLIC_IP) == "192.0.2.1").await;
        assert_eq!(server.annotation("own", BACKEND_DATA), r#"{"VNI":1,"VtepMAC":"0a:58:0a:61:01:00"}"#);

        server.put_peer("late", "10.97.3.0/24", "192.0.2.3");
        until("the way to a late peer", async || leads_to("10.97.3.0/24").await).await;

        space.ip(&format!("route del 10.97.2.0/24 proto {PROTOCOL}"));
        until("the way that somebody removed", async || leads_to("10.97.2.0/24").await).await;
        let before = device().await;
        space.ip(&format!("link del {DEVICE}"));
        until("the device that somebody removed", async || {
            let now = device().await;
            now.is_some() && now != before && leads_to("10.97.2.0/24").await && leads_to("10.97.3.0/24").await
        })
        .await;

        server.put_peer("double", "10.97.4.0/24", "192.0.2.1");
        until("the warning", async || server.reported("node double announces this node's own address")).await;
        assert!(!leads_to("10.97.4.0/24").await);

        server.change("peer", |_| None);
        until("the end of a peer", async || !leads_to("10.97.2.0/24").await).await;
        // The node's own object may disappear for a moment, and the end of the loop leaves everything in place.
        server.change("own", |_| None);
        server.put("own", "10.97.1.0/24", &BTreeMap::new());
        until("the announcement again", async || server.annotation("own", PUBLIC_IP) == "192.0.2.1").await;
        assert!(leads_to("10.97.3.0/24").await);
        shutdown.trigger();
        running.await.unwrap().unwrap();
        assert!(leads_to("10.97.3.0/24").await && device().await.is_some());
    });
}

#[test]
fn a_node_without_an_address_of_one_family_says_so_and_follows_when_it_gets_one() {
    if !privileged_with_nftables() {
        return;
    }
    let space = Space::new("families");
    space.ip("link add eth0 type veth peer name other");
    space.ip("addr add 192.0.2.1/24 dev eth0");
    space.ip("link set eth0 up");
    space.ip("link set other up");
    let server = Server::new();
    space.block_on(async || {
        let shutdown = Shutdown::new();
        let config = server.config(Uplink::Interface("eth0".into()), &shutdown);
        server.put("own", "10.97.1.0/24,fd00:97:0:1::/64", &BTreeMap::new());
        let mac = |range: &str| Some(netlink::Mac::of(range.parse().unwrap()));
        let mut both = announcement(Backend::Vxlan, "192.0.2.2".parse().unwrap(), mac("10.97.2.0"));
        both.extend(announcement(Backend::Vxlan, "2001:db8::2".parse().unwrap(), mac("fd00:97:0:2::")));
        server.put("peer", "10.97.2.0/24,fd00:97:0:2::/64", &both);
        let running = tokio::spawn(overlay::run(config, shutdown.clone()));
        let kernel = netlink::Netlink::open().unwrap();
        let routes = async |family| kernel.routes_of(PROTOCOL, family).await.unwrap().len();

        until("the problem", async || server.reported("interface eth0 has no IPv6 address")).await;
        until("the announcement", async || server.annotation("own", PUBLIC_IP) == "192.0.2.1").await;
        assert_eq!((routes(Family::V4).await, routes(Family::V6).await), (1, 0), "IPv4 does not wait for IPv6");
        assert_eq!(server.annotation("own", PUBLIC_IPV6), "");

        space.ip("addr add 2001:db8::1/64 dev eth0");
        until("the announcement of the other family", async || {
            server.annotation("own", PUBLIC_IPV6) == "2001:db8::1" && routes(Family::V6).await == 1
        })
        .await;
        shutdown.trigger();
        running.await.unwrap().unwrap();
    });
}

#[test]
fn a_wireguard_device_that_fails_is_reported_and_leaves_no_clear_route() {
    if !privileged_with_nftables() {
        return;
    }
    let space = Space::new("sealed");
    space.ip("link add eth0 up type veth peer name other");
    space.ip("addr add 192.0.2.1/24 dev eth0");
    space.ip("route add default via 192.0.2.254");
    // This link is too small for IPv6 in WireGuard, on any kernel.
    space.ip("link set eth0 mtu 1355");
    let server = Server::new();
    server.put("own", "10.97.1.0/24,fd00:97:0:1::/64", &BTreeMap::new());
    server.put_peer("peer", "10.97.2.0/24", "192.0.2.2");

    space.block_on(async || {
        let has_route = || std::net::UdpSocket::bind("0.0.0.0:0").unwrap().connect("10.97.2.7:9").is_ok();
        assert!(has_route());
        let shutdown = Shutdown::new();
        let mut config = server.config(Uplink::Interface("eth0".into()), &shutdown);
        config.backend = Backend::WireGuard;
        config.transport.send_replace(Backend::WireGuard.into());
        let mut fault = config.fault.subscribe();
        tokio::spawn(overlay::run(config, shutdown.clone()));

        let verdict = fault.wait_for(Option::is_some).await.unwrap().clone();
        assert_eq!(verdict, Some("the MTU of eth0 is 1355; IPv6 pods need at least 1360".to_owned()));
        assert!(!has_route());
    });
}

#[test]
fn vxlan_in_a_vpn_is_accepted_only_from_its_interface() {
    if !privileged_with_nftables() {
        return;
    }
    let space = Space::new("vpn");
    space.ip("tuntap add vpn0 mode tun");
    space.ip("addr add 192.0.2.1/24 dev vpn0");
    let server = Server::new();
    server.put("own", "10.97.1.0/24", &BTreeMap::new());
    server.put_peer("peer", "10.97.2.0/24", "192.0.2.2");

    space.block_on(async || {
        let shutdown = Shutdown::new();
        tokio::spawn(overlay::run(server.config(Uplink::Interface("vpn0".into()), &shutdown), shutdown.clone()));
        until("the announcement", async || server.annotation("own", PUBLIC_IP) == "192.0.2.1").await;
    });
    let rules = netns::ip(&format!("netns exec {} nft list ruleset", space.0));
    assert!(rules.contains(r#"iif "vpn0" ip daddr 192.0.2.1 ip saddr"#), "{rules}");
}

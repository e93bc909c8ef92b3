//! Addresses between real kernels: namespaces on a bridge are servers and their neighbours.

use std::convert::Infallible;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::{Client, Informers};
use component_base::Shutdown;
use http::{Request, Response};
use http_body_util::Full;
use kube::client::Body;
use netns::{Space, privileged};
use serde_json::json;
use testkit::{Wait, ensure};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use virtual_ip::{AddressRange, Config, HolderEligibility};

const PATIENCE: Duration = Duration::from_secs(10);
/// The virtual addresses of the servers, and those of a Service and of a Gateway.
const SERVERS: [&str; 2] = ["192.0.2.10", "fd00::10"];
const SERVICE: [&str; 2] = ["192.0.2.100", "fd00::100"];
const GATEWAY: [&str; 2] = ["192.0.2.101", "fd00::101"];

/// A machine with this number on the switch, with an address of each family.
fn machine(switch: &Space, number: u8) -> Arc<Space> {
    let space = Space::new(&format!("v{number}"));
    switch.ip(&format!("link add to-{number} type veth peer name eth0 netns {}", space.0));
    switch.ip(&format!("link set to-{number} master br0 up"));
    space.ip(&format!("addr add 192.0.2.{number}/24 dev eth0"));
    space.ip(&format!("addr add fd00::{number}/64 dev eth0 nodad"));
    space.ip("link set eth0 up");
    Arc::new(space)
}

fn switch() -> Space {
    let switch = Space::new("vs");
    switch.ip("link add br0 type bridge");
    switch.ip("link set br0 up");
    switch
}

/// A server on a machine. To TCP clients it says its name, one letter, and then repeats what they say.
struct Server {
    fitness: watch::Sender<HolderEligibility>,
    shutdown: Shutdown,
    killer: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Server {
    fn start(space: &Arc<Space>, name: &'static str, address: Option<&str>) -> Self {
        let (fitness, told) = watch::channel(HolderEligibility::default());
        let shutdown = Shutdown::new();
        let (killer, killed) = oneshot::channel::<()>();
        let space = space.clone();
        let stop = shutdown.clone();
        let server = address.map(|text| text.parse().unwrap());
        let thread = std::thread::spawn(move || {
            space.block_on(async || {
                let listener = TcpListener::bind("[::]:8080").await.unwrap();
                let talk = async {
                    while let Ok((mut stream, _)) = listener.accept().await {
                        let _ = stream.write_all(name.as_bytes()).await;
                        let (mut reader, mut writer) = stream.into_split();
                        tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
                    }
                };
                let config = Config {
                    cluster: 1,
                    is_outdated: Arc::new(|| false),
                    conflicting_cluster: watch::Sender::default(),
                    fitness: told,
                    can_hand_over: watch::Sender::default(),
                    has_others: true,
                    leads: watch::channel(false).1,
                    spread_port: None,
                    server,
                    pool: if server.is_none() { pool() } else { Vec::new() },
                    interface: None,
                    informers: Informers::new(api(), stop.clone()),
                };
                tokio::select! {
                    outcome = virtual_ip::run(config, stop) => outcome.unwrap(),
                    _ = killed => {}
                    () = talk => {}
                }
            });
        });
        Self { fitness, shutdown, killer, thread }
    }

    /// Ends the process without a chance to clean up.
    fn kill(self) {
        self.killer.send(()).unwrap();
        self.thread.join().unwrap();
    }

    fn stop(self) {
        self.shutdown.trigger();
        self.thread.join().unwrap();
    }
}

fn pool() -> Vec<AddressRange> {
    let all = SERVICE.iter().chain(&GATEWAY).map(|address| address.parse::<IpAddr>().unwrap());
    all.map(|address| address..=address).collect()
}

/// An API server with one Service and one Gateway, which never change.
fn api() -> Client {
    let service = tower::service_fn(|request: Request<Body>| async move {
        if request.uri().query().unwrap_or_default().contains("watch") {
            std::future::pending::<()>().await;
        }
        let status = match request.uri().path().rsplit('/').next() {
            Some("services") => json!({ "loadBalancer": { "ingress": SERVICE.map(|ip| json!({ "ip": ip })) } }),
            // The first one is that of the Service, as for a Gateway of another controller.
            Some("gateways") => {
                let addresses = [SERVICE[0], GATEWAY[0], GATEWAY[1]].map(|ip| json!({ "value": ip }));
                json!({ "addresses": addresses })
            }
            _ => json!({}),
        };
        let metadata = json!({ "name": "web", "namespace": "default", "resourceVersion": "1" });
        let object = json!({ "metadata": metadata, "status": status });
        let list = json!({ "metadata": { "resourceVersion": "1" }, "items": [object] });
        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(list.to_string()))))
    });
    client::in_process(service, "default")
}

/// A connection of `client` to the address, with the name of the server that answers.
fn connect(client: &Space, address: &str) -> Option<(TcpStream, String)> {
    let to = SocketAddr::new(address.parse().unwrap(), 8080);
    client.block_on(async || {
        let mut stream = TcpStream::connect_timeout(&to, Duration::from_millis(300)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
        let mut name = [0];
        stream.read_exact(&mut name).ok().map(|()| (stream, char::from(name[0]).to_string()))
    })
}

fn answering(client: &Space, address: &str) -> Option<String> {
    connect(client, address).map(|(_, name)| name)
}

fn shows(space: &Space, address: &str) -> bool {
    space.ip("addr show dev eth0").contains(&format!(" {address}/"))
}

fn mac(space: &Space) -> String {
    let shown = space.ip("link show eth0");
    shown.split_once("link/ether ").unwrap().1.split(' ').next().unwrap().to_owned()
}

/// Whether `client` takes `server` for the machine with the address.
fn is_believed(client: &Space, address: &str, server: &Space) -> bool {
    client.block_on(async || {
        let any = if address.contains(':') { "[::]:0" } else { "0.0.0.0:0" };
        // The packet makes the kernel ask for the address. Nobody reads it.
        let _ = UdpSocket::bind(any).unwrap().send_to(b"?", SocketAddr::new(address.parse().unwrap(), 9));
    });
    client.ip(&format!("neigh show {address}")).contains(&mac(server))
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let check = || {
        ensure!(holds(), "in vain: {what}");
        Ok(())
    };
    // Later, the neighbours' caches would expire by themselves.
    Wait::polling().within(PATIENCE).until_blocking(check).unwrap();
}

#[test]
fn the_address_of_a_killed_server_moves_without_a_leader() {
    if !privileged() {
        return;
    }
    let switch = switch();
    let [a, b, client] = [1, 2, 3].map(|number| machine(&switch, number));
    for address in SERVERS {
        let first = Server::start(&a, "a", Some(address));
        until("the first one answers", || answering(&client, address).as_deref() == Some("a"));
        let second = Server::start(&b, "b", Some(address));
        first.kill();
        until("its successor answers", || answering(&client, address).as_deref() == Some("b"));
        until("the kernel removes it", || !shows(&a, address));
        second.stop();
    }
}

#[test]
fn an_address_of_another_machine_is_not_taken() {
    if !privileged() {
        return;
    }
    let switch = switch();
    let [a, stranger, client] = [1, 2, 3].map(|number| machine(&switch, number));
    for address in SERVERS {
        stranger.ip(&format!("addr add {address} dev eth0 nodad"));
        let server = Server::start(&a, "a", Some(address));
        // Longer than the questions take.
        let asked = Instant::now() + Duration::from_millis(2500);
        while Instant::now() < asked {
            assert!(!a.ip("addr show dev eth0").contains(&format!(" {address}/")), "{address}");
        }
        until("clients still reach it", || is_believed(&client, address, &stranger));
        server.stop();
    }
}

#[test]
fn interfaces_that_cannot_work_are_refused() {
    if !privileged() {
        return;
    }
    let switch = switch();
    let a = machine(&switch, 1);
    a.ip("addr add 192.0.2.20/32 dev eth0");
    for (address, interface, expected) in [
        ("192.0.2.10", None, "eth0"),
        ("fd00::10", None, "eth0"),
        ("203.0.113.10", Some("eth0"), "eth0"),
        ("203.0.113.10", None, "no interface of this machine is in the network of 203.0.113.10"),
        ("203.0.113.10", Some("eth7"), "interface eth7 is missing"),
        ("203.0.113.10", Some("lo"), "interface lo has no hardware address"),
        ("192.0.2.20", None, "192.0.2.20 is already on interface eth0"),
    ] {
        let found = a.block_on(async || {
            let netlink = netlink::Netlink::open().unwrap();
            virtual_ip::find_link(&netlink, address.parse().unwrap(), interface).await
        });
        let found = found.map_or_else(|error| error.to_string(), |link| link.name);
        assert!(found.starts_with(expected), "{address} {interface:?}: {found}");
    }
}

#[test]
fn a_server_that_stops_hands_over_and_finishes_its_connections() {
    if !privileged() {
        return;
    }
    let switch = switch();
    let [a, b, client] = [1, 2, 3].map(|number| machine(&switch, number));
    let first = Server::start(&a, "a", None);
    for address in SERVICE {
        until("the holder answers questions", || is_believed(&client, address, &a));
    }
    let open = GATEWAY.map(|address| {
        until("the holder has the address", || answering(&client, address).as_deref() == Some("a"));
        connect(&client, address).unwrap().0
    });
    let second = Server::start(&b, "b", None);
    first.fitness.send_modify(|fitness| fitness.is_leaving = true);
    for address in SERVICE {
        until("its successor is heard", || is_believed(&client, address, &b));
        assert!(!shows(&b, address));
    }
    for (address, mut stream) in GATEWAY.into_iter().zip(open) {
        until("its successor has the address", || answering(&client, address).as_deref() == Some("b"));
        stream.write_all(b"?").unwrap();
        stream.read_exact(&mut [0]).expect("the old connection works");
    }
    first.stop();
    until("the first one has left them", || !GATEWAY.iter().any(|address| shows(&a, address)));
    second.stop();
}

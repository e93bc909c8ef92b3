//! Services, network policies, DNS and the gateway of a complete node.
//!
//! The applications behind Services are part of this process, because the test images are not made for speed.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::cluster::Cluster;
use e2e::host::{self, node_ip};
use e2e::http::{Connection, Target};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::drive::{Driven, percentiles};
use crate::ingress::{self, ReverseProxy};
use crate::load::{self, posts};
use crate::proxies::OtherProxy;
use crate::report::Report;
use crate::subject::Processes;

const SERVER: &str = "coracle";
/// The ports of the two applications.
const PORTS: [u16; 2] = [18_101, 18_102];
/// Numbers of Services and policies that exist during a measurement.
const SIZES: [usize; 2] = [10, 10_000];
const REPEATS: usize = 20;
const LOAD: Duration = Duration::from_secs(10);
const LIMIT: Duration = Duration::from_secs(60);
/// Queries that wait for a response at the same time.
const QUERIES: usize = 32;
const DNS_SERVER: &str = "10.43.0.10:53";

pub fn all(report: &mut Report, is_gateway_only: bool) -> anyhow::Result<()> {
    host::prepare()?;
    let mut cluster = Cluster::prepared()?;
    cluster.launch(&["--log-level=warn"])?;
    cluster.wait_ready()?;
    for port in PORTS {
        std::thread::spawn(move || application(port));
    }
    let target = Target::from_kubeconfig(SERVER, &cluster.kubeconfig)?;
    let bench = Bench { target, server: cluster.pid().into() };
    tokio::runtime::Runtime::new()?.block_on(async {
        bench.ingress(report).await?;
        if is_gateway_only {
            return Ok(());
        }
        bench.names(report).await?;
        bench.pods().await?;
        let mut existing = 0;
        for size in SIZES {
            bench.fill(existing, size).await?;
            existing = size;
            bench.endpoints(size, report).await?;
            bench.policies(size, report).await?;
        }
        anyhow::Ok(())
    })?;
    cluster.stop();
    Ok(())
}

/// Serves HTTP on the node's address and responds with the port's number. It runs on its own thread.
fn application(port: u16) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = TcpListener::bind((node_ip(), port)).await?;
        loop {
            let (stream, _) = listener.accept().await?;
            tokio::spawn(respond(stream, port));
        }
    })
}

/// Requests have no body and arrive one by one. `/large` has a megabyte, and `/socket` echoes after an upgrade.
async fn respond(mut stream: TcpStream, port: u16) -> anyhow::Result<()> {
    static LARGE: LazyLock<Vec<u8>> =
        LazyLock::new(|| [&b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n"[..], &vec![b'a'; 1_000_000]].concat());
    stream.set_nodelay(true)?;
    let response = format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 5\r\n\r\n{port}");
    let mut request = Vec::with_capacity(4096);
    while stream.read_buf(&mut request).await? > 0 {
        if request.ends_with(b"\r\n\r\n") {
            if request.starts_with(b"GET /socket") {
                stream
                    .write_all(b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
                    .await?;
                let (mut reader, mut writer) = stream.split();
                return Ok(tokio::io::copy(&mut reader, &mut writer).await.map(drop)?);
            }
            stream.write_all(if request.starts_with(b"GET /large") { &LARGE } else { response.as_bytes() }).await?;
            request.clear();
        }
    }
    Ok(())
}

struct Bench {
    target: Target,
    server: Processes,
}

/// A Service without a selector, and its endpoint.
fn service(name: &str, port: u16) -> [(&'static str, Value); 2] {
    let spec = json!({"ports": [{"port": 80}]});
    let slice = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}}, "addressType": "IPv4",
        "endpoints": [{"addresses": [node_ip()]}], "ports": [{"port": port, "protocol": "TCP"}],
    });
    [
        ("/api/v1/namespaces/default/services", json!({"metadata": {"name": name}, "spec": spec})),
        ("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice),
    ]
}

/// A policy that lets nobody connect to the pods with this label.
fn policy(name: &str, app: &str) -> Value {
    let spec = json!({"podSelector": {"matchLabels": {"app": app}}, "policyTypes": ["Ingress"]});
    json!({"metadata": {"name": name}, "spec": spec})
}

const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";

impl Bench {
    async fn create(&self, path: &str, object: &Value) -> anyhow::Result<Value> {
        let mut connection = self.target.connect().await?;
        Ok(serde_json::from_slice(&connection.call(Method::POST, path, object.to_string()).await?)?)
    }

    fn with_cost(&self, driven: Driven, before: Option<f64>) -> Driven {
        Driven { cpu: self.server.cpu_since(before, driven.latencies.len()), ..driven }
    }

    /// Measures requests through the gateway with TLS, and through the other proxies that are installed.
    async fn ingress(&self, report: &mut Report) -> anyhow::Result<()> {
        for (path, object) in service("app", PORTS[0]) {
            self.create(path, &object).await?;
        }
        let backend = json!({"service": {"name": "app", "port": {"number": 80}}});
        let ingress = json!({"metadata": {"name": "app"}, "spec": {"defaultBackend": backend}});
        self.create("/apis/networking.k8s.io/v1/namespaces/default/ingresses", &ingress).await?;
        let gateway = self.target.at(&format!("{}:443", node_ip()));
        let mut proxies = vec![ReverseProxy { name: SERVER, target: gateway, processes: self.server.clone() }];
        let others = OtherProxy::start_all(&format!("{}:{}", node_ip(), PORTS[0]))?;
        for other in &others {
            let processes = other.processes().await?;
            proxies.push(ReverseProxy { name: other.name, target: self.target.at(&other.address), processes });
        }
        ingress::compare(&proxies, report).await
    }

    /// Measures DNS queries for a Service.
    async fn names(&self, report: &mut Report) -> anyhow::Result<()> {
        let before = self.server.cpu_micros();
        let load = std::thread::spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(queries("app.default.svc.cluster.local"))
        });
        let driven = tokio::task::spawn_blocking(|| load.join()).await?;
        let driven = driven.map_err(|_| anyhow::anyhow!("the load panicked"))??;
        report.load("DNS queries for a Service, 32 clients", SERVER, &self.with_cost(driven, before), "");
        Ok(())
    }

    /// Starts a pod that sends datagrams, and one that receives them.
    async fn pods(&self) -> anyhow::Result<()> {
        for name in ["client", "server"] {
            let container = json!({"name": "web", "image": "coracle.invalid/web:v1"});
            let pod = json!({"metadata": {"name": name, "labels": {"app": name}}, "spec": {"containers": [container]}});
            self.create("/api/v1/namespaces/default/pods", &pod).await?;
        }
        load::until(LIMIT, async || Ok(self.receives().await.unwrap_or(false))).await
    }

    /// Returns whether a datagram from the client pod reaches the server pod.
    async fn receives(&self) -> anyhow::Result<bool> {
        let mut connection = self.target.connect().await?;
        let pod = connection.call(Method::GET, "/api/v1/namespaces/default/pods/server", "").await?;
        let pod: Value = serde_json::from_slice(&pod)?;
        let ip = pod["status"]["podIP"].as_str().context("no address yet")?;
        received(&mut connection, ip).await
    }

    /// Creates Services and policies beside the ones that are measured.
    async fn fill(&self, from: usize, to: usize) -> anyhow::Result<()> {
        let number = move |i: usize| from + i;
        for part in 0..2 {
            let make = move |i: usize| {
                let (path, object) = service(&format!("other-{}", number(i)), PORTS[0])[part].clone();
                (path.to_owned(), object.to_string())
            };
            posts(&self.target, to - from, make).await?;
        }
        let make = move |i: usize| {
            let name = format!("other-{}", number(i));
            (POLICIES.to_owned(), policy(&name, &name).to_string())
        };
        posts(&self.target, to - from, make).await?;
        Ok(())
    }

    /// Measures the time from a changed endpoint until connections lead to it.
    async fn endpoints(&self, size: usize, report: &mut Report) -> anyhow::Result<()> {
        let name = format!("moving-{size}");
        let [(services, service), (slices, slice)] = service(&name, PORTS[0]);
        let created = self.create(services, &service).await?;
        self.create(slices, &slice).await?;
        let address = format!("{}:80", created["spec"]["clusterIP"].as_str().context("a ClusterIP")?);
        let address: SocketAddr = address.parse()?;
        until_port(address, PORTS[0]).await?;
        // Only now, because the server closes idle connections.
        let mut connection = self.target.connect().await?;
        let mut samples = Vec::new();
        for port in PORTS.iter().rev().cycle().take(REPEATS) {
            let patch = json!({"ports": [{"port": port, "protocol": "TCP"}]}).to_string();
            let begun = Instant::now();
            connection.call(Method::PATCH, &format!("{slices}/{name}"), patch).await?;
            until_port(address, *port).await?;
            samples.push(begun.elapsed());
        }
        let what = match size {
            10 => "endpoint changed → connections follow, 10 Services",
            _ => "endpoint changed → connections follow, 10,000 Services",
        };
        add_median(report, what, samples);
        Ok(())
    }

    /// Measures the time from a new policy until it stops datagrams.
    async fn policies(&self, size: usize, report: &mut Report) -> anyhow::Result<()> {
        let mut connection = self.target.connect().await?;
        let pod = connection.call(Method::GET, "/api/v1/namespaces/default/pods/server", "").await?;
        let pod: Value = serde_json::from_slice(&pod)?;
        let ip = pod["status"]["podIP"].as_str().context("an address")?;
        let path = format!("{POLICIES}/deny");
        let object = policy("deny", "server").to_string();
        let mut samples = Vec::new();
        for _ in 0..REPEATS {
            let begun = Instant::now();
            connection.call(Method::POST, POLICIES, object.clone()).await?;
            let mut last = Duration::ZERO;
            // A datagram that is stopped costs its sender a second, which does not count.
            while received(&mut connection, ip).await? {
                last = begun.elapsed();
                ensure!(last < LIMIT, "the policy has no effect");
            }
            samples.push(last);
            connection.call(Method::DELETE, &path, "").await?;
            load::until(LIMIT, async || received(&mut connection, ip).await).await?;
        }
        let what = match size {
            10 => "policy created → in force, 10 policies",
            _ => "policy created → in force, 10,000 policies",
        };
        add_median(report, what, samples);
        Ok(())
    }
}

fn add_median(report: &mut Report, what: &'static str, mut samples: Vec<Duration>) {
    samples.sort();
    let median = samples[samples.len() / 2].as_secs_f64() * 1000.0;
    report.add(what, SERVER, median, "ms", percentiles(&samples, &[100]));
}

/// Returns whether the client pod's datagram gets a reply from `ip`.
async fn received(connection: &mut Connection, ip: &str) -> anyhow::Result<bool> {
    let path = format!("/api/v1/namespaces/default/pods/client:8080/proxy/udp?{ip}:8080");
    let (status, _) = connection.exchange(Method::GET, &path, "").await?;
    Ok(status == StatusCode::OK)
}

/// Connects until the application at `port` responds.
async fn until_port(address: SocketAddr, port: u16) -> anyhow::Result<()> {
    let deadline = Instant::now() + LIMIT;
    let expected = port.to_string();
    loop {
        let response = async {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(b"GET / HTTP/1.1\r\nHost: app\r\n\r\n").await?;
            let mut response = Vec::with_capacity(1024);
            while !response.ends_with(b"18101") && !response.ends_with(b"18102") {
                ensure!(stream.read_buf(&mut response).await? > 0, "closed");
            }
            anyhow::Ok(String::from_utf8_lossy(&response).into_owned())
        };
        let response = tokio::time::timeout(LIMIT, response).await?;
        if response.is_ok_and(|text| text.ends_with(&expected)) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{address} does not lead to port {port}");
    }
}

/// Sends queries for the IPv4 addresses of a name.
async fn queries(name: &str) -> anyhow::Result<Driven> {
    let mut query = vec![0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len())?);
        query.extend_from_slice(label.as_bytes());
    }
    query.extend_from_slice(&[0, 0, 1, 0, 1]);
    let begun = Instant::now();
    let clients = (0..QUERIES).map(|_| tokio::spawn(asks(query.clone())));
    let mut latencies = Vec::new();
    for answered in futures::future::try_join_all(clients).await? {
        latencies.extend(answered?);
    }
    let rate = latencies.len() as f64 / begun.elapsed().as_secs_f64();
    latencies.sort();
    Ok(Driven { rate, latencies, cpu: None })
}

async fn asks(query: Vec<u8>) -> anyhow::Result<Vec<Duration>> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect(DNS_SERVER).await?;
    let begun = Instant::now();
    let mut latencies = Vec::new();
    let mut response = [0; 512];
    while begun.elapsed() < LOAD {
        let asked = Instant::now();
        socket.send(&query).await?;
        let size = tokio::time::timeout(LIMIT, socket.recv(&mut response)).await??;
        // One answer, without an error.
        ensure!(size > 12 && response[3] & 0x0f == 0 && response[7] == 1, "the query failed: {:?}", &response[..12]);
        latencies.push(asked.elapsed());
    }
    Ok(latencies)
}

//! A cluster with some Services, and the gateway in front of it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::LazyLock;
use std::time::Duration;

use apimachinery::decode::decode_yaml_documents;
use bytes::Bytes;
use client::Informers;
use component_base::Shutdown;
use gateway_proxy::backend::BackendProtocol;
use http::{Request, Response};
use parking_lot::Mutex;
use pki::{CertificateAuthority, Sans};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;

use super::certificates::CertificateReports;
use super::short_form;
use crate::ClosedRoute;
use crate::sync::IngressPorts;
use crate::tests::api::Api;
use crate::tests::closed_port;
use crate::tests::servers::{self, Wire, empty, received, send_whole, serve_echo};

const GROUP: &str = "/apis/gateway.networking.k8s.io/v1";
/// The port that another program has.
const TAKEN: u16 = 9999;
/// How long a change may take.
const LIMIT: Duration = Duration::from_secs(10);

/// The paths of collections by kind.
pub fn collection(kind: &str) -> String {
    match kind {
        "GatewayClass" => format!("{GROUP}/gatewayclasses"),
        "Gateway" => format!("{GROUP}/gateways"),
        "HTTPRoute" => format!("{GROUP}/httproutes"),
        "GRPCRoute" => format!("{GROUP}/grpcroutes"),
        "ReferenceGrant" => format!("{GROUP}/referencegrants"),
        "Ingress" => "/apis/networking.k8s.io/v1/ingresses".to_owned(),
        "NetworkPolicy" => "/apis/networking.k8s.io/v1/networkpolicies".to_owned(),
        "ClusterNetworkPolicy" => "/apis/policy.networking.k8s.io/v1alpha2/clusternetworkpolicies".to_owned(),
        "IngressClass" => "/apis/networking.k8s.io/v1/ingressclasses".to_owned(),
        "HelmChartConfig" => "/apis/helm.cattle.io/v1/namespaces/kube-system/helmchartconfigs".to_owned(),
        "EndpointSlice" => "/apis/discovery.k8s.io/v1/endpointslices".to_owned(),
        "CustomResourceDefinition" => "/apis/apiextensions.k8s.io/v1/customresourcedefinitions".to_owned(),
        core => format!("/api/v1/{}s", core.to_ascii_lowercase()),
    }
}

/// The namespace `infra` has the Services `one`, `two` and `three`, `secure` with TLS, and `grpc-one` and `grpc-two`; the
/// namespace `apps`, which is labelled `team: apps`, has `app`. All have port 80. `infra/slow` never responds. The
/// Secrets `infra/tls` and `apps/tls` have certificates, and `infra/broken` has none. Objects without a namespace are
/// in `infra`, Gateways and Ingresses without a class belong to this controller, and routes without parents to the
/// Gateway `gw`.
pub struct World {
    pub api: Api,
    shutdown: Shutdown,
    /// The real ports for those in the objects, which other programs may use.
    ports: Mutex<BTreeMap<u16, (TcpSocket, SocketAddr)>>,
    pub servers: BTreeMap<&'static str, SocketAddr>,
    certificates: CertificateReports,
    closed: watch::Receiver<Vec<ClosedRoute>>,
    _slow: TcpListener,
}

impl World {
    /// With a pool, Gateways have the addresses in their status, and none without.
    pub async fn new(has_pool: bool) -> Self {
        let api = Api::new();
        let shutdown = Shutdown::new();
        let slow = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut servers = BTreeMap::from([("slow", slow.local_addr().unwrap())]);
        for (name, protocol) in [
            ("one", BackendProtocol::Http1),
            ("two", BackendProtocol::Http1),
            ("three", BackendProtocol::Http1),
            ("app", BackendProtocol::Http1),
            ("secure", BackendProtocol::Https),
            ("grpc-one", BackendProtocol::Http2),
            ("grpc-two", BackendProtocol::Http2),
        ] {
            servers.insert(name, serve_echo(name, protocol).await);
        }
        let mut config = crate::tests::config(Informers::new(api.client(), shutdown.clone()), has_pool);
        let certificates = CertificateReports::attach(&mut config);
        let closed = config.closed_routes.subscribe();
        let world = Self { api, shutdown, ports: Mutex::default(), servers, certificates, closed, _slow: slow };
        world.create_base();
        let ports = IngressPorts { http: world.port(80), https: world.port(443) };
        world.shutdown.spawn(crate::serve(config, ports, world.shutdown.clone()));
        world
    }

    pub async fn stop(self) {
        self.shutdown.trigger();
        assert!(self.shutdown.drained(LIMIT).await);
    }

    fn create_base(&self) {
        for plural in ["gatewayclasses", "gateways", "httproutes", "grpcroutes", "referencegrants"] {
            let annotations = json!({ "gateway.networking.k8s.io/bundle-version": "v1.5.0" });
            let name = format!("{plural}.gateway.networking.k8s.io");
            self.create(json!({
                "kind": "CustomResourceDefinition",
                "metadata": { "name": name, "annotations": annotations },
                "spec": { "versions": [{ "name": "v1", "served": true }] },
                "status": { "conditions": [{ "type": "Established", "status": "True" }] },
            }));
        }
        for namespace in ["infra", "apps"] {
            let metadata = json!({ "name": namespace, "labels": { "team": namespace } });
            self.create(json!({ "kind": "Namespace", "metadata": metadata }));
            self.create(secret("tls", namespace));
        }
        self.create(json!({ "kind": "Secret", "metadata": { "name": "broken", "namespace": "infra" } }));
        let default = json!({ "ingressclass.kubernetes.io/is-default-class": "true" });
        let class = json!({ "name": "coracle", "annotations": default });
        let spec = json!({ "controller": "coracle.dev/ingress" });
        self.create(json!({ "kind": "IngressClass", "metadata": class, "spec": spec }));
        let addresses = json!([{ "type": "InternalIP", "address": "192.0.2.1" }]);
        self.create(json!({ "kind": "Node", "metadata": { "name": "server" }, "status": { "addresses": addresses } }));
        for (name, address) in &self.servers {
            let namespace = if *name == "app" { "apps" } else { "infra" };
            let protocol = match *name {
                "secure" => "https",
                name if name.starts_with("grpc") => "kubernetes.io/h2c",
                _ => "",
            };
            let port = json!({ "name": "web", "port": 80, "appProtocol": protocol });
            let metadata = json!({ "name": name, "namespace": namespace });
            self.create(json!({ "kind": "Service", "metadata": metadata, "spec": { "ports": [port], "selector": { "app": name } } }));
            self.create(json!({
                "kind": "EndpointSlice",
                "metadata": { "name": name, "namespace": namespace, "labels": { "kubernetes.io/service-name": name } },
                "endpoints": [{ "addresses": [address.ip()] }],
                "ports": [{ "name": "web", "port": address.port() }],
            }));
        }
    }

    fn create(&self, object: Value) {
        self.api.apply(&collection(object["kind"].as_str().unwrap()), object);
    }

    pub fn port(&self, named: u16) -> u16 {
        match named {
            TAKEN => self.servers["slow"].port(),
            _ => self.ports.lock().entry(named).or_insert_with(closed_port).1.port(),
        }
    }

    /// Creates or replaces objects. `SERVER one` stands for the port of the endpoint of that Service, and `LISTENER 81` for
    /// the real port of listeners with that one. A line that begins with `ingress` has one in its [short form](short_form::ingress).
    pub fn apply(&self, documents: &str) {
        // Markers begin their line, which the tables do not.
        let lines = documents.lines().map(|line| match line.trim().strip_prefix("ingress ") {
            Some(short) => format!("---\n{}\n", short_form::ingress(short)),
            None => if line.trim() == "---" { "---" } else { line }.to_owned(),
        });
        let mut documents = lines.collect::<Vec<_>>().join("\n");
        for (name, address) in &self.servers {
            documents = documents.replace(&format!("SERVER {name}}}"), &format!("{}}}", address.port()));
        }
        documents = documents.replace("LISTENER 81}", &format!("{}}}", self.port(81)));
        for mut object in decode_yaml_documents(&documents).unwrap() {
            let kind = object["kind"].as_str().unwrap().to_owned();
            if !matches!(
                kind.as_str(),
                "GatewayClass" | "IngressClass" | "CustomResourceDefinition" | "ClusterNetworkPolicy"
            ) {
                let namespace = &mut object["metadata"]["namespace"];
                *namespace = namespace.as_str().unwrap_or("infra").into();
            }
            if kind == "Gateway" {
                let class = &mut object["spec"]["gatewayClassName"];
                *class = class.as_str().unwrap_or("coracle").into();
                let listeners = object["spec"]["listeners"].as_array_mut();
                listeners.into_iter().flatten().for_each(|listener| self.map_port(listener));
            }
            if kind.ends_with("Route") && object["spec"]["parentRefs"].is_null() {
                object["spec"]["parentRefs"] = json!([{ "name": "gw", "namespace": "infra" }]);
                self.create_gateway();
            }
            let parents = object["spec"]["parentRefs"].as_array_mut();
            parents.into_iter().flatten().for_each(|parent| self.map_port(parent));
            self.create(object);
        }
    }

    /// Creates the Gateway `gw` for all namespaces, unless a case has its own.
    fn create_gateway(&self) {
        if self.api.get(&collection("Gateway"), "infra/gw").is_none() {
            let routes = json!({ "namespaces": { "from": "All" } });
            let listener = json!({ "name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": routes });
            let gateway =
                json!({ "kind": "Gateway", "metadata": { "name": "gw" }, "spec": { "listeners": [listener] } });
            self.apply(&gateway.to_string());
        }
    }

    fn map_port(&self, holder: &mut Value) {
        if let Some(port) = holder.get("port").and_then(Value::as_u64) {
            holder["port"] = self.port(port.try_into().unwrap()).into();
        }
    }

    /// Compares the cluster with lines like these, and waits until each is true:
    ///
    /// ```text
    /// Gateway gw Accepted=True Programmed=False/Invalid
    /// Gateway gw listener http ResolvedRefs=True attached=1 kinds=HTTPRoute,GRPCRoute
    /// HTTPRoute apps/web Accepted=False/NoMatchingParent
    /// GET https://web.example/path version=2 => two path=/other x-added=yes <location=http://…
    /// GET / => 404
    /// GET / => one x-not-empty=+
    /// 100 GET / => one=70 two=30
    /// sticky GET / => route; Path=/
    /// received two=1
    /// event web RouteClosed
    /// closed 8080
    /// wanted infra/tls=web.example
    /// problems has expired
    /// status Ingress infra/web: it answers 503
    /// survey none
    /// ```
    pub async fn expect(&self, lines: &str) -> Result<(), String> {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let words: Vec<_> = line.split_whitespace().collect();
            let is_object = words[0].contains("Route") || matches!(words[0], "Gateway" | "GatewayClass" | "Ingress");
            let check = async || {
                let outcome = if is_object { self.compare(&words) } else { self.request(line).await };
                let Err(difference) = outcome else { return Ok(()) };
                testkit::bail!("{line}\n  but {difference}")
            };
            let wait = if is_object { self.api.wait() } else { testkit::Wait::polling() };
            wait.within(LIMIT).until(check).await.map_err(|error| error.root_cause().to_string())?;
        }
        Ok(())
    }

    fn compare(&self, words: &[&str]) -> Result<(), String> {
        let [kind, name, facts @ ..] = words else { panic!("{words:?}") };
        let key = match (*kind, name.contains('/')) {
            ("GatewayClass", _) => format!("/{name}"),
            (_, true) => (*name).to_owned(),
            (_, false) => format!("infra/{name}"),
        };
        let object = self.api.get(&collection(kind), &key).ok_or("it does not exist")?;
        let status = &object["status"];
        let (holder, facts) = match facts {
            ["listener", name, facts @ ..] => {
                let listeners = status["listeners"].as_array().ok_or("there is no status")?;
                (listeners.iter().find(|listener| listener["name"] == *name).unwrap_or(&Value::Null), facts)
            }
            // The name of the parent that the conditions are about.
            ["at", parent, facts @ ..] => {
                let parents = status["parents"].as_array().ok_or("there is no status")?;
                (parents.iter().find(|entry| entry["parentRef"]["name"] == *parent).unwrap_or(&Value::Null), facts)
            }
            facts if kind.ends_with("Route") => (&status["parents"][0], facts),
            facts => (status, facts),
        };
        facts.iter().try_for_each(|fact| match has(holder, fact, &object["metadata"]["generation"]) {
            true => Ok(()),
            false => Err(format!("not {fact} in {holder}")),
        })
    }

    async fn request(&self, line: &str) -> Result<(), String> {
        if let Some(outcome) = self.certificates.compare(line) {
            return outcome;
        }
        if let Some(wanted) = line.strip_prefix("status ") {
            return compare_closed(&self.closed.borrow(), wanted);
        }
        if let Some(wanted) = line.strip_prefix("survey ") {
            let ports = IngressPorts { http: self.port(80), https: self.port(443) };
            return compare_closed(&crate::survey::survey(self.api.client(), ports).await.unwrap(), wanted);
        }
        if let Some((server, wanted)) = line.strip_prefix("received ").and_then(|count| count.split_once('=')) {
            let found = received(self.servers[server]).to_string();
            return if found == wanted { Ok(()) } else { Err(format!("it is {found}")) };
        }
        if let Some(port) = line.strip_prefix("closed ") {
            let address = (Ipv4Addr::LOCALHOST, self.port(port.parse().unwrap()));
            return TcpStream::connect(address).await.map_or(Ok(()), |_| Err("it is open".to_owned()));
        }
        if let Some((name, reason)) = line.strip_prefix("event ").and_then(|event| event.split_once(' ')) {
            let is_wanted = |event: &Value| event["involvedObject"]["name"] == name && event["reason"] == reason;
            self.api.wait_until(|api| api.has_written(is_wanted)).await;
            return Ok(());
        }
        let (request, expected) = line.split_once(" => ").unwrap();
        if let Some(request) = request.strip_prefix("sticky ") {
            return self.stick(request, expected).await;
        }
        if let Some((count, request)) = request.split_once(' ').filter(|(count, _)| count.parse::<u32>().is_ok()) {
            return self.share(count.parse().unwrap(), request, expected).await;
        }
        let response = self.send(request).await?;
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        let found = match header("served-by") {
            Some(server) => server.to_owned(),
            None => response.status().as_u16().to_string(),
        };
        let mut expected = expected.split_whitespace();
        if Some(found.as_str()) != expected.next() {
            return Err(format!("the response is {found}: {:?} {:?}", response.headers(), response.body()));
        }
        for fact in expected {
            let (name, value) = fact.split_once('=').unwrap();
            let value = self.map_address(value);
            let found = match name.strip_prefix('<') {
                Some(name) => response.headers().get_all(name),
                None => response.headers().get_all(format!("seen-{}", if name == "path" { "target" } else { name })),
            };
            let found: Vec<_> = found.iter().map(|value| str::from_utf8(value.as_bytes()).unwrap()).collect();
            if found.join(",") != value && value != "*" && (value != "+" || found.is_empty()) {
                return Err(format!("{name} is {found:?}"));
            }
        }
        Ok(())
    }

    /// Sends a request many times, and compares how many went where, give or take a few.
    async fn share(&self, count: u32, request: &str, expected: &str) -> Result<(), String> {
        let mut counts = BTreeMap::<String, u32>::new();
        for _ in 0..count {
            let response = self.send(request).await?;
            let server = response.headers().get("served-by").map(|name| name.to_str().unwrap().to_owned());
            *counts.entry(server.unwrap_or_else(|| response.status().as_u16().to_string())).or_default() += 1;
        }
        if expected == "same" {
            let is_one_server = counts.len() == 1 && self.servers.keys().any(|server| counts.contains_key(*server));
            return if is_one_server { Ok(()) } else { Err(format!("the shares are {counts:?}")) };
        }
        let wanted = expected.split_whitespace().map(|part| part.split_once('=').unwrap());
        let wanted: BTreeMap<_, u32> =
            wanted.map(|(server, share)| (server.to_owned(), share.parse().unwrap())).collect();
        let is_near = |(server, share): (&String, &u32)| counts[server].abs_diff(*share) <= 3;
        match counts.keys().eq(wanted.keys()) && wanted.iter().all(is_near) {
            true => Ok(()),
            false => Err(format!("the shares are {counts:?}")),
        }
    }

    /// Compares the cookie of a response, without its value. With that cookie, more requests must reach the same server.
    async fn stick(&self, request: &str, expected: &str) -> Result<(), String> {
        let first = self.send(request).await?;
        let header = |name| first.headers().get(name).and_then(|value| value.to_str().ok()).ok_or(format!("no {name}"));
        let (pair, attributes) = header("set-cookie")?.split_once(';').ok_or("no attributes")?;
        let found = format!("{};{attributes}", pair.split('=').next().unwrap_or_default());
        assert_eq!(found, expected);
        for _ in 0..4 {
            let next = self.send(&format!("{request} cookie={pair}")).await?;
            assert_eq!(next.headers()["served-by"], header("served-by")?);
            assert_eq!(next.headers().get("set-cookie"), None);
        }
        Ok(())
    }

    /// Replaces `:PORT` by the real port.
    fn map_address(&self, text: &str) -> String {
        let Some((start, rest)) = text.rsplit_once(':') else { return text.to_owned() };
        let (port, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        port.parse().map_or_else(
            // The equals sign marks a port that does not belong to a listener.
            |_| text.replace(":=", ":"),
            |port| format!("{start}:{}{path}", self.port(port)),
        )
    }

    /// Sends a request such as `GET https://web.example:8443/path header=value`, over HTTP/2 if the method is `GRPC`.
    /// `sni=other.example` names another host for TLS, and `at=127.0.0.2` an address of the gateway.
    async fn send(&self, line: &str) -> Result<Response<Bytes>, String> {
        let mut words = line.split_whitespace();
        let method = words.next().unwrap();
        let url = words.next().unwrap();
        let is_tls = url.starts_with("https://");
        let url = url.trim_start_matches("https://");
        let (authority, path) = url.split_at(url.find('/').unwrap());
        let (host, port) = authority.split_once(':').unwrap_or((authority, if is_tls { "443" } else { "80" }));
        let host = if host.is_empty() { "web.example" } else { host };
        let port = self.port(port.parse().unwrap());
        let (wire, method) = if method == "GRPC" { (Wire::Http2, "POST") } else { (Wire::Http1, method) };
        let mut request = Request::builder().method(method).uri(format!("http://{host}:{port}{path}"));
        if wire == Wire::Http2 {
            request = request.header("content-type", "application/grpc").header("te", "trailers");
        }
        let mut server_name = host;
        let mut address = IpAddr::from(Ipv4Addr::LOCALHOST);
        for (name, value) in words.map(|word| word.split_once('=').unwrap()) {
            match name {
                "sni" => server_name = value,
                "at" => address = value.parse().unwrap(),
                "authorization" => request = request.header(name, value.replacen('+', " ", 1)),
                _ => request = request.header(name, value),
            }
        }
        let stream = TcpStream::connect((address, port)).await.map_err(|error| error.to_string())?;
        let tls = is_tls.then(|| (server_name, servers::trust_anyone()));
        let response = send_whole(stream, wire, tls, request.body(empty()).unwrap()).await;
        response.map_err(|error| error.to_string())
    }
}

/// `wanted` is `none`, or a part of a route's description.
fn compare_closed(routes: &[ClosedRoute], wanted: &str) -> Result<(), String> {
    let is_met =
        if wanted == "none" { routes.is_empty() } else { routes.iter().any(|one| one.to_string().contains(wanted)) };
    if is_met { Ok(()) } else { Err(format!("there is {routes:?}")) }
}

/// Whether a status has a condition, or a listener a number of routes or some kinds.
fn has(holder: &Value, fact: &str, generation: &Value) -> bool {
    let (name, wanted) = fact.split_once('=').unwrap();
    match name {
        "attached" => return holder["attachedRoutes"].as_u64() == wanted.parse().ok(),
        "kinds" => {
            let kinds = holder["supportedKinds"].as_array().into_iter().flatten();
            return kinds.map(|kind| kind["kind"].as_str().unwrap()).collect::<Vec<_>>().join(",") == wanted;
        }
        "address" => return holder["addresses"][0]["value"] == wanted,
        "ip" => return holder["loadBalancer"]["ingress"][0]["ip"].as_str().unwrap_or("none") == wanted,
        _ => {}
    }
    let condition = holder["conditions"].as_array().and_then(|all| all.iter().find(|found| found["type"] == name));
    let Some(condition) = condition else { return wanted == "none" };
    let (status, reason) = wanted.split_once('/').map_or((wanted, None), |(status, reason)| (status, Some(reason)));
    let is_foreign = condition["reason"] == "Foreign";
    condition["status"] == status
        && reason.is_none_or(|reason| condition["reason"] == reason)
        && (is_foreign || condition["observedGeneration"] == *generation)
}

fn secret(name: &str, namespace: &str) -> Value {
    static DATA: LazyLock<Value> = LazyLock::new(|| {
        let names = Sans { hostnames: vec!["web.example".into()], ips: Vec::new() };
        let leaf = CertificateAuthority::generate("test").unwrap().issue_server("web", &[], &names).unwrap();
        let encode = |pem: String| serde_json::to_value(k8s_openapi::ByteString(pem.into_bytes())).unwrap();
        json!({ "tls.crt": encode(leaf.cert_pem()), "tls.key": encode(leaf.key_pem()) })
    });
    let data = &*DATA;
    json!({ "kind": "Secret", "metadata": { "name": name, "namespace": namespace }, "data": data })
}

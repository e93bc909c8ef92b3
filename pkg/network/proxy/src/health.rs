//! Tells load balancers whether this node has endpoints of a Service (`healthCheckNodePort`), and whether its proxy works
//! (kube-proxy's port 10256). Follows <https://kubernetes.io/docs/reference/networking/virtual-ips/>.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::any;
use axum::{Json, Router};
use client::{ObjectKey, Store};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::http::{BoxError, ByteStream, Handler, server_settings};
use component_base::lasting::ProblemKind;
use component_base::task;
use families::Family;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};

use crate::types::Node;

/// Outside load balancers check the node at this port.
pub const HEALTH_PORT: u16 = 10256;
const MODE_PORT: u16 = 10249;
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The number of concurrent requests per port, and the timeout of one.
const CONCURRENT: usize = 64;
const LIMIT: Duration = Duration::from_secs(5);
/// The longest head of a request. hyper accepts no lower limit.
const HEAD_MAX: usize = 8192;

/// Whether the rules are in force, or why not.
type RulesHealth = watch::Receiver<Option<Result<(), String>>>;

struct HealthCheckPort {
    service: ObjectKey,
    local_endpoints: Arc<AtomicUsize>,
    stop: Shutdown,
}

/// The open health check ports.
pub struct HealthPorts {
    rules: RulesHealth,
    served: BTreeMap<u16, HealthCheckPort>,
}

impl HealthPorts {
    pub fn new(rules: RulesHealth) -> Self {
        Self { rules, served: BTreeMap::new() }
    }

    /// Serves exactly these ports: port → the Service and the number of its endpoints on this node.
    pub fn update(&mut self, wanted: &BTreeMap<u16, (ObjectKey, usize)>, shutdown: &Shutdown) {
        self.served.retain(|port, served| {
            let keep = wanted.get(port).is_some_and(|(service, _)| *service == served.service);
            if !keep {
                served.stop.trigger();
            }
            keep
        });
        for (port, (service, count)) in wanted {
            let served = self.served.entry(*port).or_insert_with(|| {
                let served = HealthCheckPort {
                    service: service.clone(),
                    local_endpoints: Arc::default(),
                    stop: shutdown.child(),
                };
                let router = service_router(service.clone(), served.local_endpoints.clone(), self.rules.clone());
                let serving = serve((Ipv4Addr::UNSPECIFIED, *port).into(), router);
                let stop = served.stop.clone();
                shutdown.spawn(async move { stop.race(serving).await });
                served
            });
            served.local_endpoints.store(*count, Ordering::Relaxed);
        }
    }
}

/// Serves kube-proxy's ports until `stop`: its health for the load balancers of clouds, and its mode for local tools.
pub fn serve_own(health: RulesHealth, nodes: Store<Node>, name: String, families: Vec<Family>, stop: &Shutdown) {
    let own = proxy_router(move || ProxyHealth {
        families: families.clone(),
        is_eligible: !nodes.get("", &name).is_some_and(|node| node.repels_load_balancers()),
        is_healthy: *health.borrow() == Some(Ok(())),
    });
    let mode = Router::new().route("/proxyMode", any(async || plain_text("nftables"))).fallback(not_found);
    let ports = async move {
        tokio::join!(
            serve((Ipv4Addr::UNSPECIFIED, HEALTH_PORT).into(), own),
            serve((Ipv4Addr::LOCALHOST, MODE_PORT).into(), mode)
        )
    };
    let end = stop.clone();
    stop.spawn(async move { end.race(ports).await });
}

struct ProxyHealth {
    families: Vec<Family>,
    is_healthy: bool,
    /// False for a node that is about to be removed, or that cannot reach the pods of other nodes.
    is_eligible: bool,
}

impl ProxyHealth {
    fn response(self, must_be_eligible: bool) -> (StatusCode, Json<Value>) {
        let Self { families, is_healthy, is_eligible } = self;
        // Rules are applied as they change, so a healthy proxy is up to date now.
        let now = apimachinery::time::format(jiff::Timestamp::now());
        let mut body =
            json!({"lastUpdated": now, "currentTime": now, "healthy": is_healthy, "nodeEligible": is_eligible});
        // One transaction has the rules of all families.
        for family in families {
            body["status"][family.name()] = json!({"lastUpdated": now, "healthy": is_healthy});
        }
        (status(is_healthy && (is_eligible || !must_be_eligible)), Json(body))
    }
}

/// `/healthz` also fails for a node that is about to be removed, so that load balancers leave it in time.
fn proxy_router(health: impl Fn() -> ProxyHealth + Send + Sync + 'static) -> Router {
    let health = Arc::new(health);
    let check = |must_be_eligible| {
        let health = health.clone();
        any(move || async move { health().response(must_be_eligible) })
    };
    Router::new().route("/healthz", check(true)).route("/livez", check(false)).fallback(not_found)
}

/// Gives the same response for every method and path.
fn service_router(service: ObjectKey, local_endpoints: Arc<AtomicUsize>, rules: RulesHealth) -> Router {
    Router::new().fallback(move || async move {
        let count = local_endpoints.load(Ordering::Relaxed);
        let is_healthy = *rules.borrow() == Some(Ok(()));
        let body = json!({
            "service": { "namespace": service.namespace.as_str(), "name": service.name.as_str() },
            "localEndpoints": count,
            "serviceProxyHealthy": is_healthy,
        });
        (status(count > 0 && is_healthy), [("x-load-balancing-endpoint-weight", count)], Json(body))
    })
}

fn status(is_well: bool) -> StatusCode {
    if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

fn plain_text(text: &'static str) -> impl IntoResponse {
    ([(CONTENT_TYPE, "text/plain")], text)
}

async fn not_found() -> impl IntoResponse {
    (StatusCode::NOT_FOUND, plain_text("404 page not found\n"))
}

const PORT_TAKEN: ProblemKind = ProblemKind::repeating(
    "HealthPortTaken",
    "Stop the program that `ss -ltnp` shows at that port. Until then, outside load balancers may avoid this node.",
);

async fn serve(address: SocketAddr, router: Router) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let listener = loop {
        let listening = component_base::listen(address).await;
        PORT_TAKEN.follow(
            &address.to_string(),
            format_args!("it cannot answer health checks at {address}"),
            &listening,
        );
        match listening {
            Ok(listener) => break listener,
            // The first attempt can meet the process that this one replaces.
            Err(error) if backoff.failures() == 1 => {
                tracing::warn!(%address, %error, "cannot serve the health check port, retrying")
            }
            Err(_) => {}
        }
        backoff.wait().await;
    };
    let slots = Arc::new(Semaphore::new(CONCURRENT));
    loop {
        let (Ok((connection, _)), Ok(slot)) = (listener.accept().await, slots.clone().acquire_owned().await) else {
            continue;
        };
        let serving = serve_connection(connection, router.clone());
        task::spawn(async move {
            // Errors of a connection concern only its client.
            let _ = tokio::time::timeout(LIMIT, serving).await;
            drop(slot);
        });
    }
}

/// Serves one request. Simple checkers close their side after it, and match headers by their case.
async fn serve_connection(connection: impl ByteStream + 'static, router: Router) -> Result<(), BoxError> {
    let mut settings = server_settings().http1_only();
    settings
        .http1()
        .keep_alive(false)
        .half_close(true)
        .title_case_headers(true)
        .auto_date_header(false)
        .max_buf_size(HEAD_MAX);
    component_base::http::serve(settings, Box::new(connection), Handler::of_service(router)).await
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn ask(router: Router, method_and_path: &str) -> String {
        let (mut client, server) = tokio::io::duplex(HEAD_MAX);
        client.write_all(format!("{method_and_path} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        serve_connection(server, router).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn a_node_that_leaves_is_alive_but_not_healthy() {
        for (request, is_healthy, is_eligible, code) in [
            ("GET /healthz?verbose", true, true, 200),
            ("HEAD /livez", true, false, 200),
            ("GET /healthz", true, false, 503),
            ("OPTIONS /livez", false, true, 503),
            ("GET /healthz/", true, true, 404),
        ] {
            let response =
                ask(proxy_router(move || ProxyHealth { families: Vec::new(), is_healthy, is_eligible }), request).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {code}")), "{request}: {response}");
        }
    }

    #[test]
    fn the_health_of_each_family_is_named() {
        let health = ProxyHealth { families: vec![Family::V6], is_healthy: true, is_eligible: true };
        assert_eq!(health.response(true).1["status"]["IPv6"]["healthy"], true);
    }

    #[tokio::test]
    async fn a_service_is_as_heavy_as_its_local_endpoints() {
        for (count, rules, code) in [(0, Ok(()), 503), (2, Ok(()), 200), (2, Err("nft fails".to_owned()), 503)] {
            let router = service_router(
                ObjectKey::new("ns", "web"),
                Arc::new(AtomicUsize::new(count)),
                watch::channel(Some(rules)).1,
            );
            let response = ask(router, "GET /any").await;
            for part in [
                &format!("HTTP/1.1 {code}"),
                &format!("X-Load-Balancing-Endpoint-Weight: {count}\r\n"),
                &format!(r#""localEndpoints":{count}"#),
                "Content-Type: application/json\r\n",
                "Connection: close\r\n",
            ] {
                assert!(response.contains(part), "{part}: {response}");
            }
        }
    }
}

//! Tells load balancers whether this node has endpoints of a Service (`healthCheckNodePort`), and whether its proxy works
//! (kube-proxy's port 10256).

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use client::{ObjectKey, Store};
use component_base::Shutdown;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};

use crate::types::Node;

/// Outside load balancers check the node at this port.
pub const HEALTH_PORT: u16 = 10256;
const MODE_PORT: u16 = 10249;
const RETRY_MAX: Duration = Duration::from_secs(60);
const OK: &str = "200 OK";
const UNAVAILABLE: &str = "503 Service Unavailable";
const JSON: &str = "application/json";

/// The number of concurrent requests per port, and the timeout of one.
const CONCURRENT: usize = 64;
const LIMIT: Duration = Duration::from_secs(5);

struct Served {
    service: ObjectKey,
    local_endpoints: Arc<AtomicUsize>,
    stop: Shutdown,
}

/// The open health check ports.
#[derive(Default)]
pub struct HealthPorts {
    served: BTreeMap<u16, Served>,
}

impl HealthPorts {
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
                let served =
                    Served { service: service.clone(), local_endpoints: Arc::default(), stop: shutdown.child() };
                let (port, key, count, stop) =
                    (*port, service.clone(), served.local_endpoints.clone(), served.stop.clone());
                let answer = move |_: &str| answer(&key, count.load(Ordering::Relaxed));
                shutdown.spawn(async move { stop.race(serve((Ipv4Addr::UNSPECIFIED, port).into(), answer)).await });
                served
            });
            served.local_endpoints.store(*count, Ordering::Relaxed);
        }
    }
}

/// Serves kube-proxy's ports until `stop`: its health for the load balancers of clouds, and its mode for local tools.
pub fn serve_own(
    health: watch::Receiver<Option<Result<(), String>>>,
    nodes: Store<Node>,
    name: String,
    stop: &Shutdown,
) {
    let own = move |path: &str| {
        let is_eligible = !nodes.get("", &name).is_some_and(|node| node.is_leaving());
        own_answer(path, *health.borrow() == Some(Ok(())), is_eligible)
    };
    let mode = |path: &str| if path == "/proxyMode" { response(OK, "text/plain", "", "nftables") } else { not_found() };
    let ports = async move {
        tokio::join!(
            serve((Ipv4Addr::UNSPECIFIED, HEALTH_PORT).into(), own),
            serve((Ipv4Addr::LOCALHOST, MODE_PORT).into(), mode)
        )
    };
    let end = stop.clone();
    stop.spawn(async move { end.race(ports).await });
}

/// `/healthz` also fails for a node that is about to be removed, so that load balancers leave it in time.
fn own_answer(path: &str, is_healthy: bool, is_eligible: bool) -> String {
    let is_well = match path {
        "/healthz" => is_healthy && is_eligible,
        "/livez" => is_healthy,
        _ => return not_found(),
    };
    // Rules are applied as they change, so a healthy proxy is up to date now.
    let now = apimachinery::time::format(jiff::Timestamp::now());
    let body =
        serde_json::json!({"lastUpdated": now, "currentTime": now, "healthy": is_healthy, "nodeEligible": is_eligible});
    response(if is_well { OK } else { UNAVAILABLE }, JSON, "", &body.to_string())
}

/// `answer` returns the response for a path.
async fn serve(address: SocketAddr, answer: impl Fn(&str) -> String + Send + Sync + 'static) {
    let mut attempts = 0;
    let listener = loop {
        match component_base::listen(address).await {
            Ok(listener) => break listener,
            // The first attempt can meet the process that this one replaces.
            Err(error) if attempts == 1 => {
                tracing::warn!(%address, %error, "cannot serve the health check port, retrying")
            }
            Err(_) => {}
        }
        attempts += 1;
        tokio::time::sleep(Duration::from_secs(attempts).min(RETRY_MAX)).await;
    };
    let (slots, answer) = (Arc::new(Semaphore::new(CONCURRENT)), Arc::new(answer));
    loop {
        let (Ok((connection, _)), Ok(slot)) = (listener.accept().await, slots.clone().acquire_owned().await) else {
            continue;
        };
        let answer = answer.clone();
        tokio::spawn(async move {
            // Errors of a connection concern only its client.
            let _ = tokio::time::timeout(LIMIT, converse(connection, &*answer)).await;
            drop(slot);
        });
    }
}

async fn converse(mut connection: TcpStream, answer: &impl Fn(&str) -> String) -> std::io::Result<()> {
    let mut head = [0; 4096];
    let mut read = 0;
    while read < head.len() && !head[..read].windows(4).any(|w| w == b"\r\n\r\n") {
        match connection.read(&mut head[read..]).await? {
            0 => break,
            more => read += more,
        }
    }
    let answer = answer(String::from_utf8_lossy(&head[..read]).split([' ', '?']).nth(1).unwrap_or_default());
    connection.write_all(answer.as_bytes()).await?;
    connection.shutdown().await
}

fn not_found() -> String {
    response("404 Not Found", "text/plain", "", "404 page not found\n")
}

/// Each of the `headers` ends with a line break.
fn response(status: &str, kind: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n{headers}Connection: close\r\n\r\n{body}"
    )
}

fn answer(service: &ObjectKey, local_endpoints: usize) -> String {
    let status = if local_endpoints > 0 { OK } else { UNAVAILABLE };
    let body = serde_json::json!({
        "service": { "namespace": service.namespace.as_str(), "name": service.name.as_str() },
        "localEndpoints": local_endpoints,
        "serviceProxyHealthy": true,
    });
    response(status, JSON, &format!("X-Load-Balancing-Endpoint-Weight: {local_endpoints}\r\n"), &body.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_leaves_is_alive_but_not_healthy() {
        let is_ok =
            |path, is_healthy, is_eligible| own_answer(path, is_healthy, is_eligible).starts_with("HTTP/1.1 200");
        assert!(is_ok("/healthz", true, true) && is_ok("/livez", true, false));
        assert!(!is_ok("/healthz", true, false) && !is_ok("/livez", false, true) && !is_ok("/other", true, true));
    }
}

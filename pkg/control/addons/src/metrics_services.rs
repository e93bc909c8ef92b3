//! The Services in `kube-system` by which monitoring finds the scheduler and the controllers of all servers.

use std::time::Duration;

use client::{Client, Informers, WatchScope, raw};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Endpoints, Service};
use serde_json::{Value, json};

const DIRECTORY: &str = "/api/v1/namespaces/kube-system";
const PORT_NAME: &str = "https-metrics";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
const RETRY: Duration = Duration::from_secs(5);

/// Keeps a headless Service `name` whose endpoints are `port` on all API servers; without a port, removes it. A user's
/// Service of that name stays as it is. Runs until it is dropped.
pub fn run(informers: Informers, name: &str, port: Option<u16>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let servers = informers.get::<Endpoints>(WatchScope::object("default", "kubernetes"));
        let services = informers.get::<Service>(WatchScope::object("kube-system", name));
        let endpoints = informers.get::<Endpoints>(WatchScope::object("kube-system", name));
        let mut changes = (servers.subscribe(), services.subscribe(), endpoints.subscribe());
        tokio::join!(servers.synced(), services.synced(), endpoints.synced());
        loop {
            let observed = ObservedObjects {
                servers: json!(servers.store().get("default", "kubernetes")),
                service: json!(services.store().get("kube-system", name)),
                endpoints: json!(endpoints.store().get("kube-system", name)),
            };
            let has_failed = !write(informers.client(), observed.writes(name, port)).await;
            tokio::select! {
                Some(_) = changes.0.next() => {}
                Some(_) = changes.1.next() => {}
                Some(_) = changes.2.next() => {}
                () = tokio::time::sleep(RETRY), if has_failed => {}
                else => return,
            }
        }
    })
}

/// Method, path and body.
type Write = (&'static str, String, Value);

/// Returns true if all writes succeeded.
async fn write(client: &Client, writes: Vec<Write>) -> bool {
    for (method, path, body) in writes {
        match raw::send(client, method, &path, &body).await {
            Ok(_) => {}
            // The next event has the newer state.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => return false,
            Err(error) => {
                if client::should_log(&path) {
                    tracing::warn!(path, cause = raw::root_cause(&error), "cannot write a Service for metrics");
                }
                return false;
            }
        }
    }
    true
}

/// Objects that do not exist are null.
struct ObservedObjects {
    servers: Value,
    service: Value,
    endpoints: Value,
}

impl ObservedObjects {
    fn writes(&self, name: &str, port: Option<u16>) -> Vec<Write> {
        let is_foreign = |object: &Value| !object.is_null() && object["metadata"]["labels"][MANAGED_BY] != "coracle";
        if is_foreign(&self.service) || is_foreign(&self.endpoints) {
            return Vec::new();
        }
        let addresses = &self.servers["subsets"][0]["addresses"];
        let mut writes = Vec::new();
        let port = port.filter(|_| addresses.is_array());
        let metadata = json!({"name": name, "labels": {"app.kubernetes.io/name": name, MANAGED_BY: "coracle"}});
        let ports = json!([{"name": PORT_NAME, "port": port, "protocol": "TCP"}]);
        let service = json!({"metadata": metadata, "spec": {"clusterIP": "None", "ports": ports}});
        let endpoints = json!({"metadata": metadata, "subsets": [{"addresses": addresses, "ports": ports}]});
        for (plural, observed, wanted, part) in [
            ("services", &self.service, service, "/spec/ports/0/port"),
            ("endpoints", &self.endpoints, endpoints, "/subsets"),
        ] {
            let path = format!("{DIRECTORY}/{plural}/{name}");
            writes.extend(match (observed.is_null(), port) {
                (true, None) => None,
                (false, None) => Some(("DELETE", path, json!({}))),
                (true, Some(_)) => Some(("POST", format!("{DIRECTORY}/{plural}"), wanted)),
                (false, Some(_)) => (observed.pointer(part) != wanted.pointer(part)).then_some(("PUT", path, wanted)),
            });
        }
        writes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoints_follow_the_servers_and_a_users_service_stays() {
        let servers = |ip: &str| json!({"subsets": [{"addresses": [{"ip": ip}]}]});
        let methods = |observed: &ObservedObjects, port| -> Vec<_> {
            observed.writes("kube-scheduler", port).iter().map(|write| write.0).collect()
        };
        let mut observed =
            ObservedObjects { servers: servers("10.0.0.1"), service: Value::Null, endpoints: Value::Null };
        assert!(methods(&observed, None).is_empty());
        let first = observed.writes("kube-scheduler", Some(10259));
        (observed.service, observed.endpoints) = (first[0].2.clone(), first[1].2.clone());
        assert!(methods(&observed, Some(10259)).is_empty());
        assert_eq!(methods(&observed, Some(1)), ["PUT", "PUT"]);
        assert_eq!(methods(&observed, None), ["DELETE", "DELETE"]);
        observed.servers = servers("10.0.0.2");
        assert_eq!(methods(&observed, Some(10259)), ["PUT"]);
        observed.service["metadata"]["labels"] = json!({});
        assert!(methods(&observed, Some(10259)).is_empty() && methods(&observed, None).is_empty());
    }
}

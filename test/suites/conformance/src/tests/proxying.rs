//! The API server's proxy endpoints for pods and Services.

use anyhow::ensure;
use serde_json::json;

use crate::Cluster;
use crate::extension::Extension;
use crate::visitor::{http_port, server_of, service};

tests!(proxying: every_method, every_method_with_path, services_and_pods);

const METHODS: [&str; 6] = ["DELETE", "GET", "OPTIONS", "PATCH", "POST", "PUT"];

/// Requests a path through a pod and through a Service, with every method.
async fn responds(cluster: &Cluster, path: &str, expected: impl Fn(&str) -> String) -> anyhow::Result<()> {
    server_of(cluster, "web", "web", &[("http", 8080)]).await?;
    service(cluster, "web", "web", json!({"ports": http_port()})).await?;
    let root = format!("/api/v1/namespaces/{}", cluster.unique);
    for place in ["pods/web:8080", "services/web"] {
        let url = format!("{root}/{place}/proxy{path}");
        crate::wait::eventually(async || cluster.text("GET", &url, "").await).await?;
        for method in METHODS {
            let response = cluster.text(method, &url, "").await?;
            let expected = expected(method);
            ensure!(response.trim() == expected, "{method} {url} MUST return {expected:?}, not {response:?}");
        }
    }
    Ok(())
}

async fn every_method(cluster: &Cluster) -> anyhow::Result<()> {
    responds(cluster, "/", |_| "web v1".to_owned()).await
}

async fn every_method_with_path(cluster: &Cluster) -> anyhow::Result<()> {
    responds(cluster, "/method", str::to_owned).await
}

async fn services_and_pods(cluster: &Cluster) -> anyhow::Result<()> {
    // Serves HTTPS on port 8443 and HTTP on port 8080.
    Extension::start(cluster).await?;
    for place in [
        "services/extension:http",
        "services/extension:80",
        "services/http:extension:http",
        "services/https:extension:https",
        "services/https:extension:443",
        "pods/extension:8080",
        "pods/http:extension:8080",
        "pods/https:extension:8443",
    ] {
        let path = format!("/api/v1/namespaces/{}/{place}/proxy/readyz", cluster.unique);
        let response = cluster.text("GET", &path, "").await?;
        ensure!(response.trim() == "ok", "{path} MUST reach the server, not {response:?}");
    }
    Ok(())
}

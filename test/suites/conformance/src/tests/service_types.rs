//! Services that change their type.

use anyhow::Context as _;
use serde_json::{Value, json};

use super::traffic::urls;
use crate::Cluster;
use crate::kinds::SERVICE;
use crate::must::must;
use crate::visitor::{Visitor, http_port, servers, service};

tests!(service_types:
    cluster_ip_to_external_name, node_port_to_external_name, external_name_to_cluster_ip, external_name_to_node_port,
);

/// Turns the Service `web` into an alias of another one, which must then respond under its name.
async fn to_external_name(cluster: &Cluster, kind: &str) -> anyhow::Result<()> {
    let visitor = Visitor::start(cluster).await?;
    let target = servers(cluster, "target", 1).await?;
    service(cluster, "target", "target", json!({"ports": [{"port": 8080}]})).await?;
    let created = service(cluster, "web", "nobody", json!({"type": kind, "ports": http_port()})).await?;
    must(
        created["spec"]["clusterIP"].as_str().is_some_and(|ip| !ip.is_empty()),
        "a ClusterIP MUST be given",
        &created,
    )?;
    let name = format!("target.{}.svc.cluster.local", cluster.unique);
    let services = cluster.of(SERVICE);
    let changed = services.change("web", |s| {
        s["spec"]["type"] = json!("ExternalName");
        s["spec"]["externalName"] = json!(name);
    });
    let changed = changed.await?;
    must(changed["spec"].get("clusterIP").is_none(), "the ClusterIP MUST be released", &changed)?;
    must(changed["spec"]["ports"][0].get("nodePort").is_none(), "the node port MUST be released", &changed)?;
    visitor.meets_all("http://web:8080/hostname", &target).await
}

async fn cluster_ip_to_external_name(cluster: &Cluster) -> anyhow::Result<()> {
    to_external_name(cluster, "ClusterIP").await
}

async fn node_port_to_external_name(cluster: &Cluster) -> anyhow::Result<()> {
    to_external_name(cluster, "NodePort").await
}

/// Gives an alias pods of its own, which must then respond at all addresses.
async fn from_external_name(cluster: &Cluster, kind: &str) -> anyhow::Result<()> {
    let visitor = Visitor::start(cluster).await?;
    let pods = servers(cluster, "web", 2).await?;
    let alias = json!({"type": "ExternalName", "externalName": "example.com"});
    let created = service(cluster, "web", "web", alias).await?;
    must(created["spec"].get("clusterIP").is_none(), "an ExternalName MUST NOT have a ClusterIP", &created)?;
    let services = cluster.of(SERVICE);
    let changed = services.change("web", |s| {
        s["spec"]["type"] = json!(kind);
        s["spec"]["externalName"] = Value::Null;
        s["spec"]["ports"] = http_port();
    });
    let changed = changed.await?;
    let node_port = changed["spec"]["ports"][0].get("nodePort");
    must(node_port.is_some() == (kind == "NodePort"), "the ports MUST fit the type", &changed)?;
    for url in urls(cluster, &changed).await.context("after the change")? {
        visitor.meets_all(&url, &pods).await?;
    }
    Ok(())
}

async fn external_name_to_cluster_ip(cluster: &Cluster) -> anyhow::Result<()> {
    from_external_name(cluster, "ClusterIP").await
}

async fn external_name_to_node_port(cluster: &Cluster) -> anyhow::Result<()> {
    from_external_name(cluster, "NodePort").await
}

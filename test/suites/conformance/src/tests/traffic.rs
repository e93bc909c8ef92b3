//! Traffic between pods, nodes and Services.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{NODE, POD, SERVICE};
use crate::samples::pod_spec;
use crate::visitor::{Visitor, http_port, is_ready, servers, service, web_container};
use crate::wait::eventually;

tests!(traffic:
    pod_to_pod_http, pod_to_pod_udp, node_to_pod_http, node_to_pod_udp, node_port, affinity_of_cluster_ip,
    affinity_of_node_port, affinity_switched_for_cluster_ip, affinity_switched_for_node_port, one_port_two_protocols,
    host_ports,
);

/// A request to `http` or `udp` at a host and port.
async fn ask(visitor: &Visitor<'_>, protocol: &str, address: &str) -> anyhow::Result<String> {
    match protocol {
        "udp" => visitor.send(address).await,
        _ => visitor.get(&format!("http://{address}/hostname")).await,
    }
}

/// Every server responds at its own address.
async fn reaches_pods(cluster: &Cluster, visitor: &Visitor<'_>, protocol: &str) -> anyhow::Result<()> {
    servers(cluster, "web", 2).await?;
    for pod in cluster.of(POD).items("app=web").await? {
        let name = &pod["metadata"]["name"];
        let ip = pod["status"]["podIP"].as_str().context("an address")?;
        eventually(async || {
            let reply = ask(visitor, protocol, &at(ip, 8080)).await?;
            ensure!(*name == reply, "{ip} belongs to {name}, but {reply} responded");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// IPv6 addresses need brackets.
fn at(ip: &str, port: u64) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}

async fn pod_to_pod_http(cluster: &Cluster) -> anyhow::Result<()> {
    reaches_pods(cluster, &Visitor::start(cluster).await?, "http").await
}

async fn pod_to_pod_udp(cluster: &Cluster) -> anyhow::Result<()> {
    reaches_pods(cluster, &Visitor::start(cluster).await?, "udp").await
}

async fn node_to_pod_http(cluster: &Cluster) -> anyhow::Result<()> {
    reaches_pods(cluster, &Visitor::start_on_node(cluster, 18_081).await?, "http").await
}

async fn node_to_pod_udp(cluster: &Cluster) -> anyhow::Result<()> {
    reaches_pods(cluster, &Visitor::start_on_node(cluster, 18_082).await?, "udp").await
}

/// The URLs at which a Service named `web` answers: by name, by ClusterIP, and at its node port on each node.
pub async fn urls(cluster: &Cluster, service: &Value) -> anyhow::Result<Vec<String>> {
    let spec = &service["spec"];
    let cluster_ip = spec["clusterIP"].as_str().context("a ClusterIP")?;
    let mut places = vec!["web".to_owned(), at(cluster_ip, 80)];
    if let Some(port) = spec["ports"][0]["nodePort"].as_u64() {
        for node in cluster.of(NODE).items("").await? {
            let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
            let ips = addresses.filter(|a| a["type"] == "InternalIP" || a["type"] == "ExternalIP");
            let ips = ips.filter_map(|a| a["address"].as_str());
            // A Service has one address family, unless it asks for two.
            places.extend(ips.filter(|ip| ip.contains(':') == cluster_ip.contains(':')).map(|ip| at(ip, port)));
        }
    }
    Ok(places.into_iter().map(|place| format!("http://{place}/hostname")).collect())
}

async fn node_port(cluster: &Cluster) -> anyhow::Result<()> {
    let visitor = Visitor::start(cluster).await?;
    let pods = servers(cluster, "web", 2).await?;
    let created = service(cluster, "web", "web", json!({"type": "NodePort", "ports": http_port()})).await?;
    for url in urls(cluster, &created).await? {
        visitor.meets_all(&url, &pods).await?;
    }
    Ok(())
}

/// With affinity, all requests lead to one pod, at every address of the Service.
async fn affinity(cluster: &Cluster, kind: &str, switched: bool) -> anyhow::Result<()> {
    let visitor = Visitor::start(cluster).await?;
    let pods = servers(cluster, "web", 3).await?;
    let spec = json!({"type": kind, "sessionAffinity": "ClientIP", "ports": http_port()});
    let created = service(cluster, "web", "web", spec).await?;
    let urls = urls(cluster, &created).await?;
    for url in &urls {
        visitor.meets_one(url).await?;
    }
    if !switched {
        return Ok(());
    }
    for (affinity, holds) in [("None", false), ("ClientIP", true)] {
        let set = |s: &mut Value| {
            s["spec"]["sessionAffinity"] = json!(affinity);
            s["spec"]["sessionAffinityConfig"] = Value::Null;
        };
        cluster.of(SERVICE).change("web", set).await?;
        for url in &urls {
            match holds {
                true => visitor.meets_one(url).await?,
                false => visitor.meets_all(url, &pods).await?,
            }
        }
    }
    Ok(())
}

async fn affinity_of_cluster_ip(cluster: &Cluster) -> anyhow::Result<()> {
    affinity(cluster, "ClusterIP", false).await
}

async fn affinity_of_node_port(cluster: &Cluster) -> anyhow::Result<()> {
    affinity(cluster, "NodePort", false).await
}

async fn affinity_switched_for_cluster_ip(cluster: &Cluster) -> anyhow::Result<()> {
    affinity(cluster, "ClusterIP", true).await
}

async fn affinity_switched_for_node_port(cluster: &Cluster) -> anyhow::Result<()> {
    affinity(cluster, "NodePort", true).await
}

async fn one_port_two_protocols(cluster: &Cluster) -> anyhow::Result<()> {
    let visitor = Visitor::start(cluster).await?;
    servers(cluster, "web", 1).await?;
    let port =
        |protocol: &str| json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": 80, "targetPort": 8080});
    let created = service(cluster, "web", "web", json!({"ports": [port("TCP"), port("UDP")]})).await?;
    let address = at(created["spec"]["clusterIP"].as_str().context("a ClusterIP")?, 80);
    let answers = async |protocol: &str| eventually(async || ask(&visitor, protocol, &address).await).await.map(drop);
    let is_refused = async |protocol: &str| visitor.is_refused(async |v| ask(v, protocol, &address).await).await;
    answers("http").await?;
    answers("udp").await?;
    for (only, open, closed) in [("TCP", "http", "udp"), ("UDP", "udp", "http")] {
        cluster.of(SERVICE).change("web", |s| s["spec"]["ports"] = json!([port(only)])).await?;
        answers(open).await?;
        is_refused(closed).await?;
    }
    Ok(())
}

/// Pods share the number of a host port if their addresses or protocols differ.
async fn host_ports(cluster: &Cluster) -> anyhow::Result<()> {
    const PORT: u16 = 18_083;
    let nodes = cluster.of(NODE).items("").await?;
    let node = &nodes[0]["metadata"]["name"];
    let addresses = nodes[0]["status"]["addresses"].as_array().context("a node MUST have addresses")?;
    let ip = addresses.iter().find(|a| a["type"] == "InternalIP").and_then(|a| a["address"].as_str());
    let ip = ip.context("a node MUST have an address")?;
    let localhost = if ip.contains(':') { "::1" } else { "127.0.0.1" };
    let pods = cluster.of(POD);
    for (name, host_ip, protocol) in [("one", localhost, "TCP"), ("two", ip, "TCP"), ("three", ip, "UDP")] {
        let mut container = web_container("web", 8080);
        container["ports"] =
            json!([{"containerPort": 8080, "hostPort": PORT, "hostIP": host_ip, "protocol": protocol}]);
        let mut spec = pod_spec(container);
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": node});
        pods.create(&json!({"metadata": {"name": name}, "spec": spec})).await?;
        pods.until(name, "the pod MUST be scheduled to the same node and run", is_ready).await?;
    }
    let visitor = Visitor::start_on_node(cluster, 18_084).await?;
    for (name, host, protocol) in [("one", localhost, "http"), ("two", ip, "http"), ("three", ip, "udp")] {
        if host == "::1" {
            cluster.skip("the host port at ::1, from which the kernel leads no packet to a pod");
            continue;
        }
        eventually(async || {
            let reply = ask(&visitor, protocol, &at(host, PORT.into())).await?;
            ensure!(reply == name, "{protocol} to {host} MUST reach {name}, not {reply}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

//! The lists of clusters, ports and images, as tables and as JSON.

use std::net::SocketAddr;

use anyhow::Context as _;
use bytesize::ByteSize;
use config::dev::PortProtocol;
use config::store::StoreOutputFormat;
use dev_cluster::forwarder::{self, ForwardedPort};
use dev_cluster::record::DevCluster;
use dev_cluster::{caller, other_account};
use dev_description::NodeRole;
use serde::Serialize;

use super::choice;
use crate::output::print_table;

/// Of a cluster of the other account, only the name is known.
#[derive(Default, Serialize)]
struct ListedCluster {
    name: String,
    state: String,
    driver: Option<&'static str>,
    servers: Option<u8>,
    agents: Option<u8>,
    context: Option<String>,
    api: Option<SocketAddr>,
    registry: Option<String>,
    nodes: Vec<ListedNode>,
}

#[derive(Serialize)]
struct ListedNode {
    name: String,
    role: NodeRole,
    address: std::net::Ipv4Addr,
    running: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ListedPort {
    address: String,
    host_port: Option<u16>,
    port: u16,
    protocol: PortProtocol,
    chosen: bool,
    users: Vec<String>,
}

fn print_list<T: Serialize, const N: usize>(
    format: StoreOutputFormat,
    items: Vec<T>,
    head: [&str; N],
    row: impl Fn(T) -> [String; N],
) -> anyhow::Result<()> {
    match format {
        StoreOutputFormat::Table => print_table(head, items.into_iter().map(row)),
        StoreOutputFormat::Json => println!("{}", serde_json::to_string_pretty(&items)?),
    }
    Ok(())
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub async fn clusters(format: StoreOutputFormat) -> anyhow::Result<()> {
    let mut all = Vec::new();
    for cluster in DevCluster::all()? {
        all.push(observe(cluster).await);
    }
    let state = if caller::is_root() { "made without sudo" } else { "made with sudo" };
    all.extend(other_account::cluster_names().into_iter().map(|name| ListedCluster {
        name,
        state: state.to_owned(),
        ..ListedCluster::default()
    }));

    print_list(format, all, ["NAME", "DRIVER", "SERVERS", "AGENTS", "API", "REGISTRY", "STATE"], |it| {
        [it.name, cell(it.driver), cell(it.servers), cell(it.agents), cell(it.api), cell(it.registry), it.state]
    })
}

async fn observe(cluster: DevCluster) -> ListedCluster {
    let mut nodes = Vec::new();
    for node in cluster.nodes() {
        let running = cluster.is_running(&node).await;
        nodes.push(ListedNode { name: node.name, role: node.description.role, address: node.address, running });
    }
    let off: Vec<&str> = nodes.iter().filter(|node| !node.running).map(|node| node.name.as_str()).collect();
    let state = match off[..] {
        _ if cluster.nodes_by_power().await.0.is_empty() => "stopped".to_owned(),
        _ if off.len() == nodes.len() => "failed; see its logs".to_owned(),
        _ if forwarder::ports(&cluster).await.is_err() => "unreachable; start it".to_owned(),
        [] => "running".to_owned(),
        _ => format!("running without {}", off.join(", ")),
    };

    ListedCluster {
        state,
        driver: Some(cluster.driver.name()),
        servers: Some(cluster.description.count(NodeRole::Server)),
        agents: Some(cluster.description.count(NodeRole::Agent)),
        context: Some(cluster.context()),
        api: Some(cluster.api_endpoint()),
        registry: Some(format!("localhost:{}", cluster.registry_port)),
        nodes,
        name: cluster.name,
    }
}

pub fn host_address(port: &ForwardedPort) -> Option<String> {
    let local = port.local?;
    Some(
        port.address
            .map_or_else(|| format!("localhost:{local}"), |address| SocketAddr::new(address, local).to_string()),
    )
}

pub async fn ports(cluster: &DevCluster, format: StoreOutputFormat) -> anyhow::Result<()> {
    let first = choice::running_nodes(cluster).await?[0].address;
    let all = forwarder::ports(cluster).await.ok().with_context(|| choice::not_running(cluster))?;
    let has_moved = |it: &&ForwardedPort| !it.is_chosen && it.local.is_some_and(|local| local != it.port);
    if let Some(ForwardedPort { port, .. }) = all.iter().find(has_moved) {
        eprintln!(
            "note: the port {port} was taken or needs root; `coracle dev up {} --port {port}:{port}` asks for it",
            cluster.name
        );
    }

    let listed = all.into_iter().map(|it| ListedPort {
        address: host_address(&it).unwrap_or_else(|| format!("{first}:{}", it.port)),
        host_port: it.local,
        port: it.port,
        protocol: it.protocol,
        chosen: it.is_chosen,
        users: Vec::from_iter(it.users),
    });
    print_list(format, listed.collect(), ["ADDRESS", "PORT", "FOR"], |it| {
        [it.address, format!("{}/{}", it.port, it.protocol), it.users.join(", ")]
    })
}

pub async fn images(cluster: &DevCluster, format: StoreOutputFormat) -> anyhow::Result<()> {
    let all = dev_cluster::images::list(cluster, &choice::running_nodes(cluster).await?).await?;
    print_list(format, all, ["IMAGE", "SIZE", "WHERE"], |image| {
        let places: Vec<String> =
            image.in_registry.then(|| "registry".to_owned()).into_iter().chain(image.nodes).collect();
        [image.name, ByteSize(image.bytes).to_string(), places.join(", ")]
    })
}

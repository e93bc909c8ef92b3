//! A node's addresses, and its ways to the host: DNS queries, the registry, and ports of the host's localhost.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use anyhow::Context as _;
use component_base::task::spawn;
use config::dev::DevDriver;
use futures::FutureExt as _;
use ipnet::IpNet;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_util::task::AbortOnDropHandle;

use super::service;
use crate::control::{self, FORWARDER, ForwarderRequest, HOST_SERVICES};
use crate::driver::root_fs::SHARED;
use crate::record::{DevCluster, DevNode};
use crate::{program, registry};

/// The node's resolver. It is not a loopback address, so that pods with the DNS policy `Default` reach it too.
pub(super) const RESOLVER: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 53);

/// The node's second address, if the cluster has both families.
pub(super) fn ipv6_address(node: &DevNode) -> Option<Ipv6Addr> {
    node.description.settings.get("cluster-cidr")?.concat().contains(':').then(|| as_ipv6(node.address))
}

fn as_ipv6(address: Ipv4Addr) -> Ipv6Addr {
    let [.., network, host] = address.octets();
    Ipv6Addr::new(0xfdc0, 0x198, 0x19, network.into(), 0, 0, 0, host.into())
}

pub(super) async fn set_up(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<()> {
    let netlink = netlink::Netlink::open()?;
    let loopback = netlink.require("lo").await?.index;
    netlink.set_up(loopback).await?;
    netlink.add_labelled(loopback, RESOLVER.into(), "lo:dev").await?;
    if cluster.driver == DevDriver::Namespaces {
        let uplink = netlink.require("eth0").await?.index;
        netlink.add_address(uplink, DevCluster::in_network(node.address)).await?;
        netlink.set_up(uplink).await?;
        netlink.route_through(uplink, cluster.gateway().into()).await?;
    }

    if let Some(address) = ipv6_address(node) {
        for setting in ["all/disable_ipv6", "eth0/accept_dad"] {
            std::fs::write(format!("/proc/sys/net/ipv6/conf/{setting}"), "0").context("the kernel has no IPv6")?;
        }
        let uplink = netlink.require("eth0").await?.index;
        netlink.add_address(uplink, IpNet::new(address.into(), 64)?).await?;
        // The addresses of Services need a route, although the host does not forward IPv6.
        netlink.route_through(uplink, as_ipv6(cluster.gateway()).into()).await?;
    }

    spawn(resolve_udp(Arc::new(UdpSocket::bind((RESOLVER, 53)).await?)));
    spawn(resolve_tcp(TcpListener::bind((RESOLVER, 53)).await?));
    Ok(())
}

/// The listeners that follow the record.
#[derive(Default)]
pub(super) struct NodeListeners {
    registry_ports: BTreeSet<u16>,
    host_services: BTreeMap<u16, AbortOnDropHandle<()>>,
}

impl NodeListeners {
    pub async fn follow(&mut self, cluster: &DevCluster) -> anyhow::Result<()> {
        for &port in cluster.earlier_registry_ports.iter().chain([&cluster.registry_port]) {
            if !self.registry_ports.contains(&port) {
                let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
                let listener = listener.with_context(|| format!("the registry needs the node's port {port}"))?;
                spawn(registry::serve_on_node(listener, &cluster.directory));
                self.registry_ports.insert(port);
            }
        }

        if !self.host_services.keys().eq(&cluster.host_services()) {
            self.host_services = divert_host_services(cluster).await?;
        }
        Ok(())
    }
}

/// Takes the connections to these ports of the host's address. They pass no firewall, and need no port on the host.
async fn divert_host_services(cluster: &DevCluster) -> anyhow::Result<BTreeMap<u16, AbortOnDropHandle<()>>> {
    let mut tasks = BTreeMap::new();
    let mut rules = String::new();
    for port in cluster.host_services() {
        let listener = TcpListener::bind((RESOLVER, 0)).await?;
        rules += &format!("ip daddr {} tcp dport {port} dnat to {}; ", cluster.gateway(), listener.local_addr()?);
        tasks.insert(port, AbortOnDropHandle::new(spawn(serve(listener, move |client| carry_to_host(client, port)))));
    }

    let table = format!(
        "table ip dev-host; delete table ip dev-host; table ip dev-host {{
            chain prerouting {{ type nat hook prerouting priority -100; {rules} }}
            chain output {{ type nat hook output priority -100; {rules} }}
        }}"
    );
    service::run_helper(program::command("nft").arg(table)).await?;
    Ok(tasks)
}

async fn carry_to_host(mut client: TcpStream, port: u16) -> anyhow::Result<()> {
    let mut host = control::connect(SHARED.as_ref(), HOST_SERVICES).await?;
    host.write_u16(port).await?;
    client.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut host).await?;
    Ok(())
}

async fn serve<F: Future + Send + 'static>(listener: TcpListener, converse: impl Fn(TcpStream) -> F) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(spawn(converse(stream).map(drop))),
            Err(_) => tokio::time::sleep(control::ACCEPT_PAUSE).await,
        }
    }
}

/// Only the host can ask its resolvers: they may be on its loopback or behind its VPN, and they change with its network.
async fn resolve(query: Vec<u8>, is_udp: bool) -> anyhow::Result<Vec<u8>> {
    let request = ForwarderRequest::Resolve { query, is_udp };
    let response: Option<Vec<u8>> = control::call(SHARED.as_ref(), FORWARDER, &request, control::ANSWER_LIMIT).await?;
    response.context("not a query")
}

async fn resolve_udp(socket: Arc<UdpSocket>) {
    let mut buffer = [0; 4096];
    loop {
        let Ok((size, client)) = socket.recv_from(&mut buffer).await else { continue };
        let socket = socket.clone();
        let query = buffer[..size].to_vec();
        spawn(async move {
            if let Ok(response) = resolve(query, true).await {
                // The client asks again.
                let _ = socket.send_to(&response, client).await;
            }
        });
    }
}

async fn resolve_tcp(listener: TcpListener) {
    async fn converse(mut stream: TcpStream) -> anyhow::Result<()> {
        loop {
            let mut query = vec![0; tokio::time::timeout(control::ANSWER_LIMIT, stream.read_u16()).await??.into()];
            tokio::time::timeout(control::ANSWER_LIMIT, stream.read_exact(&mut query)).await??;
            let response = resolve(query, false).await?;
            stream.write_all(&[&u16::try_from(response.len())?.to_be_bytes(), &response[..]].concat()).await?;
        }
    }
    serve(listener, converse).await;
}

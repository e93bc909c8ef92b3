//! Chooses the host's ports for the API and the registry, and checks that the ports of a description are free.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;

use anyhow::Context as _;
use config::dev::PortProtocol;
use serde::{Deserialize, Serialize};

use crate::record::DevCluster;

const FIRST_API_PORT: u16 = 6550;
const FIRST_REGISTRY_PORT: u16 = 5001;
const PORTS_TRIED: u16 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct HostSocket {
    pub address: SocketAddr,
    pub protocol: PortProtocol,
}

impl HostSocket {
    pub fn local(port: u16, protocol: PortProtocol) -> Self {
        Self { address: (Ipv4Addr::LOCALHOST, port).into(), protocol }
    }

    pub fn of_api(cluster: &DevCluster) -> Self {
        let address = cluster.description.api_address.unwrap_or(Ipv4Addr::LOCALHOST.into());
        Self { address: (address, cluster.api_port).into(), protocol: PortProtocol::Tcp }
    }

    pub fn of_registry(cluster: &DevCluster) -> Self {
        Self::local(cluster.registry_port, PortProtocol::Tcp)
    }

    /// All that a cluster needs at a certain number.
    pub fn fixed(cluster: &DevCluster) -> Vec<Self> {
        let chosen = cluster.description.all_ports().into_keys().filter(|port| port.host.port() != 0);
        let chosen = chosen.map(|port| Self { address: port.host, protocol: port.protocol });
        chosen.chain([Self::of_api(cluster), Self::of_registry(cluster)]).collect()
    }

    pub fn port(self) -> (u16, PortProtocol) {
        (self.address.port(), self.protocol)
    }

    pub fn bind(self) -> io::Result<OwnedFd> {
        match self.protocol {
            PortProtocol::Tcp => TcpListener::bind(self.address).map(Into::into),
            PortProtocol::Udp => UdpSocket::bind(self.address).map(Into::into),
            PortProtocol::Sctp => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    pub fn explain(self, error: &io::Error) -> anyhow::Error {
        let why = match error.kind() {
            io::ErrorKind::AddrInUse => "another program or cluster listens there".to_owned(),
            io::ErrorKind::AddrNotAvailable => "this machine does not have that address".to_owned(),
            _ => error.to_string(),
        };
        anyhow::anyhow!("cannot open the {} port {}: {why}", self.protocol, self.address)
    }
}

/// A port that the description does not fix stays if it can. The cluster's own forwarder has the `held` ports.
pub(crate) fn settle(
    cluster: &mut DevCluster,
    held: &[(u16, PortProtocol)],
    expected_registry: Option<u16>,
) -> anyhow::Result<()> {
    let check = |socket: HostSocket| match socket.bind() {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && held.contains(&socket.port()) => Ok(()),
        // Root opens it later.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        outcome => outcome.map(drop).map_err(|error| socket.explain(&error)),
    };
    let description = &cluster.description;
    let mut chosen: Vec<u16> = description.all_ports().keys().map(|port| port.host.port()).collect();
    chosen.extend(description.api_port.into_iter().chain(description.registry_port));
    let others = DevCluster::all()?.into_iter().filter(|other| other.name != cluster.name);
    let mut avoided: Vec<u16> =
        others.flat_map(|other| HostSocket::fixed(&other)).map(|it| it.address.port()).collect();
    avoided.extend(&description.host_services);

    let choose = |purpose: &str, present: u16, expected: Option<u16>, first: u16| {
        let fresh = (first..first + PORTS_TRIED).filter(|port| !avoided.contains(port));
        let is_free = |port: &u16| {
            *port != 0 && !chosen.contains(port) && check(HostSocket::local(*port, PortProtocol::Tcp)).is_ok()
        };
        let port = expected.into_iter().chain([present]).chain(fresh).find(is_free);
        let port = port.with_context(|| format!("no port from {first} on is free on 127.0.0.1"))?;
        if present != 0 && port != present && Some(port) != expected {
            tracing::warn!("the port {present} is taken, so the {purpose} moves to {port}");
        }
        anyhow::Ok(port)
    };
    let api = description.api_port.map_or_else(|| choose("API", cluster.api_port, None, FIRST_API_PORT), Ok)?;
    let registry = description
        .registry_port
        .map_or_else(|| choose("registry", cluster.registry_port, expected_registry, FIRST_REGISTRY_PORT), Ok)?;

    if ![0, registry].contains(&cluster.registry_port) {
        cluster.earlier_registry_ports.insert(cluster.registry_port);
    }
    cluster.api_port = api;
    cluster.registry_port = registry;
    HostSocket::fixed(cluster).into_iter().try_for_each(check)
}

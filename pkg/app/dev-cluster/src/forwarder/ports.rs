//! The host's sockets of a cluster: those that its description fixes, and one for each other port that the nodes serve.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use component_base::task::spawn;
use config::dev::{PortMapping, PortProtocol};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinHandle;

use super::assignments::{PortAssignment, PortAssignments};
use super::datagrams;
use super::privileged::SocketInbox;
use super::relay::{self, NodeDialer};
use super::wanted::WantedPorts;
use crate::control::{self, FORWARDER};
use crate::host_ports::HostSocket;
use crate::record::{API_PORT, DevCluster};
use crate::registry;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ForwardedPort {
    /// On the host; `None` if it is not forwarded.
    pub local: Option<u16>,
    /// The host's address, unless it is 127.0.0.1.
    pub address: Option<IpAddr>,
    /// On the nodes.
    pub port: u16,
    pub protocol: PortProtocol,
    /// Such as `Service default/web`.
    pub users: BTreeSet<String>,
    /// The description has it.
    #[serde(default)]
    pub is_chosen: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PortPurpose {
    Api,
    Registry,
    Chosen,
    Automatic,
}

/// With the host's port 0, any port will do.
type PortKey = (PortPurpose, PortMapping);

/// Every port that should be open, with its nodes.
type PortTargets = BTreeMap<PortKey, Vec<Ipv4Addr>>;

struct OpenPort {
    local: u16,
    dialer: Arc<NodeDialer>,
    task: JoinHandle<()>,
}

pub(super) struct PortTable {
    pub cluster: DevCluster,
    pub wanted: WantedPorts,
    assignments: PortAssignments,
    inbox: SocketInbox,
    open: BTreeMap<PortKey, OpenPort>,
}

impl PortTable {
    pub fn new(cluster: DevCluster) -> anyhow::Result<Self> {
        Ok(Self {
            wanted: WantedPorts::new(),
            assignments: PortAssignments::read(&cluster.directory)?,
            inbox: SocketInbox::open(&cluster.directory)?,
            open: BTreeMap::new(),
            cluster,
        })
    }

    pub fn list(&self) -> Vec<ForwardedPort> {
        let forwarded = |key @ (purpose, mapping): PortKey| ForwardedPort {
            local: self.open.get(&key).map(|open| open.local),
            address: (mapping.host.ip() != Ipv4Addr::LOCALHOST).then_some(mapping.host.ip()),
            port: mapping.node_port,
            protocol: mapping.protocol,
            users: self
                .wanted
                .get(&(mapping.node_port, mapping.protocol))
                .map(|it| it.objects.clone())
                .unwrap_or_default(),
            is_chosen: purpose == PortPurpose::Chosen,
        };
        let mut all: Vec<_> =
            self.targets().into_keys().filter(|key| key.0 >= PortPurpose::Chosen).map(forwarded).collect();
        all.sort_by_key(|it| (it.port, it.protocol));
        all
    }

    fn targets(&self) -> PortTargets {
        let nodes = self.cluster.nodes();
        let named = |names: &BTreeSet<String>| {
            nodes
                .iter()
                .filter(|node| names.is_empty() || names.contains(&node.name))
                .map(|node| node.address)
                .collect()
        };
        let mapping =
            |socket: HostSocket, node_port| PortMapping { host: socket.address, node_port, protocol: socket.protocol };
        let servers = nodes.iter().filter(|node| node.is_server).map(|node| node.address).collect();
        let mut all = BTreeMap::new();
        all.insert((PortPurpose::Api, mapping(HostSocket::of_api(&self.cluster), API_PORT)), servers);
        all.insert((PortPurpose::Registry, mapping(HostSocket::of_registry(&self.cluster), 0)), Vec::new());

        let chosen = self.cluster.description.all_ports();
        all.extend(chosen.iter().map(|(port, names)| ((PortPurpose::Chosen, *port), named(names))));
        for (&(port, protocol), users) in &self.wanted {
            if !chosen.keys().any(|it| (it.node_port, it.protocol) == (port, protocol)) {
                all.insert(
                    (PortPurpose::Automatic, mapping(HostSocket::local(0, protocol), port)),
                    named(&users.nodes),
                );
            }
        }
        all
    }

    /// Opens and closes ports. Returns those that only root may open.
    pub async fn reconcile(&mut self) -> anyhow::Result<Vec<HostSocket>> {
        let targets = self.targets();
        let fixed: BTreeSet<_> = HostSocket::fixed(&self.cluster).into_iter().map(HostSocket::port).collect();
        for (key @ (_, mapping), open) in std::mem::take(&mut self.open) {
            let is_in_the_way = mapping.host.port() == 0 && fixed.contains(&(open.local, mapping.protocol));
            if targets.contains_key(&key) && !is_in_the_way {
                self.open.insert(key, open);
            } else {
                open.task.abort();
                // The port is free only after the task has ended.
                let _ = open.task.await;
            }
        }

        let missing = targets.keys().filter(|key| !self.open.contains_key(key));
        let (flexible, exact): (Vec<PortKey>, Vec<PortKey>) =
            missing.partition(|(_, mapping)| mapping.host.port() == 0);
        let mut denied = Vec::new();
        let mut outcome = self.open_anywhere(flexible, fixed, &targets).await;
        for key @ (_, mapping) in exact {
            let socket = HostSocket { address: mapping.host, protocol: mapping.protocol };
            match self.open_at(key, socket, &targets) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => denied.push(socket),
                Err(error) => outcome = Err(socket.explain(&error)),
            }
        }

        let leads_to =
            |(_, mapping): &PortKey, port| (mapping.node_port, mapping.protocol) == (port, PortProtocol::Tcp);
        let https_port = self.open.iter().find(|(key, _)| leads_to(key, 443)).map_or(0, |(_, open)| open.local);
        for (key, open) in &self.open {
            open.dialer.nodes.lock().clone_from(&targets[key]);
            if leads_to(key, 80) {
                open.dialer.https_port.store(https_port, Ordering::Relaxed);
            }
        }
        outcome.map(|()| denied)
    }

    async fn open_anywhere(
        &mut self,
        keys: Vec<PortKey>,
        mut reserved: BTreeSet<(u16, PortProtocol)>,
        targets: &PortTargets,
    ) -> anyhow::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        reserved.extend(self.cluster.host_services().into_iter().map(|port| (port, PortProtocol::Tcp)));
        let of_others = ports_of_stopped_clusters().await;

        let before = self.assignments.clone();
        for key @ (_, PortMapping { host, node_port, protocol }) in keys {
            let is_own = |local: u16| before.of(node_port, protocol).any(|own| own == local);
            let mut candidates = self.assignments.candidates(node_port, protocol);
            candidates.retain(|&local| {
                !reserved.contains(&(local, protocol)) && (is_own(local) || !of_others.contains(&(local, protocol)))
            });

            let open = |local| {
                self.open_at(key, HostSocket { address: SocketAddr::new(host.ip(), local), protocol }, targets).ok()
            };
            if let Some(local) = candidates.into_iter().find_map(open) {
                self.assignments.remember(PortAssignment { local, node_port, protocol });
            }
        }
        if self.assignments == before { Ok(()) } else { self.assignments.save(&self.cluster.directory) }
    }

    /// Returns the host's port.
    fn open_at(
        &mut self,
        key @ (purpose, mapping): PortKey,
        wanted: HostSocket,
        targets: &PortTargets,
    ) -> io::Result<u16> {
        let socket = socket2::Socket::from(self.inbox.take(wanted).map_or_else(|| wanted.bind(), Ok)?);
        socket.set_nonblocking(true)?;
        let local = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::InvalidInput)?.port();

        let directory = &self.cluster.directory;
        let dialer = NodeDialer::new(targets[&key].iter().copied(), mapping.node_port);
        let task = match (purpose, mapping.protocol) {
            (PortPurpose::Registry, _) => {
                spawn(registry::serve_on_host(TcpListener::from_std(socket.into())?, Arc::new(self.cluster.clone())))
            }
            (_, PortProtocol::Udp) => {
                spawn(datagrams::serve(UdpSocket::from_std(socket.into())?, dialer.clone(), directory.clone()))
            }
            _ => spawn(relay::serve(TcpListener::from_std(socket.into())?, dialer.clone())),
        };
        self.open.insert(key, OpenPort { local, dialer, task });
        Ok(local)
    }
}

/// They need their ports again at their next start.
async fn ports_of_stopped_clusters() -> BTreeSet<(u16, PortProtocol)> {
    let mut ports = BTreeSet::new();
    for cluster in DevCluster::all().unwrap_or_default() {
        if control::connect(&cluster.directory, FORWARDER).await.is_err() {
            ports.extend(HostSocket::fixed(&cluster).into_iter().map(HostSocket::port));
            let assigned = PortAssignments::read(&cluster.directory).unwrap_or_default();
            ports.extend(assigned.0.iter().map(|it| (it.local, it.protocol)));
        }
    }
    ports
}

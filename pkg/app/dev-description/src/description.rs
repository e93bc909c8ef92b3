//! What a cluster is meant to be.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use config::dev::{DevDriver, HostMount, PortMapping};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::field::FileField;

/// The name of the host, for nodes and pods.
pub const HOST_NAME: &str = "host.coracle.internal";
/// A node writes here, so a mount above one of these would put the node's files among the user's.
const WRITTEN_BY_NODES: [&str; 6] = [
    "/coracle/cluster/cluster.json",
    "/etc/machine-id",
    "/run/coracle/containerd",
    "/run/coracle-dev/config.yaml",
    "/var/run/coracle",
    "/var/lib/coracle",
];

/// The keys of a server's or an agent's configuration file.
pub type NodeSettings = BTreeMap<String, Vec<String>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterDescription {
    /// The servers come first.
    pub nodes: Vec<NodeDescription>,
    /// These lead to any node that answers.
    pub ports: BTreeSet<PortMapping>,
    pub api_address: Option<IpAddr>,
    pub api_port: Option<u16>,
    pub registry_port: Option<u16>,
    /// Further names of the registry in the names of images. One without a port has the registry's.
    pub registry_names: BTreeSet<String>,
    /// The content of a `registries.yaml`.
    pub registries: Value,
    /// Additions to containerd's configuration, as TOML.
    pub containerd: Vec<String>,
    /// The TCP ports on the host's 127.0.0.1 that nodes and pods reach under [`HOST_NAME`].
    pub host_services: BTreeSet<u16>,
    pub hosts: BTreeMap<String, IpAddr>,
    /// Replaces the host's search domains.
    pub dns_search: Option<Vec<String>>,
    pub server_flags: Vec<String>,
    pub driver: Option<DevDriver>,
    pub image: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    #[default]
    Server,
    Agent,
}

impl NodeRole {
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Agent => "agent",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeDescription {
    pub name: String,
    pub role: NodeRole,
    /// Counts the nodes of a role from 1.
    pub number: u8,
    pub labels: BTreeMap<String, String>,
    /// Each is `KEY=VALUE:EFFECT`.
    pub taints: BTreeSet<String>,
    pub ports: BTreeSet<PortMapping>,
    /// In the order of their targets.
    pub mounts: Vec<HostMount>,
    pub settings: NodeSettings,
    pub environment: BTreeMap<String, String>,
    /// Texts by their paths on the node.
    pub files: BTreeMap<PathBuf, String>,
}

impl NodeDescription {
    pub(crate) fn new(role: NodeRole, number: u8) -> Self {
        let node = Self { role, number, ..Self::default() };
        Self { name: node.slot(), ..node }
    }

    /// Such as `agent-2`. It identifies the node whatever its name is.
    pub fn slot(&self) -> String {
        format!("{}-{}", self.role.name(), self.number)
    }

    pub fn is_server(&self) -> bool {
        self.role == NodeRole::Server
    }

    /// Whether a path of the node leads to the user's files.
    pub fn is_mounted(&self, path: &Path) -> bool {
        self.mounts.iter().any(|mount| path.starts_with(&mount.target))
    }

    pub(crate) fn add_mount(&mut self, mount: HostMount, source: &FileField<'_>) {
        let covers = |path: &&Path| path.starts_with(&mount.target) && *path != mount.target;
        if let Some(path) = WRITTEN_BY_NODES.into_iter().map(Path::new).find(covers) {
            return source
                .refuse(format!("the node would write {} into this mount; choose another target", path.display()));
        }

        self.mounts.retain(|other| other.target != mount.target);
        self.mounts.push(mount);
        self.mounts.sort_by_key(|mount| mount.target.clone());
    }
}

impl ClusterDescription {
    pub fn with_nodes(servers: u8, agents: u8) -> Self {
        let mut description = Self::default();
        description.resize(NodeRole::Server, servers);
        description.resize(NodeRole::Agent, agents);
        description
    }

    pub fn count(&self, role: NodeRole) -> u8 {
        self.nodes.iter().rfind(|node| node.role == role).map_or(0, |node| node.number)
    }

    pub fn node_in(&self, slot: &str) -> Option<&NodeDescription> {
        self.nodes.iter().find(|node| node.slot() == slot)
    }

    /// Each chosen port, with the nodes that it leads to.
    pub fn all_ports(&self) -> BTreeMap<PortMapping, BTreeSet<String>> {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for node in &self.nodes {
            for port in node.ports.iter().chain(&self.ports) {
                all.entry(*port).or_default().insert(node.name.clone());
            }
        }
        all
    }

    /// The mounts, settings and variables that all nodes have.
    pub(crate) fn shared_by_nodes(&self) -> NodeDescription {
        let NodeDescription { mut mounts, mut settings, mut environment, .. } =
            self.nodes.first().cloned().unwrap_or_default();
        for node in &self.nodes {
            mounts.retain(|mount| node.mounts.contains(mount));
            settings.retain(|key, values| node.settings.get(key) == Some(values));
            environment.retain(|name, value| node.environment.get(name) == Some(value));
        }
        NodeDescription { mounts, settings, environment, ..NodeDescription::default() }
    }

    /// A new node gets what all others share.
    pub(crate) fn resize(&mut self, role: NodeRole, count: u8) {
        let shared = self.shared_by_nodes();
        self.nodes.retain(|node| node.role != role || node.number <= count);
        for number in self.count(role) + 1..=count {
            let NodeDescription { mounts, settings, environment, .. } = shared.clone();
            self.nodes.push(NodeDescription { mounts, settings, environment, ..NodeDescription::new(role, number) });
        }
        self.nodes.sort_by_key(|node| (node.role, node.number));
    }

    /// Gives a registry these mirrors.
    pub fn set_mirrors(&mut self, registry: &str, endpoints: Vec<String>) {
        let mut place = &mut self.registries;
        for key in ["mirrors", registry, "endpoint"] {
            if !place.is_object() {
                *place = Value::Null;
            }
            place = &mut place[key];
        }
        *place = endpoints.into();
    }
}

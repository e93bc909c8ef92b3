//! The record of a cluster, and what follows from it: its nodes, addresses and names.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use component_base::durable;
use config::dev::{DevDriver, HostMount};
use dev_description::{ClusterDescription, NodeDescription};
use futures::future::LocalBoxFuture;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::caller;
use crate::control::{self, NodeRequest, NodeStatus};
use crate::host_settings::HostSettings;

const FILE: &str = "cluster.json";
/// The networks are 198.19.N.0/24. The range is set aside for test labs, so LANs and VPNs avoid it:
/// <https://www.rfc-editor.org/rfc/rfc2544#appendix-C.2.2>.
const NETWORKS: [u8; 2] = [198, 19];
/// On the servers.
/// With its name, this gives a cluster's name in kubeconfigs.
pub const CONTEXT_PREFIX: &str = "coracle-";
pub(crate) const API_PORT: u16 = 6443;
/// The last part of a node's address is its number plus one of these.
const SERVERS_FROM: u8 = 10;
const AGENTS_FROM: u8 = 100;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DevCluster {
    #[serde(skip)]
    pub directory: PathBuf,
    pub name: String,
    /// Tells the cluster's containers and links from those of another user's cluster with the same name.
    pub(crate) suffix: u16,
    pub driver: DevDriver,
    #[serde(default)]
    pub description: ClusterDescription,
    /// The processes of version 0.6.0 refuse a record without these two.
    options: FirstOptions,
    binary: PathBuf,
    network: u8,
    /// On the host.
    pub api_port: u16,
    pub registry_port: u16,
    /// Pods may still name their images by these.
    #[serde(default)]
    pub(crate) earlier_registry_ports: BTreeSet<u16>,
    pub(crate) token: String,
    #[serde(flatten)]
    pub(crate) host: HostSettings,
    /// The caller's file at the last start.
    pub kubeconfig: PathBuf,
    /// The current contexts before this cluster's, the newest first.
    pub(crate) earlier_contexts: Vec<String>,
    /// The files of earlier starts, each with its earlier contexts.
    #[serde(default)]
    pub(crate) other_kubeconfigs: BTreeMap<PathBuf, Vec<String>>,
}

/// What the oldest records have instead of a description. [`DevCluster::read`] migrates them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct FirstOptions {
    servers: u8,
    agents: u8,
    mount: Vec<HostMount>,
    image: Option<String>,
    server_flags: Vec<String>,
}

impl FirstOptions {
    fn description(&self) -> ClusterDescription {
        let mut description = ClusterDescription::with_nodes(self.servers, self.agents);
        for node in &mut description.nodes {
            node.mounts.clone_from(&self.mount);
        }
        ClusterDescription { image: self.image.clone(), server_flags: self.server_flags.clone(), ..description }
    }
}

#[derive(Clone, Debug)]
pub struct DevNode {
    pub name: String,
    pub is_server: bool,
    pub address: Ipv4Addr,
    pub description: NodeDescription,
}

impl DevCluster {
    /// Chooses a free network, and creates the directory. `choose_ports` runs while no other cluster is being created.
    pub(crate) async fn create(
        name: &str,
        driver: DevDriver,
        description: ClusterDescription,
        choose_ports: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<Self> {
        let parent = caller::clusters_directory()?;
        let private = || fs::DirBuilder::new().recursive(true).mode(0o700).create(&parent);
        private().with_context(|| parent.display().to_string())?;
        let addresses = netlink::Netlink::open()?.all_addresses().await?;
        let _turn = lock(&parent)?;
        let others = Self::all()?;
        ensure!(others.iter().all(|other| other.name != name), "another command has just created the cluster {name}");
        let is_free = |number: &u8| {
            let is_taken = |own: &netlink::Address| own.net.contains(&IpAddr::from(address(*number, 1)));
            others.iter().all(|other| other.network != *number) && !addresses.iter().any(is_taken)
        };

        let mut cluster = Self {
            directory: parent.join(name),
            name: name.to_owned(),
            suffix: rand::random(),
            driver,
            description,
            options: FirstOptions::default(),
            binary: std::env::current_exe()?,
            network: (0..=u8::MAX).find(is_free).context("this machine uses all networks of 198.19.0.0/16")?,
            api_port: 0,
            registry_port: 0,
            earlier_registry_ports: BTreeSet::new(),
            token: pki::random_secret()?,
            host: HostSettings::present(&HostSettings::default())?,
            kubeconfig: caller::kubeconfig()?,
            earlier_contexts: Vec::new(),
            other_kubeconfigs: BTreeMap::new(),
        };
        choose_ports(&mut cluster)?;

        fs::DirBuilder::new().recursive(true).mode(0o700).create(&cluster.directory)?;
        cluster.save()?;
        Ok(cluster)
    }

    pub(crate) fn read(directory: PathBuf) -> anyhow::Result<Self> {
        let file = directory.join(FILE);
        let read = || anyhow::Ok(apimachinery::json::from_slice::<Self>(&fs::read(&file)?)?);
        let mut cluster = read().with_context(|| file.display().to_string())?;
        if cluster.description.nodes.is_empty() {
            cluster.description = std::mem::take(&mut cluster.options).description();
        }
        cluster.description.driver = Some(cluster.driver);

        // Root removes directories by these names.
        let is_label = |name: &str| apimachinery::validation::is_dns1123_label(name).is_empty();
        ensure!(
            is_label(&cluster.name) && cluster.description.nodes.iter().all(|node| is_label(&node.name)),
            "{} is damaged",
            file.display()
        );
        Ok(Self { directory, ..cluster })
    }

    pub(crate) fn save(&self) -> anyhow::Result<()> {
        Ok(durable::write_private(&self.directory.join(FILE), &serde_json::to_vec_pretty(self)?)?)
    }

    /// The names of the clusters in a directory, in order.
    pub(crate) fn names_in(parent: &Path) -> Vec<String> {
        let entries =
            fs::read_dir(parent).into_iter().flatten().flatten().filter(|entry| entry.path().join(FILE).exists());
        let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    pub fn names() -> Vec<String> {
        caller::clusters_directory().map(|parent| Self::names_in(&parent)).unwrap_or_default()
    }

    /// The caller's clusters, by name.
    pub fn all() -> anyhow::Result<Vec<Self>> {
        let parent = caller::clusters_directory()?;
        Self::names_in(&parent).into_iter().map(|name| Self::read(parent.join(name))).collect()
    }

    pub fn find(name: &str) -> anyhow::Result<Option<Self>> {
        let directory = caller::clusters_directory()?.join(name);
        directory.join(FILE).exists().then(|| Self::read(directory)).transpose()
    }

    /// Held by a command that starts or stops nodes.
    pub(crate) fn lock(&self) -> anyhow::Result<File> {
        let directory = File::open(&self.directory)?;
        ensure!(directory.try_lock().is_ok(), "another command is starting or stopping the cluster {}", self.name);
        Ok(directory)
    }

    /// Unique on this machine.
    pub(crate) fn id(&self) -> String {
        format!("coracle-{}-{:04x}", self.name, self.suffix)
    }

    /// The name of the context, the cluster and the user in kubeconfigs.
    pub fn context(&self) -> String {
        format!("{CONTEXT_PREFIX}{}", self.name)
    }

    /// The host's address in the nodes' network.
    pub(crate) fn gateway(&self) -> Ipv4Addr {
        address(self.network, 1)
    }

    /// Where the host's programs reach the API.
    pub fn api_endpoint(&self) -> SocketAddr {
        let chosen = self.description.api_address.filter(|address| !address.is_unspecified());
        (chosen.unwrap_or(Ipv4Addr::LOCALHOST.into()), self.api_port).into()
    }

    /// The further names of the registry, each with a port.
    pub(crate) fn registry_aliases(&self) -> impl Iterator<Item = String> {
        let with_port =
            |name: &String| if name.contains(':') { name.clone() } else { format!("{name}:{}", self.registry_port) };
        self.description.registry_names.iter().map(with_port)
    }

    /// Everything that stands for the registry in the name of an image.
    pub(crate) fn registry_hosts(&self) -> Vec<String> {
        let ports = self.earlier_registry_ports.iter().chain([&self.registry_port]);
        let local = ports.flat_map(|port| [format!("localhost:{port}"), format!("127.0.0.1:{port}")]);
        let own = format!("http://{}:{}", dev_description::HOST_NAME, self.registry_port);
        let mirrors = self.description.registries["mirrors"].as_object().into_iter().flatten();
        let mirrored = mirrors.filter(|(_, mirror)| mirror["endpoint"][0] == own).map(|(name, _)| name.clone());
        local.chain(self.registry_aliases()).chain(mirrored).collect()
    }

    /// The ports on the host's localhost that nodes may reach.
    pub(crate) fn host_services(&self) -> BTreeSet<u16> {
        let mut ports = self.description.host_services.clone();
        ports.extend(self.host.proxy_ports());
        ports
    }

    /// An address with the length of the nodes' network.
    pub(crate) fn in_network(address: Ipv4Addr) -> IpNet {
        IpNet::new_assert(address.into(), 24)
    }

    pub(crate) fn subnet(&self) -> IpNet {
        Self::in_network(self.gateway()).trunc()
    }

    /// The servers come first.
    pub fn nodes(&self) -> Vec<DevNode> {
        let node = |node: &NodeDescription| DevNode {
            name: node.name.clone(),
            is_server: node.is_server(),
            address: address(self.network, node.number + if node.is_server() { SERVERS_FROM } else { AGENTS_FROM }),
            description: node.clone(),
        };
        self.description.nodes.iter().map(node).collect()
    }

    pub(crate) fn first_server(&self) -> anyhow::Result<DevNode> {
        self.node("server-1")
    }

    /// A node with another name is also found as `server-1` or `agent-2`.
    pub fn node(&self, name: &str) -> anyhow::Result<DevNode> {
        let nodes = self.nodes();
        let Some(node) = nodes.iter().find(|node| node.name == name || node.description.slot() == name) else {
            let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
            bail!("the cluster {} has no node {name}; it has {}", self.name, names.join(", "));
        };
        Ok(node.clone())
    }

    pub async fn is_on(&self, node: &DevNode) -> bool {
        control::call::<()>(&self.directory, &node.name, &NodeRequest::Ping, control::ANSWER_LIMIT).await.is_ok()
    }

    /// `None` if the node is off.
    pub(crate) async fn status(&self, node: &DevNode) -> Option<NodeStatus> {
        control::call(&self.directory, &node.name, &NodeRequest::Status, control::ANSWER_LIMIT).await.ok()
    }

    /// Whether the node is on, and its server or agent runs.
    pub async fn is_running(&self, node: &DevNode) -> bool {
        self.status(node).await.is_some_and(|status| status.is_running)
    }

    /// The nodes that are on, and the others.
    pub fn nodes_by_power(&self) -> LocalBoxFuture<'_, (Vec<DevNode>, Vec<DevNode>)> {
        Box::pin(async move {
            let mut sorted = (Vec::new(), Vec::new());
            for node in self.nodes() {
                if self.is_on(&node).await { &mut sorted.0 } else { &mut sorted.1 }.push(node);
            }
            sorted
        })
    }

    /// The administrator's kubeconfig for this cluster alone.
    pub fn own_kubeconfig(&self) -> PathBuf {
        self.directory.join("kubeconfig")
    }

    pub fn log_path(&self, process: &str) -> PathBuf {
        self.directory.join(format!("{process}.log"))
    }

    pub(crate) fn open_log(&self, process: &str) -> anyhow::Result<File> {
        let path = self.log_path(process);
        File::options().create(true).append(true).mode(0o600).open(&path).with_context(|| path.display().to_string())
    }

    pub(crate) fn log_tail(&self, process: &str) -> String {
        const LINES: usize = 8;
        let text = component_base::files::read_text(self.log_path(process))
            .map_or_else(|error| error.to_string(), Option::unwrap_or_default);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LINES)..].join("\n")
    }
}

fn address(network: u8, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(NETWORKS[0], NETWORKS[1], network, host)
}

/// Reads a file of JSON. A missing one gives the default.
pub(crate) fn read_or_default<T: serde::de::DeserializeOwned + Default>(file: &Path) -> anyhow::Result<T> {
    let parsed = match fs::read(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(T::default()),
        read => read.and_then(|bytes| Ok(apimachinery::json::from_slice(&bytes)?)),
    };
    parsed.with_context(|| file.display().to_string())
}

/// Waits for the lock of a directory.
pub(crate) fn lock(directory: &Path) -> anyhow::Result<File> {
    let locked = File::open(directory).and_then(|file| file.lock().map(|()| file));
    locked.with_context(|| format!("locking {}", directory.display()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// It needs the migration.
    const FIRST_RECORD: &str = r#"{"name": "dev", "suffix": 1, "driver": "podman", "binary": "/coracle", "network": 2,
        "options": {"servers": 1, "agents": 1, "driver": null, "image": null, "server_flags": ["--config", "/a.yaml", "--debug"],
            "mount": [{"source": "/usr", "target": "/a", "is_read_only": true}]},
        "api_port": 6550, "registry_port": 5001, "token": "t", "proxies": {"HTTP_PROXY": "http://proxy.test"},
        "kubeconfig": "/nowhere", "earlier_contexts": []}"#;

    pub(crate) fn example(directory: &Path) -> DevCluster {
        fs::write(directory.join(FILE), FIRST_RECORD).unwrap();
        DevCluster::read(directory.to_owned()).unwrap()
    }

    #[test]
    fn a_record_of_the_first_version_keeps_its_nodes() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = example(directory.path());
        let agent = cluster.node("agent-1").unwrap();
        assert_eq!(agent.address, Ipv4Addr::new(198, 19, 2, 101));
        assert_eq!(agent.description.mounts[0].to_string(), "/usr:/a:ro");

        cluster.save().unwrap();
        let saved: serde_json::Value = read_or_default(&directory.path().join(FILE)).unwrap();
        assert_eq!(saved["description"]["nodes"].as_array().unwrap().len(), 2);
        assert!(saved["options"]["agents"].is_number() && saved["binary"].is_string(), "0.6.0 reads it");
        assert_eq!(saved["proxies"]["HTTP_PROXY"], "http://proxy.test");
    }
}

//! The record of a cluster, and what follows from it: its nodes, addresses and names.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use component_base::durable;
use config::dev::{DevClusterOptions, DevDriver};
use futures::future::LocalBoxFuture;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sorting::{CollectTree as _, Sort as _};

use crate::caller;
use crate::control::{self, NodeRequest};

const FILE: &str = "cluster.json";
/// The networks are 198.19.N.0/24. The range is set aside for test labs, so LANs and VPNs avoid it:
/// <https://www.rfc-editor.org/rfc/rfc2544#appendix-C.2.2>.
const NETWORKS: [u8; 2] = [198, 19];
/// On the servers.
pub(crate) const API_PORT: u16 = 6443;
const FIRST_API_PORT: u16 = 6550;
const FIRST_REGISTRY_PORT: u16 = 5001;
/// The last part of a node's address is its number plus one of these.
const SERVERS_FROM: u8 = 10;
const AGENTS_FROM: u8 = 100;
const PROXY_VARIABLES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DevCluster {
    #[serde(skip)]
    pub directory: PathBuf,
    pub name: String,
    /// Tells the cluster's containers and links from those of another user's cluster with the same name.
    pub(crate) suffix: u16,
    pub driver: DevDriver,
    pub options: DevClusterOptions,
    /// The binary that has created the cluster. Containers keep running the file with this path.
    pub(crate) binary: PathBuf,
    network: u8,
    /// On 127.0.0.1.
    pub api_port: u16,
    pub registry_port: u16,
    pub(crate) token: String,
    pub(crate) proxies: BTreeMap<String, String>,
    /// The caller's file.
    pub kubeconfig: PathBuf,
    /// The current contexts before this cluster's, the newest first.
    pub(crate) earlier_contexts: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct DevNode {
    pub name: String,
    pub is_server: bool,
    pub address: Ipv4Addr,
}

impl DevCluster {
    /// Chooses a free network and free ports, and creates the directory.
    pub(crate) async fn create(name: &str, driver: DevDriver, options: DevClusterOptions) -> anyhow::Result<Self> {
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

        let cluster = Self {
            directory: parent.join(name),
            name: name.to_owned(),
            suffix: rand::random(),
            driver,
            options,
            binary: std::env::current_exe()?,
            network: (0..=u8::MAX).find(is_free).context("this machine uses all networks of 198.19.0.0/16")?,
            api_port: free_port(FIRST_API_PORT, &others)?,
            registry_port: free_port(FIRST_REGISTRY_PORT, &others)?,
            token: pki::random_secret()?,
            proxies: PROXY_VARIABLES.into_iter().filter_map(proxy_variable).collect_tree(),
            kubeconfig: caller::kubeconfig()?,
            earlier_contexts: Vec::new(),
        };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&cluster.directory)?;
        cluster.save()?;
        Ok(cluster)
    }

    pub(crate) fn read(directory: PathBuf) -> anyhow::Result<Self> {
        let file = directory.join(FILE);
        let read = || anyhow::Ok(apimachinery::json::from_slice::<Self>(&fs::read(&file)?)?);
        let cluster = read().with_context(|| file.display().to_string())?;
        // Root removes directories by this name.
        ensure!(apimachinery::validation::is_dns1123_label(&cluster.name).is_empty(), "{} is damaged", file.display());
        Ok(Self { directory, ..cluster })
    }

    pub(crate) fn save(&self) -> anyhow::Result<()> {
        Ok(durable::write_private(&self.directory.join(FILE), &serde_json::to_vec_pretty(self)?)?)
    }

    /// The caller's clusters, by name.
    pub fn all() -> anyhow::Result<Vec<Self>> {
        let entries = fs::read_dir(caller::clusters_directory()?).into_iter().flatten().flatten();
        let mut directories: Vec<_> = entries.map(|entry| entry.path()).filter(|it| it.join(FILE).exists()).collect();
        directories.sort_stable();
        directories.into_iter().map(Self::read).collect()
    }

    pub fn find(name: &str) -> anyhow::Result<Option<Self>> {
        let directory = caller::clusters_directory()?.join(name);
        directory.join(FILE).exists().then(|| Self::read(directory)).transpose()
    }

    pub fn require(name: &str) -> anyhow::Result<Self> {
        Self::find(name)?.with_context(|| {
            let hint = if caller::is_root() { "without" } else { "with" };
            format!("there is no cluster {name}; see `coracle dev list`. One that was made {hint} sudo is only seen {hint} it")
        })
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
        format!("coracle-{}", self.name)
    }

    /// The host's address in the nodes' network.
    pub(crate) fn gateway(&self) -> Ipv4Addr {
        address(self.network, 1)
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
        let node = |is_server, number: u8| {
            let (role, from) = if is_server { ("server", SERVERS_FROM) } else { ("agent", AGENTS_FROM) };
            DevNode { name: format!("{role}-{number}"), is_server, address: address(self.network, from + number) }
        };
        let servers = (1..=self.options.servers).map(|number| node(true, number));
        servers.chain((1..=self.options.agents).map(|number| node(false, number))).collect()
    }

    pub fn node(&self, name: &str) -> anyhow::Result<DevNode> {
        let nodes = self.nodes();
        let Some(node) = nodes.iter().find(|node| node.name == name) else {
            let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
            bail!("the cluster {} has no node {name}; it has {}", self.name, names.join(", "));
        };
        Ok(node.clone())
    }

    pub async fn is_on(&self, node: &DevNode) -> bool {
        control::call::<()>(&self.directory, &node.name, &NodeRequest::Ping, control::ANSWER_LIMIT).await.is_ok()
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

    pub(crate) fn log_path(&self, process: &str) -> PathBuf {
        self.directory.join(format!("{process}.log"))
    }

    pub(crate) fn open_log(&self, process: &str) -> anyhow::Result<File> {
        let path = self.log_path(process);
        File::options().create(true).append(true).mode(0o600).open(&path).with_context(|| path.display().to_string())
    }

    pub(crate) fn log_tail(&self, process: &str) -> String {
        const LINES: usize = 8;
        let text = fs::read_to_string(self.log_path(process)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LINES)..].join("\n")
    }
}

fn address(network: u8, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(NETWORKS[0], NETWORKS[1], network, host)
}

fn proxy_variable(name: &str) -> Option<(String, String)> {
    let value = std::env::var(name).or_else(|_| std::env::var(name.to_lowercase())).ok()?;
    let host = value.rsplit('@').next()?.rsplit("//").next()?;
    if name != "NO_PROXY" && ["localhost", "127.", "[::1]"].iter().any(|own| host.starts_with(own)) {
        tracing::warn!("nodes cannot reach a proxy on this machine's loopback, so they do without {name}");
        return None;
    }
    Some((name.to_owned(), value))
}

fn free_port(first: u16, others: &[DevCluster]) -> anyhow::Result<u16> {
    let is_free = |port: &u16| {
        others.iter().all(|other| ![other.api_port, other.registry_port].contains(port))
            && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()
    };
    (first..first + 1000).find(is_free).with_context(|| format!("no port from {first} on is free on 127.0.0.1"))
}

/// Waits for the lock of a directory.
pub(crate) fn lock(directory: &Path) -> anyhow::Result<File> {
    let locked = File::open(directory).and_then(|file| file.lock().map(|()| file));
    locked.with_context(|| format!("locking {}", directory.display()))
}

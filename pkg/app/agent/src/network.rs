//! The node's pod network.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use client::{Informers, Recorder, Subscription, WatchScope};
use cni::BRIDGE;
use cni::firewall::Port;
use cni::perimeter::Entrances;
use component_base::Shutdown;
use component_base::clock::until_beat;
use component_base::durable;
use component_base::task::{spawn_blocking, supervise, supervise_to_end};
use families::PerFamily;
use host_firewall::ports::ThisNode;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use netlink::Event;
use overlay::Transport;
use tokio::sync::watch;

use crate::cni_directories::CniDirectories;
use crate::conditions::NodeConditionWriter;
use crate::node::LocalNode;

/// How long to wait for more changes of the machine after the first.
const SETTLE: Duration = Duration::from_millis(300);
/// The interval between two looks at the sysctls, most of which have no events.
const HOST_INTERVAL: Duration = Duration::from_secs(10);

/// Sets the transport with which the node starts. The overlay changes it when the servers order that.
pub fn restore_transport(node: &LocalNode) {
    let Ok(backend) = node.options.flannel_backend().parse() else { return };
    let mtu = if node.is_server { node.options.pod_mtu } else { None };
    let saved = overlay::saved_transport(&node.data_dir.join("agent"));
    node.pod_transport.send_replace(saved.unwrap_or(Transport { backend, previous: None, mtu }));
}

/// Configures the pod network as soon as the node has its pod CIDRs, and maintains the routes to other nodes' pods.
/// These are separate tasks, so that a node that cannot reach others still runs pods.
pub fn start_pods(
    node: &LocalNode,
    cni: &CniDirectories,
    informers: Informers,
    services: Informers,
    configured: &watch::Sender<Option<cni::NodeNetworkOptions>>,
    conditions: &NodeConditionWriter,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let options = &node.options;
    let agent_dir = node.data_dir.join("agent");
    let fault = conditions.follow_fault(failover::node_faults::POD_NETWORK_UNAVAILABLE);
    let closed_ports = conditions.follow_fault(failover::node_faults::PUBLISHED_PORTS_CLOSED);
    if node.has_other_plugin() {
        cni::replace_loopback_link(&cni.bin);
        cni::replace_loopback_link(&agent_dir.join("cni/bin"));
        let removal = overlay::remove(agent_dir, node.network.cluster_cidr);
        shutdown.spawn(async {
            let remove_all = async {
                spawn_blocking(cni::perimeter::remove).await??;
                anyhow::Ok(removal.await?)
            };
            if let Err(error) = remove_all.await {
                tracing::warn!(%error, "cannot remove Coracle's pod network");
            }
        });
        return Ok(());
    }

    // A server's value is the cluster's, which may change.
    let own_mtu = if node.is_server { None } else { options.pod_mtu };
    let backend: overlay::Backend = options.flannel_backend().parse().map_err(anyhow::Error::msg)?;
    let uplink = match &node.options.flannel_iface {
        Some(name) => overlay::Uplink::Interface(name.clone()),
        None if *node.ips.primary() == host::moves::OFFLINE => {
            overlay::Uplink::Addresses(IpAddr::from(Ipv4Addr::LOCALHOST).into())
        }
        None => overlay::Uplink::Addresses(node.ips),
    };
    let pods = node.saved_informers("host-firewall", informers.client().clone(), shutdown);
    let firewall = host_firewall(node, services, pods, closed_ports);
    let pod_network = PodNetwork {
        routed_networks: node.routed_networks.subscribe(),
        is_confined: node.is_confined.subscribe(),
        own_ports: firewall.own_ports.iter().copied().collect(),
        has_firewall_table: firewall.has_begun.subscribe(),
        node_name: node.name.clone(),
        bin_dir: cni.bin.clone(),
        conf_dir: cni.conf.clone(),
        data_dir: node.data_dir.join("agent/cni"),
        cluster_cidr: node.network.cluster_cidr,
        service_cidr: node.network.service_cidr,
        transport: node.pod_transport.subscribe(),
        own_mtu,
        uplink: uplink.clone(),
        configured: configured.clone(),
    };
    let client = informers.client();
    let config = overlay::Config {
        informers: node.saved_informers("overlay", client.clone(), shutdown),
        client: client.clone(),
        recorder: Recorder::new(client.clone(), "coracle-overlay", &node.name, shutdown),
        node_name: node.name.clone(),
        backend,
        is_backend_fixed: node.is_backend_fixed,
        own_mtu,
        uplink,
        external_ips: options.node_external_ip.clone(),
        wireguard_port: options.wireguard_port,
        cluster_cidr: node.network.cluster_cidr,
        bridge: BRIDGE,
        agent_dir,
        transport: node.pod_transport.clone(),
        fault,
    };
    supervise("host firewalls", shutdown, move || host_firewall::run(firewall.clone()));
    supervise("pod network", shutdown, move || pod_network.clone().follow(informers.clone()));
    let stop = shutdown.clone();
    supervise_to_end("overlay", shutdown, move || overlay::run(config.clone(), stop.clone()));
    Ok(())
}

fn host_firewall(
    node: &LocalNode,
    services: Informers,
    pods: Informers,
    fault: watch::Sender<Option<String>>,
) -> host_firewall::Config {
    let of_dns = [Port::tcp(dns::PORT), Port::udp(dns::PORT)];
    host_firewall::Config {
        services,
        pods,
        node: ThisNode {
            name: node.name.clone(),
            addresses: node.ips.iter().chain(&node.options.node_external_ip).copied().collect(),
            is_server: node.is_server,
            cluster_cidr: node.network.cluster_cidr,
        },
        service_cidr: node.network.service_cidr,
        own_ports: node.ports_for_pods.iter().copied().map(Port::tcp).chain(of_dns).collect(),
        data_dir: node.data_dir.join("agent/cni"),
        has_begun: watch::Sender::default(),
        fault,
    }
}

/// Configures the CNI plugin of this node.
#[derive(Clone)]
struct PodNetwork {
    node_name: String,
    bin_dir: PathBuf,
    conf_dir: PathBuf,
    data_dir: PathBuf,
    cluster_cidr: PerFamily<IpNet>,
    service_cidr: PerFamily<IpNet>,
    transport: watch::Receiver<Transport>,
    own_mtu: Option<u32>,
    uplink: overlay::Uplink,
    routed_networks: watch::Receiver<Vec<IpNet>>,
    is_confined: watch::Receiver<bool>,
    /// The ports of this process that pods may use.
    own_ports: Vec<Port>,
    has_firewall_table: watch::Receiver<bool>,
    /// Receives the settings whenever the node has set up other ranges, or the confinement changes.
    configured: watch::Sender<Option<cni::NodeNetworkOptions>>,
}

impl PodNetwork {
    fn transport(&self) -> Transport {
        self.transport.borrow().limited_to(self.own_mtu)
    }

    async fn follow(self, informers: Informers) -> anyhow::Result<()> {
        let mut changes = informers.get::<Node>(WatchScope::object("", &self.node_name)).subscribe();
        // After a reboot, pods can start before any server answers.
        let mut cidrs = match self.saved_cidrs() {
            Some(saved) => saved,
            None => other_cidrs(&mut changes, None).await?,
        };
        // Without that table, the pod network would refuse the clients of node ports and load balancers.
        self.has_firewall_table.clone().wait_for(|has_table| *has_table).await?;
        loop {
            cidrs = self.maintain(cidrs, &mut changes).await?;
        }
    }

    /// Configures the network, and repairs it after changes of the machine. Returns when the node has other ranges.
    async fn maintain(
        &self,
        cidrs: PerFamily<IpNet>,
        changes: &mut Subscription<Node>,
    ) -> anyhow::Result<PerFamily<IpNet>> {
        let mut rules = nft::RulesetWatch::open([])?;
        let mut links =
            netlink::Watch::open(|event| !matches!(event, Event::Link { name, .. } if name.starts_with("veth")))?;
        let mut forwarding = netlink::ForwardingWatch::open()?;
        let mut transports = self.transport.clone();
        let mut routed_networks = self.routed_networks.clone();
        let mut is_confined = self.is_confined.clone();
        let mut options = self.options(cidrs).await;
        configure(&options, &mut rules).await?;
        tracing::info!(pod_cidr = %cidrs, "configured the bridge and the CNI plugin for pods");
        self.announce(&options);
        self.save_cidrs(cidrs).await?;
        let mut due = Instant::now() + until_beat(HOST_INTERVAL);
        let mut have_links_changed = false;
        loop {
            tokio::select! {
                other = other_cidrs(changes, Some(cidrs)) => return other,
                () = rules.removed() => configure(&options, &mut rules).await?,
                Some(_) = links.next() => {
                    have_links_changed = true;
                    due = due.min(Instant::now() + SETTLE);
                }
                Ok(()) = transports.changed() => {
                    have_links_changed = true;
                    due = Instant::now();
                }
                Ok(()) = routed_networks.changed() => {
                    options.entrances = self.entrances();
                    run_blocking(cni::repair_bridge, &options).await?;
                }
                Ok(()) = is_confined.changed() => {
                    options.confinement = self.confinement();
                    run_blocking(cni::repair_bridge, &options).await?;
                    self.announce(&options);
                }
                () = forwarding.changed() => due = due.min(Instant::now() + SETTLE),
                () = tokio::time::sleep_until(due.into()) => {
                    if std::mem::take(&mut have_links_changed) {
                        let earlier_mtu = options.mtu;
                        // While the uplink is away, its last MTU stays.
                        options.mtu = overlay::pod_mtu(&self.uplink, self.transport(), cidrs.families()).await.unwrap_or(options.mtu);
                        options.entrances = self.entrances();
                        run_blocking(cni::repair_bridge, &options).await?;
                        // A pod that is starting now may still get the earlier MTU.
                        have_links_changed = options.mtu != earlier_mtu;
                    }
                    cni::set_sysctls(&options)?;
                    cni::restore_files(&options)?;
                    due = Instant::now() + until_beat(HOST_INTERVAL);
                }
            }
        }
    }

    fn announce(&self, options: &cni::NodeNetworkOptions) {
        let is_same = |known: &cni::NodeNetworkOptions| {
            known.pod_cidrs == options.pod_cidrs && known.confinement == options.confinement
        };
        if !self.configured.borrow().as_ref().is_some_and(is_same) {
            self.configured.send_replace(Some(options.clone()));
        }
    }

    async fn save_cidrs(&self, cidrs: PerFamily<IpNet>) -> anyhow::Result<()> {
        if self.saved_cidrs() == Some(cidrs) {
            return Ok(());
        }
        let file = self.saved_cidrs_file();
        let written = spawn_blocking(move || durable::write_private(&file, cidrs.to_string().as_bytes()));
        written.await?.context("saving the node's podCIDRs")
    }

    async fn options(&self, pod_cidrs: PerFamily<IpNet>) -> cni::NodeNetworkOptions {
        // Pods must run even without an uplink.
        let mtu = match overlay::pod_mtu(&self.uplink, self.transport(), pod_cidrs.families()).await {
            Ok(mtu) => mtu,
            Err(error) => {
                tracing::warn!(%error, "cannot find the link to other nodes; pods keep their MTU, or get the usual one");
                present_mtu().await.or(overlay::usual_pod_mtu(self.transport(), pod_cidrs.families()))
            }
        };
        cni::NodeNetworkOptions {
            bin_dir: self.bin_dir.clone(),
            conf_dir: self.conf_dir.clone(),
            data_dir: self.data_dir.clone(),
            pod_cidrs,
            cluster_cidr: self.cluster_cidr,
            service_cidr: Some(self.service_cidr),
            bridge: BRIDGE.into(),
            mtu,
            entrances: self.entrances(),
            confinement: self.confinement(),
        }
    }

    fn confinement(&self) -> Option<cni::Confinement> {
        self.is_confined.borrow().then(|| cni::Confinement { own_ports: self.own_ports.clone() })
    }

    fn entrances(&self) -> Entrances {
        Entrances {
            routed_networks: self.routed_networks.borrow().clone(),
            tunnels: overlay::tunnels(self.transport()),
        }
    }

    fn saved_cidrs_file(&self) -> PathBuf {
        self.data_dir.join("pod-cidr")
    }

    /// The podCIDRs of the last start, if the file exists and is valid.
    fn saved_cidrs(&self) -> Option<PerFamily<IpNet>> {
        std::fs::read_to_string(self.saved_cidrs_file()).ok()?.parse().ok()
    }
}

async fn configure(options: &cni::NodeNetworkOptions, rules: &mut nft::RulesetWatch) -> anyhow::Result<()> {
    run_blocking(cni::configure, options).await?;
    rules.set_places(cni::watched_rules(options.pod_cidrs.families()));
    Ok(())
}

/// The MTU of the pods that an earlier run has left.
async fn present_mtu() -> Option<u32> {
    Some(netlink::Netlink::open().ok()?.find(BRIDGE).await.ok()??.mtu)
}

async fn run_blocking(
    step: fn(&cni::NodeNetworkOptions) -> Result<(), cni::Error>,
    options: &cni::NodeNetworkOptions,
) -> anyhow::Result<()> {
    let options = options.clone();
    Ok(spawn_blocking(move || step(&options)).await??)
}

/// Waits until the node has other pod ranges than `current`.
async fn other_cidrs(
    changes: &mut Subscription<Node>,
    current: Option<PerFamily<IpNet>>,
) -> anyhow::Result<PerFamily<IpNet>> {
    while let Some(change) = changes.next().await {
        let Some(text) = change.new.as_ref().and_then(|node| pod_cidrs(node)) else { continue };
        let cidrs =
            text.parse().map_err(anyhow::Error::msg).with_context(|| format!("the node's podCIDRs {text:?}"))?;
        if current != Some(cidrs) {
            return Ok(cidrs);
        }
    }
    // Only a shutdown ends the changes.
    std::future::pending().await
}

/// The node's pod ranges, separated by commas, once it has them.
fn pod_cidrs(node: &Node) -> Option<String> {
    let spec = node.spec.as_ref()?;
    let all = spec.pod_cidrs.as_ref().filter(|all| !all.is_empty()).map(|all| all.join(","));
    all.or_else(|| spec.pod_cidr.clone())
}

//! The kubelet's configuration.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use client::{Client, Informers, WatchScope};
use component_base::Shutdown;
use component_base::task::supervise_to_end;
use config::NodeOptions;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::NodeAddress;
use kubelet::config::{CloudProvider, RuntimeChoice};
use kubelet::containerd::runtimes::LABEL_PREFIX;
use kubelet_base::machine::MachineInfo;
use kubelet_images::peers::ImagePeers;
use migrations::InertAddressFlags;

use crate::cni_directories::CniDirectories;
use crate::labels::{parse_label, parse_taint};
use crate::node::{KubeletTls, LocalNode};
use crate::pod_gate::PodGate;

/// The settings that the flags alone decide. Fails with all that cannot work on this machine.
pub fn configure(
    name: &str,
    options: &NodeOptions,
    data_dir: &Path,
    runtime: RuntimeChoice,
) -> anyhow::Result<kubelet::Config> {
    let agent = data_dir.join("agent");
    let mut config = kubelet::Config::new(name, agent.join("kubelet"), runtime);
    config.other_addresses = other_addresses(options);
    config.cloud = CloudProvider {
        is_external: options.cloud_provider.is_some(),
        has_chosen_addresses: options.node_ip.is_some()
            || crate::addresses::interface(options, &InertAddressFlags::read(data_dir)?).is_some(),
        provider_id: options.provider_id.clone(),
    };
    config.secrets.are_in_memory = true;
    config.images_dir = Some(agent.join("images"));
    config.static_pods_dir = options.pod_manifest_path.clone();
    config.node_labels = options.node_label.iter().map(|text| parse_label(text)).collect::<anyhow::Result<_>>()?;
    if let RuntimeChoice::Private(private) = &config.runtime {
        let labels =
            private.runtimes.iter().map(|handler| (format!("{LABEL_PREFIX}{}", handler.name), "true".to_owned()));
        config.node_labels.extend(labels);
    }
    config.node_taints = options.node_taint.iter().map(|text| parse_taint(text)).collect::<anyhow::Result<_>>()?;
    let grace = options.shutdown_grace()?;
    let switch = kubelet::shutdown::NodeShutdownState::default();
    config.node_shutdown = grace.map(|grace| kubelet::shutdown::ShutdownSettings { grace, switch, logind: true });
    if let Some(file) = &options.resolv_conf {
        config.resolv_conf =
            kubelet::ResolvConfSource::file(file).with_context(|| format!("--resolv-conf {}", file.display()))?;
    }
    config.max_pods = options.resources.max_pods;
    config.reservations = options.resources.reservations()?;
    config.eviction = options.resources.eviction();
    config.containers = options.containers.rules();
    config.pod_pids_max = options.containers.pod_pids_max();
    config.prefers_imported_images = options.images.prefer_imported_images;
    config.image_gc = options.images.collection();
    config.credential_providers = Arc::new(options.images.providers(data_dir)?);
    config.docker_config_files = kubelet_images::images::docker_config_files(&config.root_dir);
    let unmet =
        kubelet::preconditions::unmet(&config, &MachineInfo::read(&config.root_dir)?, options.containers.demands());
    if !unmet.is_empty() {
        bail!("{}", unmet.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n       "));
    }
    Ok(config)
}

fn other_addresses(options: &NodeOptions) -> Vec<NodeAddress> {
    let external = options.node_external_ip.iter().map(|address| ("ExternalIP", address.to_string()));
    let names = [("InternalDNS", &options.node_internal_dns), ("ExternalDNS", &options.node_external_dns)];
    let names = names.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.clone())));
    external.chain(names).map(|(kind, address)| NodeAddress { type_: kind.to_owned(), address }).collect()
}

/// What the kubelet needs of the cluster.
pub struct KubeletConnections<'a> {
    pub client: Client,
    pub policies: Option<network_policy::LocalPodAddresses>,
    /// Reads all Nodes, which a kubelet may not list.
    pub nodes: Informers,
    pub namespaces: Informers,
    pub cni: CniDirectories,
    pub tls: &'a KubeletTls,
}

/// Starts the kubelet. An agent knows its addresses and the cluster's network only now.
pub fn start(
    mut config: kubelet::Config,
    node: &LocalNode,
    to: KubeletConnections<'_>,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let clients = to.tls.clients.clone();
    let tls = pki::tls::server_config(&to.tls.identity, to.tls.clients.roots().clone())?;
    if node.is_server && !node.options.resources.has_reservation() {
        let capacity = MachineInfo::read(&config.root_dir)?.memory;
        config.reservations.kube.resources.memory = crate::server_memory::reserved_bytes(&node.data_dir, capacity);
    }
    config.node_labels.insert(network_policy::ENFORCED_LABEL.to_owned(), to.policies.is_some().to_string());
    if !node.has_other_plugin() {
        let recorder = client::Recorder::new(to.client.clone(), "coracle-cni", &node.name, shutdown);
        let families = node.network.cluster_cidr.families().collect();
        config.pod_network = Some(Arc::new(PodGate { policies: to.policies, recorder, cni: to.cni, families }));
    }
    config.is_confined = node.is_confined.subscribe();
    config.holds_pods_back = node.holds_pods_back.subscribe();
    config.client = Some(to.client);
    config.node_ips = node.ips.iter().copied().collect();
    config.cluster_dns = vec![*node.network.dns_addresses().primary()];
    config.cluster_domain = node.network.cluster_domain.clone();
    config.permits = Some(crate::permits::settings(&node.options, to.tls.for_guard.clone(), to.namespaces.clone()));
    config.ask_cluster = Some(crate::permits::ask_cluster);
    config.server = Some(kubelet::config::HttpsServerConfig {
        address: node.bind_address,
        port: node.options.kubelet_port,
        inlet: node.kubelet_inlet.clone(),
        tls: tls.into(),
        clients,
        certificates: vec![("server", to.tls.identity.clone()), ("client", to.tls.for_peers.1.clone())],
    });
    if let RuntimeChoice::Private(private) = &mut config.runtime {
        private.proxies = node.proxies();
    }
    if node.options.images.embedded_registry {
        config.image_peers = Some(image_peers(node, to.nodes, to.tls)?);
    }
    host::overcommit::allow();
    let stop = shutdown.clone();
    supervise_to_end("kubelet", shutdown, move || kubelet::run(config.clone(), stop.clone()));
    Ok(())
}

/// The other Ready nodes.
fn image_peers(node: &LocalNode, informers: Informers, tls: &KubeletTls) -> anyhow::Result<ImagePeers> {
    let (roots, identity) = &tls.for_peers;
    let own = node.name.clone();
    let nodes = informers.get::<reachability::Node>(WatchScope::all());
    let find = move || -> BoxFuture<'static, _> {
        let nodes = nodes.clone();
        let own = own.clone();
        Box::pin(async move {
            nodes.synced().await;
            let others = nodes.store().list().into_iter().filter(|other| client::Cached::name(&**other) != own);
            others.filter(|other| other.has_condition("Ready", "True")).filter_map(|other| other.kubelet()).collect()
        })
    };
    Ok(ImagePeers { tls: Arc::new(pki::tls::client_config(roots.clone(), Some(identity))?), find: Arc::new(find) })
}

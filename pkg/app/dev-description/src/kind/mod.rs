//! The file of kind. The nodes get kind's names, ranges, label and taint, because the manifests of projects rely on them.
//! See <https://kind.sigs.k8s.io/docs/user/configuration/>.

mod containerd;
mod kubeadm;

use std::net::Ipv4Addr;

use config::dev::{AGENTS_MAX, HostMount, PortMapping, PortProtocol, SERVERS_MAX};
use serde_json::Value;

use crate::description::{ClusterDescription, NodeDescription, NodeRole};
use crate::field::FileField;
use crate::foreign;
use crate::request::{ClusterRequest, FileContext, Manifest};
use crate::settings::NodeEditor;

/// kubeadm gives this label an empty value, and k3s the value `true`.
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
/// Claims that were written for kind name its class.
const STORAGE_CLASS: &str = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: standard}, \
    provisioner: rancher.io/local-path, volumeBindingMode: WaitForFirstConsumer}";
#[rustfmt::skip]
const KEYS: [&str; 11] = [
    "apiVersion", "kind", "name", "nodes", "networking", "featureGates", "runtimeConfig", "kubeadmConfigPatches",
    "kubeadmConfigPatchesJSON6902", "containerdConfigPatches", "containerdConfigPatchesJSON6902",
];
#[rustfmt::skip]
const NODE_KEYS: [&str; 7] =
    ["role", "image", "labels", "extraMounts", "extraPortMappings", "kubeadmConfigPatches", "kubeadmConfigPatchesJSON6902"];
#[rustfmt::skip]
const NETWORK_KEYS: [&str; 8] = [
    "ipFamily", "apiServerAddress", "apiServerPort", "podSubnet", "serviceSubnet", "disableDefaultCNI",
    "kubeProxyMode", "dnsSearch",
];

pub(crate) fn read(top: &FileField<'_>, context: &FileContext, request: &mut ClusterRequest) {
    let [_version, kind, name, nodes, networking, gates, versions, rest @ ..] = top.keys(KEYS);
    let [patches, json_patches, containerd_patches, containerd_json_patches] = rest;
    kind.expect("Cluster");
    request.name = foreign::cluster_name(&name, context);
    request.manifests.push(Manifest { name: "the StorageClass standard".to_owned(), text: STORAGE_CLASS.to_owned() });

    let Some(fields) = create_nodes(&nodes, request) else { return };
    read_networking(&networking, &mut request.description);
    let mut all = std::mem::take(&mut request.description.nodes);
    for (node, field) in all.iter_mut().zip(&fields) {
        for (gate, value) in gates.entries() {
            let argument = format!("feature-gates={gate}={}", value.is_true());
            NodeEditor::foreign(node, &value).set("kube-apiserver-arg", &argument);
        }
        for (version, value) in versions.entries() {
            NodeEditor::foreign(node, &value).set("runtime-config", &format!("{version}={}", value.is_true()));
        }
        kubeadm::apply(node, &patches, &json_patches, kubeadm::PatchScope::Cluster);
        read_node(node, field, context, request);
    }
    request.description.nodes = all;

    containerd::apply(&containerd_patches, request);
    if containerd_json_patches.is_set() {
        containerd_json_patches.refuse("write these changes as containerdConfigPatches");
    }
}

/// Returns the field of each node, in the order of the description.
fn create_nodes<'a>(nodes: &'a FileField<'a>, request: &mut ClusterRequest) -> Option<Vec<FileField<'a>>> {
    let fields = if nodes.is_set() { nodes.items() } else { vec![nodes.holding(&Value::Null)] };
    let (workers, servers): (Vec<_>, Vec<_>) =
        fields.into_iter().partition(|node| node.get("role").text() == Some("worker"));
    let (Ok(server_count @ 1..=SERVERS_MAX), Ok(worker_count @ ..=AGENTS_MAX)) =
        (u8::try_from(servers.len()), u8::try_from(workers.len()))
    else {
        return nodes
            .accept(Err(format!("expected 1 to {SERVERS_MAX} of control-plane, and up to {AGENTS_MAX} of worker")));
    };

    request.description = ClusterDescription::with_nodes(server_count, worker_count);
    for node in &mut request.description.nodes {
        let role = if node.role == NodeRole::Server { "control-plane" } else { "worker" };
        let number = if node.number == 1 { String::new() } else { node.number.to_string() };
        node.name = format!("{}-{role}{number}", request.name.as_deref().unwrap_or("kind"));
        if node.is_server() {
            node.labels.insert(CONTROL_PLANE.to_owned(), String::new());
        }
        if node.is_server() && worker_count > 0 {
            NodeEditor::foreign(node, nodes).taint(&format!("{CONTROL_PLANE}:NoSchedule"));
        }
    }
    Some([servers, workers].concat())
}

fn read_networking(networking: &FileField<'_>, description: &mut ClusterDescription) {
    let [family, api_address, api_port, pods, services, own_plugin, proxy_mode, search] = networking.keys(NETWORK_KEYS);
    description.api_address = api_address.address();
    description.api_port = api_port.port();
    description.dns_search = (!search.value.is_null()).then(|| search.host_names());

    let (pod_range, service_range) = match family.text() {
        None | Some("ipv4") => ("10.244.0.0/16", "10.96.0.0/16"),
        Some("dual") => ("10.244.0.0/16,fd00:10:244::/56", "10.96.0.0/16,fd00:10:96::/112"),
        Some(_) => return family.refuse("the nodes need IPv4; use ipv4 or dual"),
    };
    for node in &mut description.nodes {
        NodeEditor::own(node, &pods).set("cluster-cidr", pods.text().unwrap_or(pod_range));
        NodeEditor::own(node, &services).set("service-cidr", services.text().unwrap_or(service_range));
        if own_plugin.is_true() {
            NodeEditor::own(node, &own_plugin).set("flannel-backend", "none");
        }
        match proxy_mode.text() {
            None | Some("nftables") => {}
            Some("none") => NodeEditor::own(node, &proxy_mode).set("disable-kube-proxy", "true"),
            Some(_) => proxy_mode.leave_out("Services are always rules of nftables"),
        }
    }
}

fn read_node(node: &mut NodeDescription, field: &FileField<'_>, context: &FileContext, request: &mut ClusterRequest) {
    let [role, image, labels, mounts, ports, patches, json_patches] = field.keys(NODE_KEYS);
    if !matches!(role.text(), None | Some("control-plane" | "worker")) {
        role.refuse("expected control-plane or worker");
    }
    foreign::leave_out_version(&image);

    NodeEditor::foreign(node, &labels).add_labels();
    node.ports.extend(ports.items().iter().filter_map(read_port));
    for item in mounts.items() {
        if let Some(mount) = read_mount(&item, context, request) {
            node.add_mount(mount, &item);
        }
    }
    kubeadm::apply(node, &patches, &json_patches, kubeadm::PatchScope::Node);
}

fn read_port(field: &FileField<'_>) -> Option<PortMapping> {
    let [on_node, on_host, address, protocol] = field.keys(["containerPort", "hostPort", "listenAddress", "protocol"]);
    Some(PortMapping {
        host: (address.address().unwrap_or(Ipv4Addr::LOCALHOST.into()), on_host.port().unwrap_or(0)).into(),
        node_port: on_node.accept(on_node.port().ok_or("expected a port from 1 to 65535"))?,
        protocol: protocol.accept(protocol.text().map_or(Ok(PortProtocol::Tcp), str::parse))?,
    })
}

fn read_mount(field: &FileField<'_>, context: &FileContext, request: &mut ClusterRequest) -> Option<HostMount> {
    let [source, target, read_only, relabel, propagation] =
        field.keys(["hostPath", "containerPath", "readOnly", "selinuxRelabel", "propagation"]);
    relabel.leave_out("Coracle does not change the labels of your files");

    let mut mount =
        foreign::docker_mount(source.required().text()?, target.required().text()?, field, context, request)?;
    mount.is_read_only = read_only.is_true();
    match propagation.text() {
        None | Some("None") => {}
        Some("HostToContainer") => foreign::follow_host(&mut mount, false, &propagation),
        Some("Bidirectional") => foreign::follow_host(&mut mount, true, &propagation),
        Some(_) => propagation.refuse("expected None, HostToContainer or Bidirectional"),
    }
    Some(mount)
}

//! The file of k3d, from v1alpha2 to v1alpha5. The nodes get k3d's names.
//! See <https://k3d.io/stable/usage/configfile/>.

mod filters;
mod options;
mod paths;
mod variables;

use config::dev::{AGENTS_MAX, SERVERS_MAX};

pub(crate) use self::variables::expand_variables;
use crate::description::ClusterDescription;
use crate::field::FileField;
use crate::foreign;
use crate::own_file::{read_ports, read_registries};
use crate::request::{ClusterRequest, FileContext};
use crate::settings::NodeEditor;

/// The port of a registry within k3d's network.
const REGISTRY_PORT: u16 = 5000;
#[rustfmt::skip]
const KEYS: [&str; 19] = [
    "apiVersion", "kind", "metadata", "name", "servers", "agents", "image", "network", "subnet", "token", "labels",
    "kubeAPI", "ports", "volumes", "files", "env", "hostAliases", "registries", "options",
];

pub(crate) fn read(top: &FileField<'_>, context: &FileContext, request: &mut ClusterRequest) {
    let [_version, kind, metadata, old_name, servers, agents, image, network, subnet, token, labels, rest @ ..] =
        top.keys(KEYS);
    let [api, ports, volumes, files, environment, aliases, registries, options] = rest;
    let [name] = metadata.keys(["name"]);
    kind.expect("Simple");
    foreign::leave_out_version(&image);
    network.leave_out("each cluster has a network of its own");
    subnet.leave_out("each cluster has a network in 198.19.0.0/16");
    token.leave_out("each cluster has a random token");
    labels.leave_out(options::NO_CONTAINER_OPTIONS);

    request.name = foreign::cluster_name(if name.is_set() { &name } else { &old_name }, context);
    let prefix = format!("k3d-{}", request.name.as_deref().unwrap_or("k3s-default"));
    let description = &mut request.description;
    *description = ClusterDescription::with_nodes(
        servers.count(1..=SERVERS_MAX).unwrap_or(1),
        agents.count(0..=AGENTS_MAX).unwrap_or(0),
    );
    for node in &mut description.nodes {
        node.name = format!("{prefix}-{}-{}", node.role.name(), node.number - 1);
    }

    read_api(&api, description);
    for item in ports.items() {
        read_port(&item, description);
    }
    for item in environment.items() {
        read_variable(&item, description);
    }
    for item in aliases.items() {
        let [address, names] = item.keys(["ip", "hostnames"]);
        if let Some(address) = address.required().address() {
            description.hosts.extend(names.host_names().into_iter().map(|name| (name, address)));
        }
    }
    for item in volumes.items() {
        paths::read_volume(&item, context, request);
    }
    for item in files.items() {
        paths::read_file(&item, context, request);
    }
    read_all_registries(&registries, &prefix, context, request);
    options::read(&options, request);
}

fn read_api(api: &FileField<'_>, description: &mut ClusterDescription) {
    let [name, address, port] = api.keys(["host", "hostIP", "hostPort"]);
    description.api_address = address.address();
    description.api_port = port.port();
    for node in &mut description.nodes {
        NodeEditor::own(node, &name).set_all("tls-san", &name.texts());
    }
}

fn read_port(item: &FileField<'_>, description: &mut ClusterDescription) {
    let [port, filters] = item.keys(["port", "nodeFilters"]);
    let ports = read_ports(port.required());
    if filters::leads_to_all(&filters) {
        return description.ports.extend(ports);
    }
    for node in filters::chosen(&filters, &mut description.nodes) {
        node.ports.extend(&ports);
    }
}

/// k3s reads some settings from variables.
fn read_variable(item: &FileField<'_>, description: &mut ClusterDescription) {
    let [variable, filters] = item.keys(["envVar", "nodeFilters"]);
    let Some(text) = variable.required().text() else { return };
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    for node in filters::chosen(&filters, &mut description.nodes) {
        match name.strip_prefix("K3S_") {
            Some("KUBECONFIG_OUTPUT" | "KUBECONFIG_MODE") => variable.leave_out("`up` writes your kubeconfig"),
            Some(key) => NodeEditor::foreign(node, &variable).set(&key.to_lowercase().replace('_', "-"), value),
            None => drop(node.environment.insert(name.to_owned(), value.to_owned())),
        }
    }
}

fn read_all_registries(registries: &FileField<'_>, prefix: &str, context: &FileContext, request: &mut ClusterRequest) {
    let [create, used, file] = registries.keys(["create", "use", "config"]);
    let description = &mut request.description;
    description.registries = read_registries(&file, &context.working_directory);

    let default_name = format!("{prefix}-registry");
    let created = match create.value.is_object() {
        true => read_created_registry(&create, default_name, description),
        false => create.is_true().then_some(default_name),
    };
    for name in created.iter().flat_map(|name| container_names(name)) {
        description.registry_names.extend([format!("{name}:{REGISTRY_PORT}"), name]);
    }
    foreign::redirect_container_mirrors(request, &file);

    for text in used.texts() {
        let (host, port) = foreign::host_and_port(&text).unwrap_or((&text, REGISTRY_PORT));
        for name in container_names(host) {
            foreign::use_local_registry(request, &format!("{name}:{port}"), port);
            foreign::use_local_registry(request, &format!("{name}:{REGISTRY_PORT}"), port);
        }
    }
}

/// Returns the name for the cluster's registry, or `None` for a cache of another registry.
fn read_created_registry(
    create: &FileField<'_>,
    default_name: String,
    description: &mut ClusterDescription,
) -> Option<String> {
    let [name, address, port, image, proxy, volumes, _same_port] =
        create.keys(["name", "host", "hostPort", "image", "proxy", "volumes", "enforcePortMatch"]);
    image.leave_out("the registry is a part of Coracle");
    volumes.leave_out("the registry keeps its images in the cluster's directory");
    proxy.leave_out("the registry is no cache; nodes pull from the source");
    if !matches!(address.text(), Some("127.0.0.1" | "localhost")) {
        address.leave_out("the registry has no login, and listens only on 127.0.0.1");
    }

    description.registry_port = port.port();
    if proxy.is_set() {
        return None;
    }
    name.text().map_or(Some(default_name), |text| name.host_name(text))
}

/// k3d knows a registry with and without its prefix.
fn container_names(name: &str) -> [String; 2] {
    let bare = name.strip_prefix("k3d-").unwrap_or(name);
    [bare.to_owned(), format!("k3d-{bare}")]
}

//! Coracle's own file. It can express every description.

use std::path::Path;

use clap::ValueEnum as _;
use config::dev::{AGENTS_MAX, DevDriver, HostMount, PortMapping, PortRange, SERVERS_MAX, parse_name};
use serde_json::{Map, Value, json};

use crate::description::{ClusterDescription, NodeDescription, NodeRole};
use crate::field::{FileField, parse_yaml};
use crate::request::{ClusterRequest, FileContext, read_named};
use crate::settings::{NodeEditor, is_setting};

pub(crate) const API_VERSION: &str = "coracle.io/v1";
pub(crate) const KIND: &str = "DevCluster";
#[rustfmt::skip]
const KEYS: [&str; 24] = [
    "apiVersion", "kind", "name", "driver", "image", "servers", "agents", "nodes", "ports", "api", "registry", "registries",
    "containerd", "host-services", "hosts", "dns-search", "server-flags", "manifests",
    "labels", "taints", "mounts", "settings", "env", "files",
];

pub(crate) fn read(top: &FileField<'_>, context: &FileContext, request: &mut ClusterRequest) {
    if let Some((_, field)) = top.split(KEYS).1.iter().find(|(key, _)| *key != "server" && is_setting(key)) {
        return field.refuse("the settings of servers and agents belong below the key `settings`");
    }
    let [_version, kind, name, driver, image, servers, agents, nodes, rest @ ..] = top.keys(KEYS);
    let [ports, api, registry, registries, containerd, host_services, hosts, dns_search, rest @ ..] = rest;
    let [server_flags, manifests, of_all_nodes @ ..] = rest;
    let [api_address, api_port] = api.keys(["address", "port"]);
    let [registry_port, registry_names] = registry.keys(["port", "names"]);
    kind.expect(KIND);

    let parse_driver = |text| DevDriver::from_str(text, true).map_err(|_| "expected docker, podman or namespaces");
    let servers = servers.count(1..=SERVERS_MAX).unwrap_or(1);
    let mut description = ClusterDescription {
        api_address: api_address.address(),
        api_port: api_port.port(),
        registry_port: registry_port.port(),
        registries: read_registries(&registries, &context.file_directory),
        containerd: containerd.items().iter().filter(|item| item.toml().is_some()).flat_map(FileField::texts).collect(),
        dns_search: (!dns_search.value.is_null()).then(|| dns_search.host_names()),
        server_flags: server_flags.texts(),
        driver: driver.text().and_then(|text| driver.accept(parse_driver(text))),
        image: image.text().map(str::to_owned),
        ..ClusterDescription::with_nodes(servers, agents.count(0..=AGENTS_MAX).unwrap_or(0))
    };
    description.ports.extend(read_ports(&ports));
    description.registry_names.extend(registry_names.texts());
    description.host_services.extend(host_services.items().iter().filter_map(FileField::port));
    for (host, address) in hosts.entries() {
        description.hosts.extend(address.host_name(host).zip(address.required().address()));
    }
    for node in &mut description.nodes {
        read_node(node, &of_all_nodes, context);
    }
    read_single_nodes(&nodes, &mut description, context);

    request.name = name.text().and_then(|text| name.accept(parse_name(text)));
    request.description = description;
    for item in manifests.items() {
        let Some(path) = item.text().map(|path| context.file_directory.join(context.expand_home(path))) else {
            continue;
        };
        let files =
            if path.is_dir() { item.accept(addons::files::list(&path)).unwrap_or_default().files } else { vec![path] };
        for file in files {
            if let Some(text) = read_named(&file, &item) {
                request.add_manifest(file.display().to_string(), text, &item);
            }
        }
    }
}

fn read_single_nodes(nodes: &FileField<'_>, description: &mut ClusterDescription, context: &FileContext) {
    for (slot, field) in nodes.entries() {
        let Some(node) = description.nodes.iter_mut().find(|node| node.slot() == slot) else {
            field.refuse("no such node; `servers` and `agents` give the nodes server-1, agent-1 and so on");
            continue;
        };
        let [name, ports, rest @ ..] =
            field.keys(["name", "ports", "labels", "taints", "mounts", "settings", "env", "files"]);
        if let Some(text) = name.text() {
            if let Some(problem) = apimachinery::validation::is_dns1123_label(text).first() {
                name.refuse(problem);
            }
            node.name = text.to_owned();
        }
        node.ports.extend(read_ports(&ports));
        read_node(node, &rest, context);
    }
}

fn read_node(node: &mut NodeDescription, fields: &[FileField<'_>; 6], context: &FileContext) {
    let [labels, taints, mounts, settings, environment, files] = fields;
    NodeEditor::own(node, labels).add_labels();
    for taint in taints.texts() {
        NodeEditor::own(node, taints).taint(&taint);
    }
    for item in mounts.items() {
        let parse = |text| item.accept(HostMount::parse(&context.expand_home(text), &context.file_directory));
        if let Some(mount) = item.text().and_then(parse) {
            node.add_mount(mount, &item);
        }
    }
    for (key, field) in settings.entries() {
        NodeEditor::own(node, &field).set_all(key, &field.texts());
    }
    for (name, value) in environment.entries() {
        node.environment.insert(name.to_owned(), value.text().unwrap_or_default().to_owned());
    }
    for (path, content) in files.entries() {
        add_file(node, path.as_ref(), content.text().unwrap_or_default(), &content);
    }
}

pub(crate) fn add_file(node: &mut NodeDescription, path: &Path, text: &str, source: &FileField<'_>) {
    // The path follows the rules for the target of a mount.
    if let Some(checked) = source.accept(HostMount::new(path.to_owned(), path)) {
        node.files.insert(checked.target, text.to_owned());
    }
}

pub(crate) fn read_ports(field: &FileField<'_>) -> Vec<PortMapping> {
    let ranges = field.items().into_iter().filter_map(|item| item.accept(item.text()?.parse::<PortRange>()));
    ranges.flat_map(|range| range.0).collect()
}

/// The field has the keys of a `registries.yaml`, its text, or its path.
pub(crate) fn read_registries(field: &FileField<'_>, directory: &Path) -> Value {
    let parse = |text: &str| field.accept(parse_yaml(text));
    let tree = match field.value.as_str() {
        None => Some(field.value.clone()),
        Some(text) if text.is_empty() || text.contains('\n') => parse(text),
        Some(path) => read_named(&directory.join(path), field).and_then(|text| parse(&text)),
    };
    let tree = tree.unwrap_or_default();
    // A node checks the values, because they name its files.
    for section in field.holding(&tree).keys(["mirrors", "configs", "auths"]) {
        section.entries();
    }
    tree
}

/// Writes a file that gives this description again.
pub fn to_yaml(name: &str, description: &ClusterDescription) -> std::io::Result<String> {
    let shared = description.shared_by_nodes();
    let mut nodes = Map::new();
    for node in &description.nodes {
        let mut own = node.clone();
        own.mounts.retain(|mount| !shared.mounts.contains(mount));
        own.settings.retain(|key, _| !shared.settings.contains_key(key));
        own.environment.retain(|name, _| !shared.environment.contains_key(name));
        let keys = json!({
            "name": (own.name != own.slot()).then_some(&own.name),
            "labels": own.labels, "taints": own.taints, "ports": texts(&own.ports), "mounts": texts(&own.mounts),
            "settings": own.settings, "env": own.environment, "files": own.files,
        });
        nodes.insert(node.slot(), without_empty(keys));
    }

    let mut all = without_empty(json!({
        "apiVersion": API_VERSION, "kind": KIND, "name": name, "driver": description.driver, "image": description.image,
        "servers": description.count(NodeRole::Server), "agents": description.count(NodeRole::Agent),
        "nodes": without_empty(nodes.into()),
        "ports": texts(&description.ports),
        "api": without_empty(json!({"address": description.api_address, "port": description.api_port})),
        "registry": without_empty(json!({"port": description.registry_port, "names": description.registry_names})),
        "registries": description.registries, "containerd": description.containerd,
        "host-services": description.host_services, "hosts": description.hosts, "server-flags": description.server_flags,
        "mounts": texts(&shared.mounts), "settings": shared.settings, "env": shared.environment,
    }));
    // An empty list has a meaning here.
    all["dns-search"] = json!(description.dns_search);

    let sections = KEYS.into_iter().filter(|key| !all[key].is_null());
    let sections = sections.map(|key| Map::from_iter([(key.to_owned(), all[key].clone())]));
    sections.map(|section| serde_saphyr::to_string(&section).map_err(std::io::Error::other)).collect()
}

fn texts(items: impl IntoIterator<Item: ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn without_empty(mut map: Value) -> Value {
    if let Some(entries) = map.as_object_mut() {
        entries.retain(|_, value| ![Value::Null, json!([]), json!({})].contains(value));
    }
    map
}

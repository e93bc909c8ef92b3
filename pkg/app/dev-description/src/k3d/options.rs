//! The section `options` of k3d's file.

use std::time::Duration;

use super::filters;
use crate::description::NodeDescription;
use crate::field::FileField;
use crate::request::ClusterRequest;
use crate::settings::NodeEditor;

pub(super) const NO_CONTAINER_OPTIONS: &str = "nodes take no options for their containers";
#[rustfmt::skip]
const TOOL_KEYS: [&str; 7] = [
    "wait", "timeout", "disableRollback", "loadbalancer", "disableHostIPInjection", "disableLoadbalancer",
    "disableImageVolume",
];

pub(super) fn read(options: &FileField<'_>, request: &mut ClusterRequest) {
    let [tool, k3s, kubeconfig, runtime] = options.keys(["k3d", "k3s", "kubeconfig", "runtime"]);
    read_tool(&tool, request);
    read_k3s(&k3s, &mut request.description.nodes);

    for field in kubeconfig.keys(["updateDefaultKubeconfig", "switchCurrentContext"]) {
        if field.boolean() == Some(false) {
            field.note(
                "left out, because kubectl reaches the cluster after every `up`; KUBECONFIG can name another file",
            );
        }
    }
    for (_, field) in runtime.entries() {
        field.leave_out(NO_CONTAINER_OPTIONS);
    }
}

fn read_tool(tool: &FileField<'_>, request: &mut ClusterRequest) {
    // A cluster never has a container that balances, or a volume for imports.
    let [wait, timeout, retain, balancer, no_host_name, _no_balancer, _no_image_volume] = tool.keys(TOOL_KEYS);
    balancer.leave_out("Coracle forwards the ports without nginx");
    no_host_name.leave_out("the host always has a name");
    request.is_retained = retain.is_true();

    if let Some(text) = timeout.text().filter(|text| *text != "0") {
        let nanos = apimachinery::duration::parse_go_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
        let nanos = timeout.accept(nanos.ok_or("expected a duration such as 60s"));
        request.wait = nanos.filter(|nanos| *nanos > 0).map(Duration::from_nanos);
    }
    if wait.boolean() == Some(false) {
        request.wait = Some(Duration::ZERO);
    }
}

fn read_k3s(k3s: &FileField<'_>, nodes: &mut [NodeDescription]) {
    let [arguments, labels, of_servers, of_agents] =
        k3s.keys(["extraArgs", "nodeLabels", "extraServerArgs", "extraAgentArgs"]);
    for item in labels.items() {
        let [label, filters] = item.keys(["label", "nodeFilters"]);
        for node in filters::chosen(&filters, nodes) {
            NodeEditor::own(node, &label).set_all("node-label", &label.required().texts());
        }
    }

    let mut filtered = Vec::new();
    for item in arguments.items() {
        let [argument, filters] = item.keys(["arg", "nodeFilters"]);
        filtered.extend(filters::chosen(&filters, nodes).into_iter().map(|node| (node.slot(), argument.clone())));
    }
    for node in nodes {
        let mut own = if node.is_server() { of_servers.items() } else { of_agents.items() };
        own.extend(filtered.iter().filter(|(slot, _)| *slot == node.slot()).map(|(_, argument)| argument.clone()));
        apply_arguments(node, &own);
    }
}

/// A value follows its flag after `=`, after a space, or as the next argument.
fn apply_arguments(node: &mut NodeDescription, arguments: &[FileField<'_>]) {
    let mut words = Vec::new();
    for field in arguments {
        let text = field.required().text().unwrap_or_default();
        let split = field.accept(shlex::split(text).ok_or("a quotation mark is not closed"));
        words.extend(split.into_iter().flatten().map(|word| (word, field)));
    }

    let mut words = words.iter().peekable();
    while let Some((word, field)) = words.next() {
        if !word.starts_with('-') {
            field.refuse("expected a flag such as --disable=traefik");
            continue;
        }
        let flag = word.trim_start_matches('-');
        let next_value =
            || (flag, words.next_if(|(next, _)| !next.starts_with('-')).map_or("true", |(next, _)| next.as_str()));
        let (key, value) = flag.split_once('=').unwrap_or_else(next_value);
        NodeEditor::foreign(node, field).set(if key == "no-deploy" { "disable" } else { key }, value);
    }
}

//! Turns patches of kubeadm's configuration into a node's settings.
//! See <https://kubernetes.io/docs/reference/config-api/kubeadm-config.v1beta4/>.

use std::path::Path;

use apimachinery::patch::{Pointer, Token};
use serde_json::{Map, Value};

use crate::description::NodeDescription;
use crate::field::{FileField, parse_yaml};
use crate::foreign;
use crate::settings::{NodeEditor, SettingOrigin};

/// Where the file has a patch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PatchScope {
    Cluster,
    Node,
}

pub(super) fn apply(
    node: &mut NodeDescription,
    patches: &FileField<'_>,
    json_patches: &FileField<'_>,
    scope: PatchScope,
) {
    for item in patches.items() {
        for document in item.text().unwrap_or_default().split("\n---") {
            let Some(tree) = item.accept(parse_yaml(document)).filter(|tree| !tree.is_null()) else { continue };
            let patch = item.holding(&tree);
            apply_document(node, &patch.get("kind"), &patch, scope);
        }
    }

    for item in json_patches.items() {
        let [_group, _version, kind, patch] = item.keys(["group", "version", "kind", "patch"]);
        let Some(operations) = patch.required().text().and_then(|text| patch.accept(parse_yaml(text))) else {
            continue;
        };
        for operation in patch.holding(&operations).items() {
            if let Some(tree) = as_merge_patch(&operation) {
                apply_document(node, &kind, &operation.holding(&tree), scope);
            }
        }
    }
}

fn as_merge_patch(operation: &FileField<'_>) -> Option<Value> {
    let [verb, path, value] = operation.keys(["op", "path", "value"]);
    if !matches!(verb.text(), Some("add" | "replace")) {
        return verb.accept(Err("only add and replace are supported"));
    }

    let pointer = path.accept(Pointer::parse(path.required().text()?))?;
    let wrap = |inner, key: Token<'_>| match key.to_index() {
        Ok(_) => Value::Array(vec![inner]),
        Err(_) => Map::from_iter([(key.decoded().into_owned(), inner)]).into(),
    };
    Some(Vec::from_iter(pointer.tokens()).into_iter().rfold(value.value.clone(), wrap))
}

fn apply_document(node: &mut NodeDescription, kind: &FileField<'_>, patch: &FileField<'_>, scope: PatchScope) {
    let Some(kind) = kind.required().text() else { return };
    let is_first = node.is_server() && node.number == 1;
    let is_for_others = match kind {
        "InitConfiguration" => !is_first,
        "JoinConfiguration" => is_first,
        "ClusterConfiguration" => !node.is_server(),
        _ => false,
    };
    if is_for_others {
        if scope == PatchScope::Node {
            patch.note(format!("left out, because kind does not use the {kind} of this node either"));
        }
        return;
    }

    for (key, field) in patch.split(["apiVersion", "kind", "metadata"]).1 {
        match (kind, key) {
            ("InitConfiguration" | "JoinConfiguration", "nodeRegistration") => registration(node, &field),
            ("InitConfiguration", "skipPhases") => skip_phases(node, &field),
            ("ClusterConfiguration", "apiServer") => component(node, "kube-apiserver-arg", &field),
            ("ClusterConfiguration", "controllerManager") => component(node, "kube-controller-manager-arg", &field),
            ("ClusterConfiguration", "scheduler") => component(node, "kube-scheduler-arg", &field),
            ("ClusterConfiguration", "networking") => networking(node, &field),
            ("ClusterConfiguration", "kubernetesVersion") => foreign::leave_out_version(&field),
            ("ClusterConfiguration", "etcd") => field.leave_out("Coracle's store is not etcd"),
            ("KubeletConfiguration", _) => NodeEditor::foreign(node, &field).set_kubelet_field(key),
            _ => decline([(key, field)]),
        }
    }
}

fn decline<'a>(fields: impl IntoIterator<Item = (&'a str, FileField<'a>)>) {
    for (key, field) in fields {
        // A protection may also be among the keys below, as after a wrong indentation.
        let below = if field.value.is_string() { String::new() } else { field.value.to_string() };
        SettingOrigin::Foreign.decline(&format!("{key} {below}"), "Coracle has no such setting", &field);
    }
}

fn registration(node: &mut NodeDescription, field: &FileField<'_>) {
    let ([name, arguments, taints], others) = field.split(["name", "kubeletExtraArgs", "taints"]);
    decline(others);
    match name.text() {
        Some(text) if apimachinery::validation::is_dns1123_label(text).is_empty() => node.name = text.to_owned(),
        _ => name.leave_out("the name of a node must be a DNS label"),
    }

    // The list replaces the taint of the control plane.
    if !taints.value.is_null() {
        node.taints.clear();
    }
    for taint in taints.items() {
        let [key, value, effect] = taint.keys(["key", "value", "effect"]).map(|part| part.text().unwrap_or_default());
        NodeEditor::foreign(node, &taint).taint(&format!("{key}={value}:{effect}"));
    }
    for (name, value) in extra_arguments(&arguments) {
        NodeEditor::foreign(node, &value).set("kubelet-arg", &format!("{name}={}", value.text().unwrap_or_default()));
    }
}

/// Since v1beta4 they are a list; before, they were a map.
fn extra_arguments<'a>(field: &FileField<'a>) -> Vec<(&'a str, FileField<'a>)> {
    if !field.value.is_array() {
        return field.entries();
    }
    let pairs = field.items().into_iter().map(|item| item.keys(["name", "value"]));
    pairs.filter_map(|[name, value]| Some((name.required().text()?, value))).collect()
}

fn component(node: &mut NodeDescription, setting: &str, field: &FileField<'_>) {
    let ([arguments, volumes, names], others) = field.split(["extraArgs", "extraVolumes", "certSANs"]);
    decline(others);
    NodeEditor::foreign(node, &names).set_all("tls-san", &names.texts());

    // Here the component runs on the node itself, so it finds its files at the sources of the volumes.
    let volumes = volumes.items();
    let on_node = |path: &str| {
        volumes.iter().find_map(|volume| {
            let rest = Path::new(path).strip_prefix(volume.get("mountPath").text()?).ok()?;
            Some(Path::new(volume.get("hostPath").text()?).join(rest).components().as_path().display().to_string())
        })
    };
    for (name, value) in extra_arguments(&arguments) {
        let text = value.text().unwrap_or_default();
        NodeEditor::foreign(node, &value).set(setting, &format!("{name}={}", on_node(text).as_deref().unwrap_or(text)));
    }
}

fn networking(node: &mut NodeDescription, field: &FileField<'_>) {
    let (fields, others) = field.split(["podSubnet", "serviceSubnet", "dnsDomain"]);
    decline(others);
    for (field, key) in fields.iter().zip(["cluster-cidr", "service-cidr", "cluster-domain"]) {
        NodeEditor::own(node, field).set_all(key, &field.texts());
    }
}

fn skip_phases(node: &mut NodeDescription, field: &FileField<'_>) {
    for phase in field.items() {
        match phase.text() {
            Some("addon/kube-proxy") => NodeEditor::own(node, &phase).set("disable-kube-proxy", "true"),
            Some("addon/coredns") => NodeEditor::own(node, &phase).set("disable", "coredns"),
            _ => phase.leave_out("Coracle does not run kubeadm"),
        }
    }
}

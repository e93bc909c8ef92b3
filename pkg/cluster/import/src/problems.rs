//! What will not work in the new cluster as it did in the old one, each with its remedy.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{items, text};
use component_base::manual::ManualPage;
use serde_json::Value;
use workload_needs::{NodeConstraint, PodVolume, pod_spec, pod_template};

use crate::cluster::describe;
use crate::inventory::{Inventory, group_of};
use crate::selection::{SYSTEM, annotation};
use crate::{failure_policy, volumes};

pub const ADD_ONS_PAGE: ManualPage = ManualPage("docs/reference/add-ons.md");
const TRAEFIK_GROUPS: [&str; 2] = ["traefik.io", "traefik.containo.us"];

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct ImportProblem {
    pub subject: String,
    pub problem: String,
    pub remedy: String,
}

impl ImportProblem {
    pub(crate) fn of(object: &Value, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { subject: describe(object), problem: problem.into(), remedy: remedy.into() }
    }
}

pub fn real_traefik() -> String {
    format!("install the real Traefik, as {} shows", ManualPage("docs/from-k3s.md"))
}

/// `objects` are those of the users, whether the import or Git brings them.
pub fn find(old: &Inventory, objects: &[&Value], new_nodes: &[Value]) -> Vec<ImportProblem> {
    let classes: Vec<_> = objects.iter().copied().filter(|object| object.kind() == "IngressClass").collect();
    let has_traefik = classes.iter().any(|class| class.str_at("spec/controller").starts_with("traefik.io/"));
    let mut problems = of_k3s(old);
    for object in objects {
        match (group_of(object.api_version()), object.kind()) {
            (group, _) if TRAEFIK_GROUPS.contains(&group) && !has_traefik => {
                problems.push(ImportProblem::of(
                    object,
                    "Coracle's gateway does not read Traefik's own kinds",
                    real_traefik(),
                ));
            }
            ("networking.k8s.io", "Ingress") => problems.extend(of_ingress(object, &classes)),
            ("", "Service") => problems.extend(of_service(object, !classes.is_empty())),
            ("", "Secret") if object["type"] == "kubernetes.io/service-account-token" => {
                problems.push(ImportProblem::of(
                    object,
                    "it gets a new token",
                    "give that to the programs outside of the cluster",
                ));
            }
            ("helm.cattle.io", _) => {
                problems.extend(of_helm(object, has_traefik).into_iter().chain(of_failure_policy(object)))
            }
            ("apps" | "batch", _) | ("", "Pod" | "ReplicationController") => {
                problems.extend(of_workload(object, new_nodes))
            }
            _ => {}
        }
    }
    problems
}

fn of_k3s(old: &Inventory) -> Vec<ImportProblem> {
    let plans = old.of("plans.upgrade.cattle.io").iter();
    let remedy = format!("upgrade as {} shows", ManualPage("docs/upgrade.md"));
    let mut problems: Vec<_> =
        plans.map(|plan| ImportProblem::of(plan, "it upgrades k3s, and is left out", &remedy)).collect();
    let paths = old.get("configmaps", SYSTEM, "local-path-config");
    if let Some(paths) = paths.filter(|map| !text(&map["data"]["config.json"]).contains("/var/lib/rancher/k3s/storage"))
    {
        let remedy = "name your directories in the new cluster's ConfigMap of this name before the import";
        problems.push(ImportProblem::of(paths, "it is left out, so volumes go to the data directory", remedy));
    }
    problems
}

fn of_annotations(object: &Value, class: Option<&str>) -> Vec<ImportProblem> {
    let annotations: BTreeMap<String, String> =
        apimachinery::json::from_value(&object["metadata"]["annotations"]).unwrap_or_default();
    let found = gateway::check_annotations(&annotations, class).into_iter();
    let problem = |found: gateway::AnnotationProblem| {
        let remedy = if found.text.contains("traefik.ingress") { &real_traefik() } else { "install that controller" };
        let (effect, otherwise) = match found.closes_routes {
            true => (", so its routes answer 503", "remove the annotation if it protects nothing"),
            false if found.text.contains("certresolver") => {
                let page = ManualPage("docs/https.md");
                let remedy =
                    format!("set it in the new cluster, as {page} shows, or the hosts get a self-signed certificate");
                return ImportProblem::of(object, found.text, remedy);
            }
            false => ("", "remove the annotation"),
        };
        ImportProblem::of(object, format!("{}{effect}", found.text), format!("{remedy}, or {otherwise}"))
    };
    found.map(problem).collect()
}

fn of_ingress(ingress: &Value, classes: &[&Value]) -> Vec<ImportProblem> {
    let annotated = Some(annotation(ingress, "kubernetes.io/ingress.class")).filter(|name| !name.is_empty());
    match annotated.unwrap_or(ingress.str_at("spec/ingressClassName")) {
        name if classes.iter().any(|class| class.name() == name) => Vec::new(),
        name @ ("" | "coracle" | "nginx" | "traefik") => of_annotations(ingress, Some(name)),
        name => {
            vec![ImportProblem::of(ingress, format!("no controller serves its class {name}"), "name the class coracle")]
        }
    }
}

fn of_service(service: &Value, has_controller: bool) -> Vec<ImportProblem> {
    let mut problems = if has_controller { Vec::new() } else { of_annotations(service, None) };
    let addresses: Vec<_> =
        service.array_at("status/loadBalancer/ingress").iter().map(|one| text(&one["ip"])).collect();
    if !addresses.is_empty() {
        let problem = format!("it may get other addresses than {}", addresses.join(", "));
        let remedy =
            "point clients at the new ones, or keep them with load-balancer-addresses or your own load balancer";
        problems.push(ImportProblem::of(service, problem, remedy));
    }
    problems
}

fn of_helm(object: &Value, has_traefik: bool) -> Option<ImportProblem> {
    if object.str_at("spec/chart").contains("/static/") && object.str_at("spec/chartContent").is_empty() {
        return Some(ImportProblem::of(
            object,
            "Coracle serves no static charts",
            "put the archive into spec.chartContent",
        ));
    }
    let is_for_gateway =
        object.kind() == "HelmChartConfig" && (object.namespace(), object.name()) == (SYSTEM, "traefik");
    let problem = "the Ingress controller applies only its redirect to HTTPS and its trusted proxies";
    (is_for_gateway && !has_traefik)
        .then(|| ImportProblem::of(object, problem, format!("for other values, {}", real_traefik())))
}

fn of_failure_policy(object: &Value) -> Option<ImportProblem> {
    let problem = "it loses failurePolicy: reinstall, which is k3s' default and can delete CRDs with their objects";
    let remedy = "if you want a failed release uninstalled, write the policy into its manifest";
    failure_policy::is_dropped(object).then(|| ImportProblem::of(object, problem, remedy))
}

fn of_workload(workload: &Value, new_nodes: &[Value]) -> Vec<ImportProblem> {
    let spec = pod_spec(workload);
    let mut problems = Vec::new();
    let mut add = |problem: String, remedy: &str| problems.push(ImportProblem::of(workload, problem, remedy));
    if !has_node(workload, new_nodes) {
        add(
            "no new node has the name or the labels that it asks for".to_owned(),
            "label a node, or change the workload",
        );
    }
    let is_daemon = workload.kind() == "DaemonSet";
    for volume in PodVolume::all(pod_template(workload)) {
        let Some(path) = volume.host_path() else { continue };
        if path.contains("/k3s") {
            add(format!("its hostPath {path} belongs to k3s"), &format!("use Coracle's path from {ADD_ONS_PAGE}"));
        } else if !is_daemon && !volume.is_of_every_machine() {
            add(format!("its hostPath {path} is not copied"), "copy it yourself if the machine is another one");
        }
    }
    // Most such volumes are scratch space, and only the name tells.
    let is_for_data = |volume: &&Value| {
        ["data", "db", "storage"].iter().any(|word| text(&volume["name"]).split('-').any(|part| part == *word))
    };
    let ends_with_pod = |volume: &&Value| volume["emptyDir"].is_object() || volume["ephemeral"].is_object();
    for volume in items(&spec["volumes"]).iter().filter(ends_with_pod).filter(is_for_data) {
        add(
            format!("its volume {} ends with its pods, in both clusters", text(&volume["name"])),
            "save that data first if you need it",
        );
    }
    let runs =
        |name: &str| is_daemon && items(&spec["containers"]).iter().any(|one| text(&one["image"]).contains(name));
    if runs("cilium/cilium") || runs("calico/node") {
        add(
            "it is a pod network".to_owned(),
            "start the new cluster with flannel-backend: none, and install it there first",
        );
    }
    if runs("kube-vip") || runs("metallb/speaker") {
        add(
            "it goes on announcing its addresses in the old cluster".to_owned(),
            "stop the old machines before `coracle import start`",
        );
    }
    problems
}

fn has_node(workload: &Value, nodes: &[Value]) -> bool {
    let mut constraint = NodeConstraint::of_pod(pod_spec(workload));
    // The node of a bare pod was the scheduler's choice.
    if workload.kind() == "Pod" {
        constraint.name.clear();
    }
    nodes.iter().any(|node| {
        let labels = apimachinery::json::from_value(&node["metadata"]["labels"]).unwrap_or_default();
        constraint.allows(node.name(), &labels)
    })
}

/// For a volume that has data and is not copied.
pub fn of_volume(volume: &Value, is_same_machine: bool) -> ImportProblem {
    let (problem, remedy) = match (volumes::directory(volume), volumes::claim_of(volume)) {
        (Some(path), None) if volumes::is_provisioned(volume) => {
            (format!("it has no PVC, so {path} is left out"), "bind it to a PVC first if you need its data")
        }
        (Some(_), Some(claim)) if volumes::is_provisioned(volume) => {
            (format!("its data is not copied, so {claim} starts empty"), "copy the data yourself if you need it")
        }
        (Some(path), _) if is_same_machine && path.starts_with("/var/lib/rancher/") => (
            format!("the new cluster uses {path} in place, and k3s-uninstall.sh deletes it"),
            "move the data before you uninstall k3s",
        ),
        (Some(path), _) if is_same_machine => {
            (format!("the new cluster uses {path} in place"), "keep a copy if you may go back")
        }
        (Some(path), _) => (format!("{path} is not copied"), "mount or copy that directory on the new nodes"),
        (None, _) if volume["spec"]["nfs"].is_object() => (
            "the new cluster writes to the same share".to_owned(),
            "let its nodes mount it, and keep a copy if you may go back",
        ),
        (None, _) => (
            "its data is not copied; the volume is imported with the policy Retain".to_owned(),
            "if its storage lives inside the old cluster, as with Longhorn, delete the new PVC and volume, and restore them from that system's backup",
        ),
    };
    ImportProblem::of(volume, problem, remedy)
}

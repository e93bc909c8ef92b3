//! The nodes on which a pod may run, or a volume may be.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt as _;
use apimachinery::node_selector::NodeSelector;
use apimachinery::tree::text;
use serde_json::Value;
use volume_binding::DATA_NODE;

const HOSTNAME: &str = "kubernetes.io/hostname";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// An import or a recovery stops a DaemonSet for a while, by selecting a label with this prefix.
const STOPPED: &str = "coracle.io/stopped-by-";
/// A volume requires this label, which no node has, while an operation changes its data.
const MOVING: &str = "coracle.io/volume-is-moving";
/// A recovered server has these without anybody's help.
const USUAL_LABELS: [&str; 7] = [
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
    "node-role.kubernetes.io/etcd",
];

/// The facts besides its name by which a pod or a volume can refer to a node.
#[derive(Clone, Debug, Default)]
pub struct NodeTraits {
    pub labels: BTreeMap<String, String>,
    pub addresses: Vec<String>,
}

/// The conditions that a pod or a volume sets for its node. The default allows every node.
#[derive(Clone, Debug, Default)]
pub struct NodeConstraint {
    /// The only possible node, or empty.
    pub name: String,
    labels: Vec<(String, String)>,
    affinity: Option<NodeSelector>,
}

impl NodeConstraint {
    pub fn of_pod(spec: &Value) -> Self {
        Self {
            name: spec.str_at("nodeName").to_owned(),
            labels: lasting_selector(spec).map(|(key, value)| (key.clone(), text(value).to_owned())).collect(),
            affinity: required_affinity(&spec["affinity"]["nodeAffinity"][REQUIRED]),
        }
    }

    /// A hand-written volume with backups is on the node that gives them, whatever its affinity allows.
    pub(crate) fn of_volume(volume: &Value) -> Self {
        let name = text(&volume["metadata"]["annotations"][DATA_NODE]).to_owned();
        let required = &volume["spec"]["nodeAffinity"]["required"];
        let is_moving = required["nodeSelectorTerms"][0]["matchExpressions"][0]["key"] == MOVING;
        let affinity = required_affinity(required).filter(|_| name.is_empty() && !is_moving);
        Self { name, labels: Vec::new(), affinity }
    }

    pub fn allows(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        let label = |key: &str| labels.get(key).map(String::as_str).or((key == HOSTNAME).then_some(name));
        (self.name.is_empty() || self.name == name)
            && self.labels.iter().all(|(key, value)| label(key) == Some(value))
            && self.affinity.as_ref().is_none_or(|affinity| affinity.matches(name, &label))
    }
}

fn required_affinity(required: &Value) -> Option<NodeSelector> {
    (!required.array_at("nodeSelectorTerms").is_empty()).then(|| NodeSelector::from_value(required))
}

fn lasting_selector(spec: &Value) -> impl Iterator<Item = (&String, &Value)> {
    spec["nodeSelector"].as_object().into_iter().flatten().filter(|(key, _)| !key.starts_with(STOPPED))
}

/// A label that a blank machine lacks. The name of a Node counts as its host name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeNeed {
    pub key: String,
    /// Empty if any value will do.
    pub values: Vec<String>,
}

impl NodeNeed {
    pub fn of_name(name: &str) -> Self {
        Self { key: HOSTNAME.to_owned(), values: vec![name.to_owned()] }
    }

    fn of(key: &str, values: &[Value]) -> Option<Self> {
        let key = if key == "metadata.name" { HOSTNAME } else { key };
        let is_usual = USUAL_LABELS.contains(&key) || key == HOSTNAME && values.is_empty();
        let values = values.iter().filter_map(Value::as_str).map(str::to_owned).collect();
        (!is_usual).then(|| Self { key: key.to_owned(), values })
    }

    pub fn is_met_by(&self, name: &str, labels: &Value) -> bool {
        let fits = |value: &str| self.values.is_empty() || self.values.iter().any(|wanted| wanted == value);
        labels[&self.key].as_str().is_some_and(fits) || self.key == HOSTNAME && fits(name)
    }
}

pub(crate) fn node_needs(spec: &Value) -> Vec<NodeNeed> {
    let selector = lasting_selector(spec);
    let mut needs = Vec::from_iter(selector.filter_map(|(key, value)| NodeNeed::of(key, std::slice::from_ref(value))));

    // One of the terms is enough.
    let terms = spec["affinity"]["nodeAffinity"][REQUIRED].array_at("nodeSelectorTerms");
    needs.extend(terms.iter().map(needs_of_term).min_by_key(Vec::len).unwrap_or_default());

    let spreads = spec.array_at("topologySpreadConstraints").iter();
    let strict = spreads.filter(|spread| spread["whenUnsatisfiable"] == "DoNotSchedule");
    let topologies = strict.chain(spec["affinity"]["podAffinity"].array_at(REQUIRED));
    needs.extend(topologies.filter_map(|topology| NodeNeed::of(topology.str_at("topologyKey"), &[])));
    needs
}

fn needs_of_term(term: &Value) -> Vec<NodeNeed> {
    let need = |requirement: &Value| match requirement.str_at("operator") {
        "NotIn" | "DoesNotExist" => None,
        "In" => NodeNeed::of(requirement.str_at("key"), requirement.array_at("values")),
        _ => NodeNeed::of(requirement.str_at("key"), &[]),
    };
    term.array_at("matchExpressions").iter().chain(term.array_at("matchFields")).filter_map(need).collect()
}

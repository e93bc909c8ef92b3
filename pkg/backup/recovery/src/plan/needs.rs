//! The graph of the objects that go together: a workload's configuration, PVCs, permissions, Services and routes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use apimachinery::labels::LabelSelector;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use import::has_labels;
use serde_json::Value;
use volume_binding::PROVISIONED_BY;
use workload_needs::PodNeeds;

use super::objects::{
    CLAIM, DEFINITION, NAMESPACE, ObjectName, ObjectSet, VOLUME, annotation, group_of, kind_of, pod_template,
    uses_claim,
};

pub(super) const GATEWAY_API: &str = "gateway.networking.k8s.io";

/// For each object of one namespace, and each cluster-wide one, the objects that come along with it.
pub struct NeedGraph(BTreeMap<ObjectName, Vec<ObjectName>>);

impl NeedGraph {
    pub fn of(objects: &ObjectSet, namespace: &str) -> Self {
        let mut edges = BTreeMap::<ObjectName, Vec<ObjectName>>::new();
        let workloads = WorkloadsByLabel::of(objects, namespace);
        for (name, object) in objects.within(namespace).chain(objects.within("")) {
            if !objects.returns(name) {
                continue;
            }

            let mut needed = named_by(objects, name, object);
            needed.retain(|other| objects.returns(other));
            edges.entry(name.clone()).or_default().extend(needed);
            for served in served_by(&workloads, name, object) {
                edges.entry(served).or_default().push(name.clone());
            }
        }
        Self(edges)
    }

    /// These objects with all that come along.
    pub fn reach(&self, mut open: Vec<ObjectName>) -> BTreeSet<ObjectName> {
        let mut reached = BTreeSet::new();
        while let Some(name) = open.pop() {
            if !reached.contains(&name) {
                open.extend(self.0.get(&name).into_iter().flatten().cloned());
                reached.insert(name);
            }
        }
        reached
    }
}

/// The objects that this one refers to. Some may not exist.
fn named_by(objects: &ObjectSet, name: &ObjectName, object: &Value) -> Vec<ObjectName> {
    let beside = |kind: &str, other: &str| ObjectName::new(&name.namespace, kind, other);
    let global = |kind: &str, path: &str| ObjectName::new("", kind, object.str_at(path));
    let secrets = |list: &str, field: &str| {
        Vec::from_iter(object.array_at(list).iter().map(|entry| beside("secret", entry.str_at(field))))
    };

    let mut named = match name.kind.as_str() {
        _ if name.is_workload() => named_by_workload(objects, object),
        CLAIM => {
            let is_hand_written =
                |it: &ObjectName| objects.get(it).is_some_and(|it| annotation(it, PROVISIONED_BY).is_empty());
            let volume = Some(global(VOLUME, "spec/volumeName")).filter(is_hand_written);
            volume.into_iter().chain([global("storageclass", "spec/storageClassName")]).collect()
        }
        "serviceaccount" => secrets("imagePullSecrets", "name"),
        "rolebinding" if object.str_at("roleRef/kind") == "Role" => vec![beside("role", object.str_at("roleRef/name"))],
        "rolebinding" | "clusterrolebinding" => vec![global("clusterrole", "roleRef/name")],
        "ingress" => {
            [secrets("spec/tls", "secretName"), vec![global("ingressclass", "spec/ingressClassName")]].concat()
        }
        _ if group_of(object) == GATEWAY_API => {
            let parents = object.array_at("spec/parentRefs").iter();
            let gateways = parents.map(|parent| referred(&name.namespace, &format!("gateway.{GATEWAY_API}"), parent));
            let class = global(&format!("gatewayclass.{GATEWAY_API}"), "spec/gatewayClassName");
            gateways.filter(|gateway| gateway.namespace == name.namespace).chain([class]).collect()
        }
        _ => Vec::new(),
    };

    let plural = objects.saved(name).map_or("", |saved| &saved.plural);
    named.push(ObjectName::new("", DEFINITION, &format!("{plural}.{}", group_of(object))));
    named.push(ObjectName::new("", NAMESPACE, &name.namespace));
    named
}

fn named_by_workload(objects: &ObjectSet, workload: &Value) -> Vec<ObjectName> {
    let namespace = workload.namespace();
    let mut named = Vec::new();
    let all = PodNeeds::named_objects(pod_template(workload));
    for (resource, name) in all.into_iter().filter(|(resource, _)| *resource != workload_needs::CLAIMS) {
        named.push(match resource.strip_suffix("classes") {
            Some(class) => ObjectName::new("", &format!("{class}class"), &name),
            None => ObjectName::new(namespace, resource.trim_end_matches('s'), &name),
        });
    }

    named.extend(claims_of(objects, workload));
    named
}

/// The existing PVCs of a workload's pods.
pub(super) fn claims_of(objects: &ObjectSet, workload: &Value) -> Vec<ObjectName> {
    let claim = |name: &str| ObjectName::new(workload.namespace(), CLAIM, name);
    let named = PodNeeds::named_objects(pod_template(workload)).into_iter();
    let mut claims =
        Vec::from_iter(named.filter(|(resource, _)| *resource == workload_needs::CLAIMS).map(|(_, name)| claim(&name)));

    // The pod template of a StatefulSet does not name its PVCs.
    for template in workload.array_at("spec/volumeClaimTemplates") {
        let prefix = claim(&format!("{}-{}-", template.name(), workload.name()));
        claims.extend(objects.beginning_with(prefix).map(|(name, _)| name.clone()));
    }
    claims.retain(|name| objects.has(name) && uses_claim(workload, &name.name));
    claims
}

/// The ConfigMaps and Secrets that a workload's pods read.
pub(super) fn configuration_of(workload: &Value) -> impl Iterator<Item = ObjectName> {
    PodNeeds::named_objects(pod_template(workload)).into_iter().filter_map(|(resource, name)| {
        let kind = resource.strip_suffix('s').filter(|kind| ["configmap", "secret"].contains(kind))?;
        Some(ObjectName::new(workload.namespace(), kind, &name))
    })
}

/// The workloads of a namespace, each with the labels of its pods. A selector has to try only those with one of its labels.
#[derive(Default)]
struct WorkloadsByLabel<'a> {
    all: Vec<(&'a ObjectName, &'a Value)>,
    by_label: HashMap<(&'a str, &'a str), Vec<(&'a ObjectName, &'a Value)>>,
}

impl<'a> WorkloadsByLabel<'a> {
    fn of(objects: &'a ObjectSet, namespace: &str) -> Self {
        let mut index = Self::default();
        for (name, workload) in objects.within(namespace).filter(|(it, _)| it.is_workload() && objects.returns(it)) {
            let labels = &pod_template(workload)["metadata"]["labels"];
            index.all.push((name, labels));
            for (key, value) in labels.as_object().into_iter().flatten() {
                index.by_label.entry((key, text(value))).or_default().push((name, labels));
            }
        }
        index
    }

    /// `selects` accepts no pod that lacks one of the `required` labels.
    fn selected(&self, required: &Value, selects: &dyn Fn(&Value) -> bool) -> Vec<ObjectName> {
        let with_each = required
            .as_object()
            .into_iter()
            .flatten()
            .map(|(key, value)| self.by_label.get(&(key.as_str(), text(value))).map_or(&[][..], Vec::as_slice));
        let candidates = with_each.min_by_key(|found| found.len()).unwrap_or(&self.all);
        candidates.iter().filter(|(_, labels)| selects(labels)).map(|(name, _)| (*name).clone()).collect()
    }
}

/// `reference` has a name, and may have a namespace.
fn referred(namespace: &str, kind: &str, reference: &Value) -> ObjectName {
    ObjectName::new(reference["namespace"].as_str().unwrap_or(namespace), kind, text(&reference["name"]))
}

/// The objects for whose sake this one exists.
fn served_by(workloads: &WorkloadsByLabel<'_>, name: &ObjectName, object: &Value) -> Vec<ObjectName> {
    let namespace = name.namespace.as_str();
    let service = |reference: &Value| referred(namespace, "service", reference);
    let by_kind = |reference: &Value| referred(namespace, &kind_of(reference), reference);
    let selected = |field: &str| {
        let written = object["spec"].get(field);
        let selector = LabelSelector::from_value(written).unwrap_or_else(|_| LabelSelector::nothing());
        workloads.selected(&object["spec"][field]["matchLabels"], &|labels| selector.matches_map(labels.as_object()))
    };
    let in_rules = |path: &'static str| object.array_at("spec/rules").iter().flat_map(move |rule| rule.array_at(path));

    let mut served: Vec<ObjectName> = match name.kind.as_str() {
        "service" => {
            let selector = &object["spec"]["selector"];
            workloads.selected(selector, &|labels| has_labels(labels, selector))
        }
        "poddisruptionbudget" => selected("selector"),
        "networkpolicy" => selected("podSelector"),
        "horizontalpodautoscaler" => vec![by_kind(&object["spec"]["scaleTargetRef"])],
        "rolebinding" | "clusterrolebinding" => {
            object.array_at("subjects").iter().filter_map(|subject| subject_name(namespace, subject)).collect()
        }
        "ingress" => {
            let backends = in_rules("http/paths").map(|path| &path["backend"]).chain(object.at("spec/defaultBackend"));
            backends.map(|backend| service(&backend["service"])).collect()
        }
        "mutatingwebhookconfiguration" | "validatingwebhookconfiguration" => {
            object.array_at("webhooks").iter().map(|hook| service(&hook["clientConfig"]["service"])).collect()
        }
        "apiservice" => vec![service(&object["spec"]["service"])],
        _ if group_of(object) == GATEWAY_API => in_rules("backendRefs").map(service).collect(),
        _ => Vec::new(),
    };
    served.extend(object.array_at("metadata/ownerReferences").iter().map(by_kind));
    served
}

fn subject_name(namespace: &str, subject: &Value) -> Option<ObjectName> {
    let name = text(&subject["name"]);
    match subject.kind() {
        "ServiceAccount" => Some(referred(namespace, "serviceaccount", subject)),
        "Group" => Some(ObjectName::new("", NAMESPACE, name.strip_prefix("system:serviceaccounts:")?)),
        _ => {
            let (namespace, account) = name.strip_prefix("system:serviceaccount:")?.split_once(':')?;
            Some(ObjectName::new(namespace, "serviceaccount", account))
        }
    }
}

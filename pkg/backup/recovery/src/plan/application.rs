//! The objects that a name such as `release/wiki` stands for.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use export::controller_of;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::helm;
use super::needs::NeedGraph;
use super::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet, RECOVERED, RELEASE, annotation, operator_of, substance};

#[derive(Clone, Debug)]
pub struct Application {
    pub name: ObjectName,
    /// The further names that the user has given. They are in the same namespace, and go back together with the first.
    pub others: Vec<ObjectName>,
    /// All objects that it needs. A recovery creates those that are missing.
    pub objects: ObjectSet,
    /// The objects that it shares with no other application. Only these are ever set back.
    pub own: BTreeSet<ObjectName>,
}

/// The object itself, or the last record of a release. `None` once its deletion has begun.
pub fn anchor<'a>(objects: &'a ObjectSet, name: &ObjectName) -> Option<&'a Value> {
    let found = match name.kind.as_str() {
        RELEASE => helm::last_record(objects, name).filter(|record| !helm::is_uninstalled(record)),
        _ => objects.get(name).filter(|_| objects.returns(name)),
    };
    found.filter(|object| !object.is_deleting())
}

/// The releases of a namespace, and its workloads outside of them.
fn names_in(objects: &ObjectSet, namespace: &str) -> BTreeSet<ObjectName> {
    let mut names = BTreeSet::new();
    for (name, object) in objects.within(namespace) {
        if helm::is_record(object) || name.is_workload() && !name.is_short_lived() && controller_of(object).is_none() {
            let release = helm::release_of(object).filter(|release| helm::last_record(objects, release).is_some());
            names.insert(release.unwrap_or_else(|| name.clone()));
        }
    }
    names
}

/// An application that the user may have meant: it has this name, but another kind or namespace.
pub fn find_namesake(objects: &ObjectSet, name: &ObjectName) -> Option<ObjectName> {
    let namespaces = objects.within("").filter(|(other, _)| other.kind == NAMESPACE).map(|(other, _)| &other.name);
    let mut all = [&name.namespace].into_iter().chain(namespaces).flat_map(|namespace| names_in(objects, namespace));
    all.find(|other| other.name == name.name && other != name)
}

/// The objects that the name means literally.
fn roots(objects: &ObjectSet, name: &ObjectName) -> Vec<ObjectName> {
    let is_root = |other: &ObjectName, object: &Value| match name.kind.as_str() {
        RELEASE => helm::release_of(object).as_ref() == Some(name),
        NAMESPACE if other.namespace.is_empty() => {
            other == name || helm::release_of(object).is_some_and(|release| release.namespace == name.name)
        }
        NAMESPACE => other.namespace == name.name,
        _ => other == name,
    };
    let all = objects.all().filter(|(other, saved)| is_root(other, &saved.object) && objects.returns(other));
    all.map(|(other, _)| other.clone()).collect()
}

/// Whether `member`, which the application `name` needs, belongs to that application alone.
fn is_own(objects: &ObjectSet, name: &ObjectName, member: &ObjectName, shared: &BTreeSet<ObjectName>) -> bool {
    let Some(object) = objects.get(member) else { return false };
    let is_of_other_release = |other| Some(other) != anchor(objects, name).and_then(helm::release_of);
    match name.kind.as_str() {
        NAMESPACE => member.namespace == name.name,
        _ if member.namespace.is_empty() || shared.contains(member) => false,
        _ if helm::release_of(object).is_some_and(is_of_other_release) => false,
        // Helm installs neither the PVCs of a StatefulSet nor the workloads of an operator.
        RELEASE => member.kind == CLAIM || member.is_workload() && operator_of(object).is_some(),
        _ => !has_life_of_its_own(member, object),
    }
}

impl Application {
    /// An application of which no object is known.
    pub fn unknown(name: ObjectName) -> Self {
        Self { name, others: Vec::new(), objects: ObjectSet::default(), own: BTreeSet::new() }
    }

    pub fn find(objects: &ObjectSet, name: &ObjectName) -> Option<Self> {
        Self::find_all(objects, std::slice::from_ref(name))
    }

    /// One application for all these names. `None` unless each of them exists.
    pub fn find_all(objects: &ObjectSet, names: &[ObjectName]) -> Option<Self> {
        let (name, others) = names.split_first()?;
        if !names.iter().all(|name| anchor(objects, name).is_some()) {
            return None;
        }
        let namespace = if name.kind == NAMESPACE { &name.name } else { &name.namespace };
        Some(Self::in_graph(objects, &NeedGraph::of(objects, namespace), name, others))
    }

    /// One application for those of the names that exist.
    pub fn find_existing(objects: &ObjectSet, names: &[ObjectName]) -> Option<Self> {
        Self::find_all(objects, &Vec::from_iter(names.iter().filter(|name| anchor(objects, name).is_some()).cloned()))
    }

    pub fn all_in(objects: &ObjectSet, namespace: &str) -> Vec<Self> {
        let graph = NeedGraph::of(objects, namespace);
        names_in(objects, namespace).iter().map(|name| Self::in_graph(objects, &graph, name, &[])).collect()
    }

    fn in_graph(objects: &ObjectSet, graph: &NeedGraph, name: &ObjectName, others: &[ObjectName]) -> Self {
        let named = Vec::from_iter([name].into_iter().chain(others).map(|name| (name, roots(objects, name))));
        let members = graph.reach(named.iter().flat_map(|(_, roots)| roots.clone()).collect());
        let is_neighbour =
            |other: &&ObjectName| other.is_workload() && !other.is_short_lived() && !members.contains(other);
        let neighbours = objects.within(&name.namespace).map(|(other, _)| other).filter(is_neighbour);
        let shared = graph.reach(neighbours.cloned().collect());

        let mut application = Self { others: others.to_vec(), ..Self::unknown(name.clone()) };
        for (name, roots) in named {
            let needed = graph.reach(roots.clone());
            application.own.extend(needed.into_iter().filter(|member| is_own(objects, name, member, &shared)));
            application.own.extend(roots.into_iter().filter(|_| name.kind != NAMESPACE));
        }
        for member in members {
            application.objects.set(member.clone(), objects.saved(&member).cloned());
        }
        application
    }

    pub fn names(&self) -> impl Iterator<Item = &ObjectName> {
        [&self.name].into_iter().chain(&self.others)
    }

    pub fn has_name(&self, name: &ObjectName) -> bool {
        self.names().any(|own| own == name)
    }

    /// Whether the user has named nothing but PVCs.
    pub fn is_only_data(&self) -> bool {
        self.names().all(|name| name.kind == CLAIM)
    }

    pub fn own_claims(&self) -> impl Iterator<Item = &ObjectName> {
        self.own.iter().filter(|name| name.kind == CLAIM)
    }

    /// Its own workloads, without Jobs and pods.
    pub fn workloads(&self) -> impl Iterator<Item = (&ObjectName, &Value)> {
        let names = self.own.iter().filter(|name| name.is_workload() && !name.is_short_lived());
        names.filter_map(|name| Some((name, self.objects.get(name)?)))
    }

    /// Whether its workloads, ConfigMaps or Secrets contain the name of a Service of `other`, as a database's clients do.
    pub fn mentions_service_of(&self, other: &Self) -> bool {
        let services = other.objects.all().map(|(name, _)| name).filter(|name| name.kind == "service");
        let services = BTreeSet::from_iter(services.map(|name| name.name.as_str()));
        let texts = self.objects.all().map(|(name, saved)| configuration_text(name, &saved.object));
        let is_separator = |sign: char| !sign.is_ascii_alphanumeric() && sign != '-';
        texts.into_iter().any(|text| text.split(is_separator).any(|word| services.contains(word)))
    }

    pub fn namespace(&self) -> &str {
        if self.name.kind == NAMESPACE { &self.name.name } else { &self.name.namespace }
    }

    /// A digest that changes with each change or deletion of one of its objects.
    pub fn digest(&self) -> String {
        let mut digest = Sha256::new();
        for (name, saved) in self.objects.all().filter(|(name, _)| !name.is_short_lived()) {
            let object = &saved.object;
            digest.update(object.uid());
            let is_written_by_others = helm::is_record(object) || *name != self.name && operator_of(object).is_some();
            if !self.own.contains(name) || !name.can_be_set_back() || is_written_by_others {
                continue;
            }

            // People who may not read a Secret could test guesses against a digest of its data.
            if name.kind == "secret" && *name != self.name {
                digest.update(object.resource_version());
            } else {
                digest.update(substance(object).to_string());
            }
        }
        hex::encode(&digest.finalize()[..8])
    }

    /// Whether nothing has changed since a recovery.
    pub fn is_as_recovered(&self) -> bool {
        anchor(&self.objects, &self.name).is_some_and(|object| annotation(object, RECOVERED) == self.digest())
    }
}

/// The parts of an object in which a user configures an application.
fn configuration_text(name: &ObjectName, object: &Value) -> String {
    match name.kind.as_str() {
        _ if helm::is_record(object) => String::new(),
        _ if name.is_workload() => workload_needs::pod_spec(object).to_string(),
        "configmap" => object["data"].to_string(),
        "secret" => {
            let values = object["data"].as_object().into_iter().flatten().filter_map(|(_, value)| value.as_str());
            let decoded = Vec::from_iter(values.filter_map(|value| STANDARD.decode(value).ok()));
            String::from_utf8_lossy(&decoded.join(&b' ')).into_owned()
        }
        _ => String::new(),
    }
}

/// A certificate is renewed, and a permission withdrawn, whatever the version of the workload.
fn has_life_of_its_own(name: &ObjectName, object: &Value) -> bool {
    object["type"] == "kubernetes.io/tls"
        || object.kind() == "Gateway"
        || ["serviceaccount", "role", "rolebinding", "networkpolicy"].contains(&name.kind.as_str())
}

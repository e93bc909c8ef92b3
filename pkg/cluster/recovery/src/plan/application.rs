//! The objects that a name such as `release/wiki` stands for.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt as _;
use export::controller_of;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::helm;
use super::needs::NeedGraph;
use super::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet, RECOVERED, RELEASE, annotation, operator_of, substance};

#[derive(Clone, Debug)]
pub struct Application {
    pub name: ObjectName,
    /// All that it needs. A recovery creates those that are missing.
    pub objects: ObjectSet,
    /// Those that it shares with no other. Only these are ever set back.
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

impl Application {
    /// One of which no object is known.
    pub fn unknown(name: ObjectName) -> Self {
        Self { name, objects: ObjectSet::default(), own: BTreeSet::new() }
    }

    pub fn find(objects: &ObjectSet, name: &ObjectName) -> Option<Self> {
        anchor(objects, name)?;
        let namespace = if name.kind == NAMESPACE { &name.name } else { &name.namespace };
        Some(Self::in_graph(objects, &NeedGraph::of(objects, namespace), name))
    }

    pub fn all_in(objects: &ObjectSet, namespace: &str) -> Vec<Self> {
        let graph = NeedGraph::of(objects, namespace);
        names_in(objects, namespace).iter().map(|name| Self::in_graph(objects, &graph, name)).collect()
    }

    fn in_graph(objects: &ObjectSet, graph: &NeedGraph, name: &ObjectName) -> Self {
        let roots = roots(objects, name);
        let members = graph.reach(roots.clone());
        let is_neighbour =
            |other: &&ObjectName| other.is_workload() && !other.is_short_lived() && !members.contains(other);
        let neighbours = objects.within(&name.namespace).map(|(other, _)| other).filter(is_neighbour);
        let shared = graph.reach(neighbours.cloned().collect());
        let release = anchor(objects, name).and_then(helm::release_of);

        let is_own = |member: &&ObjectName| {
            let Some(object) = objects.get(member) else { return false };
            match name.kind.as_str() {
                NAMESPACE => member.namespace == name.name,
                _ if roots.contains(member) => true,
                _ if member.namespace.is_empty() || shared.contains(member) => false,
                _ if helm::release_of(object).is_some_and(|other| Some(other) != release) => false,
                // Helm installs neither the claims of a StatefulSet nor the workloads of an operator.
                RELEASE => member.kind == CLAIM || member.is_workload() && operator_of(object).is_some(),
                _ => !has_life_of_its_own(member, object),
            }
        };

        let own = members.iter().filter(is_own).cloned().collect();
        let mut application = Self { own, ..Self::unknown(name.clone()) };
        for member in members {
            application.objects.set(member.clone(), objects.saved(&member).cloned());
        }
        application
    }

    pub fn namespace(&self) -> &str {
        if self.name.kind == NAMESPACE { &self.name.name } else { &self.name.namespace }
    }

    /// The Helm release that it is, or is a part of.
    pub fn release(&self) -> Option<ObjectName> {
        anchor(&self.objects, &self.name).and_then(helm::release_of)
    }

    /// Changes with each change or deletion of one of its objects.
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
        format!("{:.16x}", digest.finalize())
    }

    /// Whether nothing has changed since a recovery.
    pub fn is_as_recovered(&self) -> bool {
        anchor(&self.objects, &self.name).is_some_and(|object| annotation(object, RECOVERED) == self.digest())
    }
}

/// A certificate is renewed, and a permission withdrawn, whatever the version of the workload.
fn has_life_of_its_own(name: &ObjectName, object: &Value) -> bool {
    object["type"] == "kubernetes.io/tls"
        || object.kind() == "Gateway"
        || ["serviceaccount", "role", "rolebinding", "networkpolicy"].contains(&name.kind.as_str())
}

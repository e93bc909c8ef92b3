//! The objects that a name such as `release/wiki` stands for.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use super::helm;
use super::needs::{NeedGraph, claims_of};
use super::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet, RELEASE, operator_of};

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

/// The name by which a user knows a workload: that of its release, of its operator's resource, or its own.
fn name_of(objects: &ObjectSet, workload: &Value) -> ObjectName {
    let top = operator_of(workload).and_then(|owner| objects.get(&owner)).unwrap_or(workload);
    helm::release_of(top).filter(|release| anchor(objects, release).is_some()).unwrap_or_else(|| ObjectName::of(top))
}

/// The applications of a namespace, each with the PVCs that it uses.
pub fn claims_by_application(objects: &ObjectSet, namespace: &str) -> BTreeMap<ObjectName, BTreeSet<ObjectName>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, workload) in objects.within(namespace) {
        if name.is_workload() && !name.is_short_lived() && anchor(objects, name).is_some() {
            all.entry(name_of(objects, workload)).or_default().extend(claims_of(objects, workload));
        }
    }
    all
}

/// The applications that use a PVC, or else the PVC itself.
pub fn users_of(objects: &ObjectSet, claim: &ObjectName) -> Vec<ObjectName> {
    let mut users = claims_by_application(objects, &claim.namespace);
    users.retain(|_, claims| claims.contains(claim));
    if users.is_empty() { vec![claim.clone()] } else { users.into_keys().collect() }
}

/// The objects that the name means literally.
fn roots(objects: &ObjectSet, name: &ObjectName) -> Vec<ObjectName> {
    if ![RELEASE, NAMESPACE].contains(&name.kind.as_str()) {
        return vec![name.clone()];
    }

    let is_root = |other: &ObjectName, object: &Value| match name.kind.as_str() {
        RELEASE => helm::release_of(object).as_ref() == Some(name),
        _ if other.namespace.is_empty() => {
            other == name || helm::release_of(object).is_some_and(|release| release.namespace == name.name)
        }
        _ => other.namespace == name.name,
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
        Some(Self::in_graph(objects, &NeedGraph::of(objects, name.home()), name, others))
    }

    /// One application for those of the names that exist.
    pub fn find_existing(objects: &ObjectSet, names: &[ObjectName]) -> Option<Self> {
        Self::find_all(objects, &Vec::from_iter(names.iter().filter(|name| anchor(objects, name).is_some()).cloned()))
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

    pub fn namespace(&self) -> &str {
        self.name.home()
    }

    /// Adds the objects of another state that this one lacks. If both have the application, the Jobs and the records of
    /// Helm that are gone have ended by themselves.
    pub fn add_missing(&mut self, other: &Self) {
        let has_it = anchor(&self.objects, &other.name).is_some();
        for (name, saved) in other.objects.all() {
            let has_ended = has_it && (name.is_short_lived() || helm::is_record(&saved.object));
            if !self.objects.has(name) && !has_ended {
                self.objects.set(name.clone(), Some(saved.clone()));
                self.own.extend(other.own.get(name).cloned());
            }
        }
    }
}

/// A certificate is renewed, and a permission withdrawn, whatever the version of the workload.
fn has_life_of_its_own(name: &ObjectName, object: &Value) -> bool {
    object["type"] == "kubernetes.io/tls"
        || object.kind() == "Gateway"
        || ["serviceaccount", "role", "rolebinding", "networkpolicy"].contains(&name.kind.as_str())
}

//! The graph of owners and dependents by UID, without I/O: it turns watch events into work for the collector.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use compact_str::CompactString;

use crate::pod::PodOwner;

/// `metadata.uid` of an object.
pub(super) type Uid = CompactString;

/// Finalizer of an object whose dependents are deleted first.
pub(super) const FOREGROUND: &str = "foregroundDeletion";
/// Finalizer of an object whose dependents are detached first.
pub(super) const ORPHAN: &str = "orphan";

/// The parts of an object that matter to the graph.
#[derive(Clone, Debug)]
pub(super) struct ObservedObject {
    pub uid: Uid,
    pub namespace: CompactString,
    pub name: CompactString,
    pub owners: Arc<[PodOwner]>,
    pub deleting: bool,
    pub foreground: bool,
    pub orphan: bool,
}

/// Enough to request the object from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ObjectIdentity {
    pub api_version: CompactString,
    pub kind: CompactString,
    pub namespace: CompactString,
    pub name: CompactString,
}

impl ObjectIdentity {
    /// Whether a reference in `namespace` leads to this object. One with the right UID may still be wrong.
    fn is_named_by(&self, reference: &PodOwner, namespace: &str) -> bool {
        (&self.kind, &self.name) == (&reference.kind, &reference.name)
            && (self.namespace.is_empty() || self.namespace == namespace)
    }

    fn group(&self) -> &str {
        group_of(&self.api_version)
    }
}

pub(super) fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

#[derive(Debug)]
pub(super) struct GraphNode {
    pub identity: ObjectIdentity,
    pub owners: Arc<[PodOwner]>,
    pub dependents: HashSet<Uid>,
    pub deleting: bool,
    /// Is being deleted in the foreground and waits for its dependents.
    pub waits: bool,
    /// Known only from references; whether it exists has to be checked.
    pub is_virtual: bool,
}

/// What the collector has to examine after an event.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct GcWork {
    /// Objects that may have to be deleted, or checked for existence.
    pub delete: Vec<Uid>,
    /// Objects whose dependents have to be detached.
    pub orphan: Vec<Uid>,
    /// Owners that no longer exist.
    pub absent: Vec<Uid>,
}

#[derive(Debug, Default)]
pub(super) struct OwnerGraph {
    /// Boxed, because a table of several hundred thousand nodes is moved each time it grows.
    nodes: HashMap<Uid, Box<GraphNode>>,
}

impl OwnerGraph {
    pub(super) fn get(&self, uid: &str) -> Option<&GraphNode> {
        self.nodes.get(uid).map(Box::as_ref)
    }

    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// The known objects of a kind in any version of its group. Scans all nodes.
    pub(super) fn of_kind(&self, group: &str, kind: &str) -> Vec<Uid> {
        self.matching(|node| !node.is_virtual && node.identity.kind == kind && node.identity.group() == group)
    }

    /// Objects of these groups and kinds that are known only from references. Scans all nodes.
    pub(super) fn only_named(&self, kinds: &HashSet<(&str, &str)>) -> Vec<Uid> {
        self.matching(|node| node.is_virtual && kinds.contains(&(node.identity.group(), node.identity.kind.as_str())))
    }

    fn matching(&self, is_one: impl Fn(&GraphNode) -> bool) -> Vec<Uid> {
        self.nodes.iter().filter(|(_, node)| is_one(node)).map(|(uid, _)| uid.clone()).collect()
    }

    /// Handles an added or changed object.
    pub(super) fn upsert(&mut self, api_version: &str, kind: &str, seen: ObservedObject) -> GcWork {
        let mut work = GcWork::default();
        let identity = ObjectIdentity {
            api_version: api_version.into(),
            kind: kind.into(),
            namespace: seen.namespace.clone(),
            name: seen.name.clone(),
        };
        let waits = seen.deleting && seen.foreground;
        let (before, began_to_wait) = match self.nodes.entry(seen.uid.clone()) {
            Entry::Occupied(mut known) => {
                let node = known.get_mut();
                let began = waits && !node.waits;
                let is_elsewhere = !identity.namespace.is_empty() && identity.namespace != node.identity.namespace;
                if node.is_virtual && (is_elsewhere || identity.name != node.identity.name) {
                    work.delete.extend(node.dependents.iter().cloned());
                }
                node.identity = identity;
                node.deleting = seen.deleting;
                node.waits = waits;
                node.is_virtual = false;
                (std::mem::replace(&mut node.owners, seen.owners.clone()), began)
            }
            Entry::Vacant(place) => {
                let node = GraphNode {
                    identity,
                    owners: seen.owners.clone(),
                    dependents: HashSet::new(),
                    deleting: seen.deleting,
                    waits,
                    is_virtual: false,
                };
                place.insert(Box::new(node));
                (Arc::default(), waits)
            }
        };
        self.relink(&seen, &before, &mut work);
        if seen.deleting && seen.orphan {
            work.orphan.push(seen.uid.clone());
        }
        if began_to_wait {
            work.delete.extend(self.dependents(&seen.uid));
        }
        // It may have lost its last owner, or now wait for its dependents: examined where that is possible.
        if began_to_wait || (before != seen.owners && !before.is_empty()) {
            work.delete.push(seen.uid);
        }
        work
    }

    /// Moves the object from its previous to its current owners.
    fn relink(&mut self, seen: &ObservedObject, before: &[PodOwner], work: &mut GcWork) {
        for owner in &*seen.owners {
            let entry = self.nodes.entry(owner.uid.clone()).or_insert_with(|| {
                Box::new(GraphNode {
                    identity: ObjectIdentity {
                        api_version: owner.api_version.clone(),
                        kind: owner.kind.clone(),
                        namespace: seen.namespace.clone(),
                        name: owner.name.clone(),
                    },
                    owners: Arc::default(),
                    dependents: HashSet::new(),
                    deleting: false,
                    waits: false,
                    is_virtual: true,
                })
            });
            if !entry.dependents.insert(seen.uid.clone()) {
                continue;
            }

            // Referenced but not seen: it may not have been listed yet, or be gone for good.
            if entry.is_virtual {
                work.delete.push(owner.uid.clone());
            }
            if entry.waits || !entry.identity.is_named_by(owner, &seen.namespace) {
                work.delete.push(seen.uid.clone());
            }
        }
        for old in before {
            let kept = seen.owners.iter().find(|owner| owner.uid == old.uid);
            let Some(owner) = self.nodes.get_mut(&old.uid) else { continue };
            if kept.is_none() {
                owner.dependents.remove(&seen.uid);
            }
            // An owner that waited for this dependent may not have to wait any longer.
            if owner.waits && old.blocks && kept.is_none_or(|owner| !owner.blocks) {
                work.delete.push(old.uid.clone());
            }
            if owner.is_virtual && owner.dependents.is_empty() {
                self.nodes.remove(&old.uid);
            }
        }
    }

    /// Handles an object that is gone, according to an event or to the server.
    pub(super) fn remove(&mut self, uid: &str) -> GcWork {
        let mut work = GcWork::default();
        let Some(node) = self.nodes.remove(uid) else { return work };
        for owner in &*node.owners {
            if let Some(parent) = self.nodes.get_mut(&owner.uid) {
                parent.dependents.remove(uid);
                if parent.waits {
                    work.delete.push(owner.uid.clone());
                }
                // A node known only from references is removed with the last reference.
                if parent.is_virtual && parent.dependents.is_empty() {
                    self.nodes.remove(&owner.uid);
                }
            }
        }
        if !node.dependents.is_empty() {
            work.absent.push(uid.into());
        }
        work.delete.extend(node.dependents);
        work
    }

    /// The objects that name this one as an owner.
    pub(super) fn dependents(&self, uid: &str) -> Vec<Uid> {
        self.nodes.get(uid).map(|node| node.dependents.iter().cloned().collect()).unwrap_or_default()
    }

    /// The same without those of other namespaces. Their references are invalid, and must not hold up the deletion.
    pub(super) fn valid_dependents(&self, uid: &str) -> Vec<Uid> {
        let namespace = |uid: &str| self.nodes.get(uid).map_or("", |node| node.identity.namespace.as_str());
        let mut dependents = self.dependents(uid);
        dependents.retain(|dependent| namespace(uid).is_empty() || namespace(uid) == namespace(dependent));
        dependents
    }

    /// Dependents that the object's foreground deletion has to wait for.
    pub(super) fn blocking(&self, uid: &str) -> Vec<Uid> {
        let blocks = |dependent: &Uid| {
            let mut owners = self.nodes.get(dependent).into_iter().flat_map(|node| &*node.owners);
            owners.any(|owner| owner.uid == uid && owner.blocks)
        };
        self.valid_dependents(uid).into_iter().filter(blocks).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(uid: &str, blocks: bool) -> PodOwner {
        let name = uid.into();
        let uid = uid.into();
        PodOwner { api_version: "apps/v1".into(), kind: "ReplicaSet".into(), name, uid, controller: true, blocks }
    }

    fn seen(uid: &str, owners: &[PodOwner]) -> ObservedObject {
        ObservedObject {
            uid: uid.into(),
            namespace: "ns".into(),
            name: uid.into(),
            owners: owners.into(),
            deleting: false,
            foreground: false,
            orphan: false,
        }
    }

    fn sorted(mut uids: Vec<Uid>) -> Vec<Uid> {
        uids.sort();
        uids
    }

    #[test]
    fn an_owner_that_is_only_named_is_asked_for() {
        let mut graph = OwnerGraph::default();
        let work = graph.upsert("v1", "Pod", seen("pod", &[owner("rs", true)]));
        assert_eq!(work.delete, ["rs"]);
        assert!(graph.get("rs").unwrap().is_virtual);
        // It appears: nothing to do.
        assert_eq!(graph.upsert("apps/v1", "ReplicaSet", seen("rs", &[])), GcWork::default());
        assert!(!graph.get("rs").unwrap().is_virtual);
        assert_eq!(graph.dependents("rs"), ["pod"]);
    }

    #[test]
    fn an_object_of_another_namespace_blocks_no_owner() {
        let mut graph = OwnerGraph::default();
        graph.upsert("apps/v1", "ReplicaSet", seen("rs", &[]));
        graph.upsert("v1", "Pod", seen("own", &[owner("rs", true)]));
        graph.upsert(
            "v1",
            "Pod",
            ObservedObject { namespace: "other".into(), ..seen("foreign", &[owner("rs", true)]) },
        );
        assert_eq!(graph.blocking("rs"), ["own"]);
    }

    #[test]
    fn what_an_object_leaves_behind_is_looked_at() {
        let mut graph = OwnerGraph::default();
        graph.upsert("apps/v1", "ReplicaSet", seen("rs", &[]));
        graph.upsert("v1", "Pod", seen("a", &[owner("rs", true)]));
        graph.upsert("v1", "Pod", seen("b", &[owner("rs", true)]));
        let work = graph.remove("rs");
        assert_eq!(sorted(work.delete), ["a", "b"]);
        assert_eq!(work.absent, ["rs"]);
        graph.remove("a");
        graph.remove("b");
        assert_eq!(graph.len(), 0);
    }

    #[test]
    fn foreground_deletion_waits_for_those_that_block() {
        let mut graph = OwnerGraph::default();
        graph.upsert("apps/v1", "ReplicaSet", seen("rs", &[]));
        graph.upsert("v1", "Pod", seen("blocks", &[owner("rs", true)]));
        graph.upsert("v1", "Pod", seen("free", &[owner("rs", false)]));
        let waiting = ObservedObject { deleting: true, foreground: true, ..seen("rs", &[]) };
        let work = graph.upsert("apps/v1", "ReplicaSet", waiting.clone());
        assert_eq!(sorted(work.delete), ["blocks", "free", "rs"]);
        assert_eq!(graph.blocking("rs"), ["blocks"]);
        assert_eq!(graph.upsert("apps/v1", "ReplicaSet", waiting), GcWork::default(), "once");
        assert_eq!(graph.remove("blocks").delete, ["rs"]);
        assert!(graph.blocking("rs").is_empty());
    }

    #[test]
    fn a_reference_that_is_taken_off_frees_both_sides() {
        let mut graph = OwnerGraph::default();
        graph.upsert("apps/v1", "ReplicaSet", ObservedObject { deleting: true, foreground: true, ..seen("rs", &[]) });
        graph.upsert("v1", "Pod", seen("pod", &[owner("rs", true)]));
        let work = graph.upsert("v1", "Pod", seen("pod", &[]));
        assert_eq!(sorted(work.delete), ["pod", "rs"]);
        assert!(graph.dependents("rs").is_empty());
    }

    #[test]
    fn orphaning_is_asked_for() {
        let mut graph = OwnerGraph::default();
        graph.upsert("apps/v1", "ReplicaSet", seen("rs", &[]));
        let work =
            graph.upsert("apps/v1", "ReplicaSet", ObservedObject { deleting: true, orphan: true, ..seen("rs", &[]) });
        assert_eq!((work.orphan.as_slice(), work.delete.len()), (&[Uid::from("rs")][..], 0));
    }

    #[test]
    fn a_dependent_in_another_namespace_is_looked_at_whichever_comes_first() {
        let copy = || ObservedObject { namespace: "other".into(), ..seen("copy", &[owner("rs", true)]) };
        let mut graph = OwnerGraph::default();
        graph.upsert("v1", "Pod", copy());
        assert_eq!(graph.upsert("apps/v1", "ReplicaSet", seen("rs", &[])).delete, ["copy"]);

        graph.remove("copy");
        assert_eq!(graph.upsert("v1", "Pod", copy()).delete, ["copy"]);
    }

    #[test]
    fn a_held_object_can_be_deleted_in_the_foreground_twice() {
        let mut graph = OwnerGraph::default();
        for foreground in [true, false, true] {
            let work = graph.upsert("v1", "Pod", ObservedObject { deleting: true, foreground, ..seen("held", &[]) });
            assert_eq!(work.delete.len(), usize::from(foreground));
        }
    }
}

//! Feeds the graph with the metadata of every object of every deletable resource.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::reflector::ReflectorSink;
use client::{ListWatchSource, ObjectChange};
use compact_str::CompactString;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::watch;

use super::GarbageCollector;
use super::graph::{FOREGROUND, ORPHAN, ObservedObject, Uid, group_of};
use crate::discovery::{DiscoveredResource, ResourceChanges};
use crate::pod::{PodOwner, SlimPod, shared_owners};

/// The metadata that the graph needs.
#[derive(Deserialize)]
pub(super) struct GraphMeta {
    pub metadata: GraphMetaFields,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct GraphMetaFields {
    #[serde(default)]
    namespace: CompactString,
    name: CompactString,
    pub uid: Uid,
    #[serde(default)]
    pub resource_version: String,
    #[serde(default)]
    owner_references: Option<Vec<PodOwner>>,
    #[serde(default)]
    pub finalizers: Option<Vec<CompactString>>,
    #[serde(default)]
    pub deletion_timestamp: Option<CompactString>,
}

impl GraphMetaFields {
    pub(super) fn has_finalizer(&self, name: &str) -> bool {
        self.finalizers.iter().flatten().any(|finalizer| finalizer == name)
    }

    pub(super) fn owners(&self) -> &[PodOwner] {
        self.owner_references.as_deref().unwrap_or_default()
    }
}

/// The sink of one resource's reflector.
pub(super) struct ResourceMonitor {
    pub collector: Arc<GarbageCollector>,
    pub api_version: String,
    pub kind: String,
    /// It was started after the graph was built.
    pub is_late: bool,
    pub synced: watch::Sender<bool>,
}

impl ReflectorSink<GraphMeta> for ResourceMonitor {
    fn revision(object: &GraphMeta) -> &str {
        &object.metadata.resource_version
    }

    fn replace(&mut self, objects: Vec<GraphMeta>) {
        // Objects may have been deleted during a gap; before the very first list there was no gap.
        if self.is_late || *self.synced.borrow() {
            let present: HashSet<&Uid> = objects.iter().map(|object| &object.metadata.uid).collect();
            let known = self.collector.of_kind(&self.api_version, &self.kind);
            known.iter().filter(|uid| !present.contains(uid)).for_each(|uid| self.collector.removed(uid));
        }
        for object in objects {
            self.upsert(object);
        }
        self.synced.send_replace(true);
    }

    fn upsert(&mut self, object: GraphMeta) {
        let meta = object.metadata;
        let seen = ObservedObject {
            deleting: meta.deletion_timestamp.is_some(),
            foreground: meta.has_finalizer(FOREGROUND),
            orphan: meta.has_finalizer(ORPHAN),
            owners: shared_owners(meta.owner_references.unwrap_or_default()),
            uid: meta.uid,
            namespace: meta.namespace,
            name: meta.name,
        };
        self.collector.seen(&self.api_version, &self.kind, seen);
    }

    fn delete(&mut self, object: GraphMeta) {
        self.collector.removed(&object.metadata.uid);
    }
}

/// Pods come from the cache that all controllers share.
pub(super) fn pod_changed(collector: &GarbageCollector, change: &ObjectChange<SlimPod>) {
    let replaced = |old: &&Arc<SlimPod>| change.new.as_ref().is_none_or(|new| new.uid != old.uid);
    if let Some(old) = change.old.as_ref().filter(replaced) {
        collector.removed(&old.uid);
    }
    // Most changes are of the status only.
    if let (Some(old), Some(new)) = (&change.old, &change.new)
        && (&old.uid, &old.owners, &old.finalizers, old.is_deleting())
            == (&new.uid, &new.owners, &new.finalizers, new.is_deleting())
    {
        return;
    }
    if let Some(pod) = &change.new {
        let has = |name: &str| pod.finalizers.iter().any(|finalizer| finalizer == name);
        let seen = ObservedObject {
            uid: pod.uid.clone(),
            namespace: pod.namespace.clone(),
            name: pod.name.clone(),
            owners: pod.owners.clone(),
            deleting: pod.is_deleting(),
            foreground: has(FOREGROUND),
            orphan: has(ORPHAN),
        };
        collector.seen("v1", "Pod", seen);
    }
}

/// Whether objects of this resource are collected. Events are not: there are many, and they expire by themselves.
pub(super) fn is_monitored(resource: &DiscoveredResource) -> bool {
    let events = resource.plural == "events" && (resource.group.is_empty() || resource.group == "events.k8s.io");
    !events && ["delete", "list", "watch"].iter().all(|verb| resource.can(verb))
}

pub(super) fn source(resource: &DiscoveredResource) -> ListWatchSource {
    ListWatchSource::at(&resource.group, &resource.version, &resource.plural, None).metadata_only()
}

/// Finds the resource of a kind by group and kind, because references may name any version.
#[derive(Default)]
pub(super) struct RestMapper {
    resources: Mutex<HashMap<(String, String), DiscoveredResource>>,
}

impl RestMapper {
    pub(super) fn learn(&self, changes: &ResourceChanges) {
        let mut map = self.resources.lock();
        for resource in &changes.gone {
            map.remove(&(resource.group.clone(), resource.kind.clone()));
        }
        for resource in &changes.came {
            map.insert((resource.group.clone(), resource.kind.clone()), resource.clone());
        }
    }

    pub(super) fn resource(&self, api_version: &str, kind: &str) -> Option<DiscoveredResource> {
        self.resources.lock().get(&(group_of(api_version).to_owned(), kind.to_owned())).cloned()
    }
}

//! Handles one object of the collector: reads it live, reads its owners live, then deletes it, patches it or waits.

use client::EventType;
use http::Request;
use k8s_openapi::api::core::v1::ObjectReference;
use serde_json::{Value, json};

use super::GarbageCollector;
use super::graph::{FOREGROUND, GcWork, ORPHAN, ObjectIdentity, Uid};
use super::monitor::{GraphMeta, GraphMetaFields};
use crate::discovery::DiscoveredResource;
use crate::pod::PodOwner;
use crate::skeleton::{Error, SyncResult, ignore_not_found, is_conflict, is_invalid, is_not_found};

/// An object's owners by state.
#[derive(Default)]
struct ClassifiedOwners<'a> {
    solid: Vec<&'a PodOwner>,
    /// Gone, so they hold nothing.
    dangling: Vec<&'a PodOwner>,
    /// Being deleted in the foreground, so they wait for this object.
    waiting: Vec<&'a PodOwner>,
}

impl GarbageCollector {
    pub(super) async fn attempt_to_delete(&self, uid: Uid) -> SyncResult {
        let Some((identity, waits, is_virtual)) = self.node(&uid) else { return Ok(None) };
        let Some(resource) = self.mapper.resource(&identity.api_version, &identity.kind) else {
            if is_virtual {
                // The kind is not served. The owner may exist, so nothing may be deleted.
                return Err(Error::Invalid(format!("unknown kind {} {}", identity.api_version, identity.kind)));
            }
            return Ok(None);
        };
        let live = match self.get(&resource, &identity).await? {
            Some(live) if live.uid == uid => live,
            // The reference that led here may be wrong, so each dependent looks for the owner by its own.
            _ if is_virtual => {
                let delete = self.graph.lock().dependents(&uid);
                self.enqueue(GcWork { delete, ..GcWork::default() });
                return Ok(None);
            }
            _ => {
                self.removed_live(&uid);
                return Ok(None);
            }
        };
        if is_virtual {
            // It exists; its monitor will report it.
            return Ok(None);
        }
        if live.deletion_timestamp.is_some() && !waits {
            return Ok(None);
        }
        if waits {
            return self.finish_foreground(&uid, &resource, &identity, &live).await;
        }
        if live.owners().is_empty() {
            return Ok(None);
        }
        let owners = self.classify(&identity, resource.namespaced, &live).await?;
        if !owners.solid.is_empty() {
            let loose: Vec<&str> = owners.dangling.iter().chain(&owners.waiting).map(|owner| &*owner.uid).collect();
            if loose.is_empty() {
                return Ok(None);
            }
            return self.drop_references(&resource, &identity, &uid, &loose).await;
        }
        let (has_dependents, is_in_circle) = self.dependents(&uid);
        if is_in_circle && !owners.waiting.is_empty() && live.owners().iter().any(|owner| owner.blocks) {
            // The object and its owner would wait for each other. It is looked at again without the block.
            self.unblock(&resource, &identity, &uid).await?;
            self.delete.add(uid);
            return Ok(None);
        }
        let policy = match () {
            () if live.has_finalizer(ORPHAN) => "Orphan",
            () if live.has_finalizer(FOREGROUND) => "Foreground",
            () if !owners.waiting.is_empty() && has_dependents => "Foreground",
            () => "Background",
        };
        self.delete(&resource, &identity, &live, policy).await
    }

    fn node(&self, uid: &str) -> Option<(ObjectIdentity, bool, bool)> {
        let graph = self.graph.lock();
        let node = graph.get(uid)?;
        Some((node.identity.clone(), node.waits, node.is_virtual))
    }

    /// Whether the object has dependents, and whether one of them is being deleted in the foreground.
    fn dependents(&self, uid: &str) -> (bool, bool) {
        let graph = self.graph.lock();
        let dependents = graph.dependents(uid);
        let is_in_circle = dependents.iter().any(|dependent| graph.get(dependent).is_some_and(|node| node.waits));
        (!dependents.is_empty(), is_in_circle)
    }

    /// Handles an object that is gone although no event has said so yet: its dependents are looked at.
    fn removed_live(&self, uid: &Uid) {
        self.note_absent(uid.clone());
        self.removed(uid);
    }

    /// Lets an object that is deleted in the foreground go when it has no blocking dependents left.
    async fn finish_foreground(
        &self,
        uid: &Uid,
        resource: &DiscoveredResource,
        identity: &ObjectIdentity,
        live: &GraphMetaFields,
    ) -> SyncResult {
        let (blocking, waiting) = {
            let graph = self.graph.lock();
            let blocking = graph.blocking(uid);
            let idle = |dependent: &&Uid| graph.get(dependent).is_some_and(|node| !node.waits);
            let idle: Vec<Uid> = blocking.iter().filter(idle).cloned().collect();
            (!blocking.is_empty(), idle)
        };
        if blocking {
            for dependent in waiting {
                self.delete.add(dependent);
            }
            return Ok(None);
        }
        self.remove_finalizer(resource, identity, live, FOREGROUND).await
    }

    async fn classify<'a>(
        &self,
        identity: &ObjectIdentity,
        namespaced: bool,
        live: &'a GraphMetaFields,
    ) -> Result<ClassifiedOwners<'a>, Error> {
        let mut owners = ClassifiedOwners::default();
        for owner in live.owners() {
            let resource = self.mapper.resource(&owner.api_version, &owner.kind);
            if !namespaced && resource.as_ref().is_some_and(|resource| resource.namespaced) {
                // A cluster-scoped object cannot have a namespaced owner, because the reference does not say in which
                // namespace.
                self.report_wrong_namespace(identity, &live.uid, owner);
                owners.solid.push(owner);
                continue;
            }
            if self.is_absent(&owner.uid) {
                owners.dangling.push(owner);
                continue;
            }

            let Some(resource) = resource else {
                return Err(Error::Invalid(format!("unknown kind of owner {} {}", owner.api_version, owner.kind)));
            };
            let wanted = ObjectIdentity {
                api_version: owner.api_version.clone(),
                kind: owner.kind.clone(),
                namespace: identity.namespace.clone(),
                name: owner.name.clone(),
            };
            match self.get(&resource, &wanted).await? {
                Some(found) if found.uid == owner.uid => {
                    let waits = found.deletion_timestamp.is_some() && found.has_finalizer(FOREGROUND);
                    if waits { owners.waiting.push(owner) } else { owners.solid.push(owner) }
                }
                _ => {
                    // The owner may live in another namespace, so this says nothing about its other dependents.
                    if let Some((real, _, false)) = self.node(&owner.uid)
                        && resource.namespaced
                        && real.namespace != identity.namespace
                    {
                        self.report_wrong_namespace(identity, &live.uid, owner);
                    }
                    owners.dangling.push(owner);
                }
            }
        }
        Ok(owners)
    }

    fn report_wrong_namespace(&self, identity: &ObjectIdentity, uid: &str, owner: &PodOwner) {
        let namespace = &identity.namespace;
        let text = format!(
            "ownerRef {}/{}, namespace: {namespace}, name: {}, uid: {} does not exist in namespace \"{namespace}\"",
            owner.api_version, owner.kind, owner.name, owner.uid
        );
        self.recorder.event(&reference(identity, uid), EventType::Warning, "OwnerRefInvalidNamespace", &text);
    }

    /// Removes the references to the owners with the UIDs `loose`. An owner that was added meanwhile stays.
    async fn drop_references(
        &self,
        resource: &DiscoveredResource,
        identity: &ObjectIdentity,
        uid: &str,
        loose: &[&str],
    ) -> SyncResult {
        let remove = |all: &mut Vec<Value>| all.retain(|owner| loose.iter().all(|uid| owner["uid"] != **uid));
        self.change_references(resource, identity, uid, remove).await
    }

    /// Stops this object from blocking the deletion of its owners.
    async fn unblock(&self, resource: &DiscoveredResource, identity: &ObjectIdentity, uid: &str) -> SyncResult {
        let unblock =
            |all: &mut Vec<Value>| all.iter_mut().for_each(|owner| owner["blockOwnerDeletion"] = json!(false));
        self.change_references(resource, identity, uid, unblock).await
    }

    /// Reads the whole object again, changes its references, and writes it with the resourceVersion that was read.
    async fn change_references(
        &self,
        resource: &DiscoveredResource,
        identity: &ObjectIdentity,
        uid: &str,
        change: impl FnOnce(&mut Vec<Value>),
    ) -> SyncResult {
        let path = format!("{}/{}", resource.path(&identity.namespace), identity.name);
        let Some(object) = self.get_whole(&path).await? else { return Ok(None) };
        let metadata = &object["metadata"];
        if metadata["uid"] != uid {
            return Ok(None);
        }
        let all = metadata["ownerReferences"].as_array().cloned().unwrap_or_default();
        let mut left = all.clone();
        change(&mut left);
        if left == all {
            return Ok(None);
        }
        let left = if left.is_empty() { Value::Null } else { json!(left) };
        let patch = json!({ "metadata": { "uid": uid, "resourceVersion": metadata["resourceVersion"], "ownerReferences": left } });
        self.patch(&path, &patch).await
    }

    /// Detaches the dependents of an object before it is deleted.
    pub(super) async fn attempt_to_orphan(&self, uid: Uid) -> SyncResult {
        let Some((identity, _, _)) = self.node(&uid) else { return Ok(None) };
        let Some(resource) = self.mapper.resource(&identity.api_version, &identity.kind) else { return Ok(None) };
        let dependents: Vec<(Uid, ObjectIdentity)> = {
            let graph = self.graph.lock();
            let known = |uid: Uid| graph.get(&uid).map(|node| (uid.clone(), node.identity.clone()));
            graph.valid_dependents(&uid).into_iter().filter_map(known).collect()
        };
        for (dependent, identity) in dependents {
            let Some(resource) = self.mapper.resource(&identity.api_version, &identity.kind) else {
                return Err(Error::Invalid(format!("unknown kind {} {}", identity.api_version, identity.kind)));
            };
            self.drop_references(&resource, &identity, &dependent, &[&uid]).await?;
        }
        // Only now that all dependents are detached may the object be deleted.
        match self.get(&resource, &identity).await? {
            Some(live) if live.uid == uid => self.remove_finalizer(&resource, &identity, &live, ORPHAN).await,
            _ => Ok(None),
        }
    }

    async fn remove_finalizer(
        &self,
        resource: &DiscoveredResource,
        identity: &ObjectIdentity,
        live: &GraphMetaFields,
        name: &str,
    ) -> SyncResult {
        if !live.has_finalizer(name) {
            return Ok(None);
        }
        let left: Vec<&str> = live.finalizers.iter().flatten().map(|f| f.as_str()).filter(|f| *f != name).collect();
        let left = if left.is_empty() { Value::Null } else { json!(left) };
        let path = format!("{}/{}", resource.path(&identity.namespace), identity.name);
        let patch =
            json!({ "metadata": { "uid": live.uid, "resourceVersion": live.resource_version, "finalizers": left } });
        self.patch(&path, &patch).await
    }

    async fn get(
        &self,
        resource: &DiscoveredResource,
        identity: &ObjectIdentity,
    ) -> Result<Option<GraphMetaFields>, Error> {
        let path = format!("{}/{}", resource.path(&identity.namespace), identity.name);
        let accept = format!("{},application/json", client::ListWatchSource::METADATA_ONLY);
        let request = Request::get(path).header("accept", accept).body(Vec::new()).map_err(kube::Error::HttpError)?;
        match client::request::<GraphMeta>(&self.client, request).await {
            Ok(object) => Ok(Some(object.metadata)),
            Err(error) if is_not_found(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn get_whole(&self, path: &str) -> Result<Option<Value>, Error> {
        let request = Request::get(path).header("accept", "application/json").body(Vec::new());
        match client::request::<Value>(&self.client, request.map_err(kube::Error::HttpError)?).await {
            Ok(object) => Ok(Some(object)),
            Err(error) if is_not_found(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn patch(&self, path: &str, patch: &Value) -> SyncResult {
        let request = Request::patch(path).header("content-type", "application/merge-patch+json");
        let request = request.body(patch.to_string().into()).map_err(kube::Error::HttpError)?;
        match client::request::<Value>(&self.client, request).await {
            // Gone or replaced by another object, whose own events lead to what is needed.
            Err(error) if is_not_found(&error) || is_invalid(&error) => Ok(None),
            Err(error) if is_conflict(&error) => Err(Error::Wait("the object changed meanwhile")),
            outcome => Ok(outcome.map(|_| None)?),
        }
    }

    /// Deletes the object that was examined, if it has not changed since.
    async fn delete(
        &self,
        resource: &DiscoveredResource,
        identity: &ObjectIdentity,
        live: &GraphMetaFields,
        policy: &str,
    ) -> SyncResult {
        let options = json!({
            "kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy,
            "preconditions": { "uid": live.uid, "resourceVersion": live.resource_version }
        });
        let path = format!("{}/{}", resource.path(&identity.namespace), identity.name);
        let request = Request::delete(path).header("content-type", "application/json").body(options.to_string().into());
        match client::request::<Value>(&self.client, request.map_err(kube::Error::HttpError)?).await {
            Err(error) if is_conflict(&error) => Err(Error::Wait("the object changed meanwhile")),
            outcome => Ok(ignore_not_found(outcome).map(|()| None)?),
        }
    }
}

fn reference(identity: &ObjectIdentity, uid: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some(identity.api_version.to_string()),
        kind: Some(identity.kind.to_string()),
        namespace: Some(identity.namespace.to_string()),
        name: Some(identity.name.to_string()),
        uid: Some(uid.to_owned()),
        ..ObjectReference::default()
    }
}

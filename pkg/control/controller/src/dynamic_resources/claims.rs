//! Creates the ResourceClaims that pods want from templates, and ends the use of claims when pods end.
//!
//! The scheduler reserves claims for pods. For those that got their node in another way, this controller does.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use client::{Api, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use kube::api::{Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;

use super::generate::{POD_CLAIM, generate};
use super::{claim_names, is_reserved_for, owner, pods_by_claim, release, users};
use crate::pod::{DeviceClaim, SlimPod};
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, ignore_not_found, message};

const NAME: &str = "resource_claim";
const WORKERS: usize = 10;
/// The API's limit of users for one claim.
const USERS_MAX: usize = 256;

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
enum ResourceClaimKey {
    Pod(ObjectKey),
    Claim(ObjectKey),
}

/// Claims that the cache or the pod's status may not show yet: the pod's UID, and names by those within the pod.
type Created = (String, BTreeMap<String, String>);

struct ResourceClaimController {
    pods: Store<SlimPod>,
    claims: Store<ResourceClaim>,
    claims_by_pod: Index<ResourceClaim>,
    created: Mutex<HashMap<ObjectKey, Created>>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let claims = context.informers.get::<ResourceClaim>(WatchScope::all());
    pods.synced().await;
    claims.synced().await;
    let queue: WorkQueue<ResourceClaimKey> = WorkQueue::new(NAME);
    let pods_by_claim = pods_by_claim(&pods.store());
    let controller = Arc::new(ResourceClaimController {
        pods: pods.store(),
        claims: claims.store(),
        claims_by_pod: claims
            .store()
            .index("pod", |claim| owner(claim).map(|pod| pod.uid.as_str().into()).into_iter().collect()),
        created: Mutex::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed(&pods, {
        let queue = queue.clone();
        move |change| on_pod(&queue, change)
    });
    tasks.feed(&claims, {
        let queue = queue.clone();
        move |change: &ObjectChange<ResourceClaim>| {
            if change.new.is_some() {
                queue.add(ResourceClaimKey::Claim(change.key.clone()));
            }
            for pod in pods_by_claim.get(&change.key.to_string()) {
                queue.add(ResourceClaimKey::Pod(ObjectKey::of(&*pod)));
            }
        }
    });
    tasks.work_with(NAME, &queue, WORKERS, &controller, |c, key| async move {
        match key {
            ResourceClaimKey::Pod(key) => c.sync_pod(key).await,
            ResourceClaimKey::Claim(key) => release::sync(&c.context, &c.pods, &c.claims, key).await,
        }
    });
    tasks.run(&context).await
}

fn on_pod(queue: &WorkQueue<ResourceClaimKey>, change: &ObjectChange<SlimPod>) {
    let facts = |pod: &SlimPod| {
        (
            pod.uid.clone(),
            pod.device_claims.clone(),
            !pod.node_name.is_empty(),
            release::is_done(pod),
            pod.is_deleting(),
        )
    };
    let old = change.old.as_deref();
    let new = change.new.as_deref();
    let has_claims = old.into_iter().chain(new).any(|pod| !pod.device_claims.is_empty());
    if !has_claims || old.map(facts) == new.map(facts) {
        return;
    }
    queue.add(ResourceClaimKey::Pod(change.key.clone()));
    let gone = old.filter(|old| new.is_none_or(|new| new.uid != old.uid));
    for pod in gone.into_iter().chain(new.filter(|pod| release::is_done(pod))) {
        for name in claim_names(pod) {
            queue.add(ResourceClaimKey::Claim(ObjectKey::new(&pod.namespace, name)));
        }
    }
}

impl ResourceClaimController {
    async fn sync_pod(&self, key: ObjectKey) -> SyncResult {
        let Some(pod) = self.pods.get_key(&key).filter(|pod| !pod.is_deleting() && !release::is_done(pod)) else {
            self.created.lock().remove(&key);
            return Ok(None);
        };
        let mut statuses = Vec::new();
        for wanted in pod.device_claims.iter().filter(|claim| !claim.template.is_empty()) {
            match self.ensure(&key, &pod, wanted).await {
                Ok(None) => {}
                Ok(Some(name)) => statuses.push(json!({ "name": wanted.name, "resourceClaimName": name })),
                Err(error) => {
                    let text = format!("PodResourceClaim {}: {error}", wanted.name);
                    let reason = "FailedResourceClaimCreation";
                    self.context.recorder.event(&pod.reference(), EventType::Warning, reason, &text);
                    return Err(Error::Invalid(format!("pod {key}, {text}")));
                }
            }
        }
        if !statuses.is_empty() {
            let patch = json!({ "metadata": { "uid": pod.uid }, "status": { "resourceClaimStatuses": statuses } });
            let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &pod.namespace);
            let written = api.patch_status(&pod.name, &PatchParams::default(), &Patch::Strategic(patch)).await;
            ignore_not_found(written)?;
        }
        if !pod.node_name.is_empty() {
            self.reserve(&pod).await?;
        }
        Ok(None)
    }

    /// Returns the name of the claim, if the pod's status does not have it yet.
    async fn ensure(&self, key: &ObjectKey, pod: &SlimPod, wanted: &DeviceClaim) -> Result<Option<String>, Error> {
        let is_own = |claim: &ResourceClaim| owner(claim).is_some_and(|owner| owner.uid == pod.uid);
        let api: Api<ResourceClaim> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        match wanted.claim.as_deref() {
            Some("") => return Ok(None),
            // The cache may not show it yet. If it was deleted or replaced, the pod needs another one.
            Some(name) if self.claims.get(&pod.namespace, name).is_some_and(|claim| is_own(&claim)) => return Ok(None),
            Some(name) if api.get_opt(name).await?.is_some_and(|claim| is_own(&claim)) => return Ok(None),
            Some(_) => self.forget(key, &wanted.name),
            None => {
                let known = self.created.lock().get(key).filter(|(uid, _)| *uid == pod.uid).cloned();
                if let Some(name) = known.and_then(|(_, mut names)| names.remove(wanted.name.as_str())) {
                    return Ok(Some(name));
                }
            }
        }
        // It may be left from an attempt that ended before the status was written.
        let of_pod = self.claims_by_pod.get(&pod.uid);
        let left = of_pod.iter().find(|claim| {
            let annotations = claim.metadata.annotations.as_ref();
            annotations.and_then(|all| all.get(POD_CLAIM)).is_some_and(|name| *name == wanted.name)
        });
        if let Some(name) = left.and_then(|claim| claim.metadata.name.clone()) {
            return Ok(Some(name));
        }
        let templates: Api<ResourceClaimTemplate> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        let template = templates.get(&wanted.template).await.map_err(|error| {
            Error::Invalid(format!("resource claim template {:?}: {}", wanted.template, message(&error)))
        })?;
        let claim = api.create(&PostParams::default(), &generate(pod, &wanted.name, template)).await?;
        let name = claim.metadata.name.unwrap_or_default();
        let mut created = self.created.lock();
        let (uid, names) = created.entry(key.clone()).or_default();
        if *uid != pod.uid {
            (*uid, *names) = (pod.uid.to_string(), BTreeMap::new());
        }
        names.insert(wanted.name.to_string(), name.clone());
        Ok(Some(name))
    }

    fn forget(&self, key: &ObjectKey, name: &str) {
        if let Some((_, names)) = self.created.lock().get_mut(key) {
            names.remove(name);
        }
    }

    /// Reserves allocated claims for a pod on a node.
    async fn reserve(&self, pod: &SlimPod) -> Result<(), Error> {
        let api: Api<ResourceClaim> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        for wanted in pod.device_claims.iter() {
            let name = wanted.claim.as_deref().unwrap_or_default();
            let Some(claim) = self.claims.get(&pod.namespace, name) else { continue };
            let is_foreign = !wanted.template.is_empty() && owner(&claim).is_none_or(|owner| owner.uid != pod.uid);
            let is_allocated = claim.status.as_ref().is_some_and(|status| status.allocation.is_some());
            let is_full = users(&claim).len() >= USERS_MAX;
            if is_foreign || !is_allocated || is_full || is_reserved_for(&claim, pod) {
                continue;
            }
            let mut all = json!(users(&claim));
            if let Some(all) = all.as_array_mut() {
                all.push(json!({ "resource": "pods", "name": pod.name, "uid": pod.uid }));
            }
            let patch = json!({
                "metadata": { "resourceVersion": claim.metadata.resource_version }, "status": { "reservedFor": all },
            });
            ignore_not_found(api.patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).unread().await)?;
        }
        Ok(())
    }
}

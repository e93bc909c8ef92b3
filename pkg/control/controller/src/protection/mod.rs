//! Protects storage in use: the finalizers of claims, volumes and classes are removed only when nothing uses them any
//! more.

pub mod classes;

use std::sync::Arc;

use client::{Api, Cached, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{ListParams, ObjectMeta, PostParams};
use serde::Serialize;
use volume_binding::{Claim, Volume, VolumePhase};

use crate::pod::SlimPod;
use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, enqueue, ignore_not_found, is_not_found, live,
};

const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";
const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";
const CLAIMS: &str = "pvcprotection";
const VOLUMES: &str = "pvprotection";

/// What to do with our finalizer on an object.
#[derive(Debug, PartialEq, Eq)]
enum FinalizerAction {
    Nothing,
    /// It is missing.
    Add,
    /// The object is being deleted, and may go when nothing uses it.
    Release,
}

fn hold(is_deleting: bool, finalizers: &[impl AsRef<str>], finalizer: &str) -> FinalizerAction {
    match (is_deleting, finalizers.iter().any(|one| one.as_ref() == finalizer)) {
        (false, false) => FinalizerAction::Add,
        (true, true) => FinalizerAction::Release,
        _ => FinalizerAction::Nothing,
    }
}

/// Adds the finalizer, or removes it if present.
fn turn(metadata: &mut ObjectMeta, finalizer: &str) {
    let finalizers = metadata.finalizers.get_or_insert_default();
    match finalizers.iter().position(|one| one == finalizer) {
        Some(at) => drop(finalizers.remove(at)),
        None => finalizers.push(finalizer.to_owned()),
    }
}

/// The same for an object that is only partly cached, if it still has the version that was examined.
async fn turn_live<K>(api: &Api<K>, name: &str, version: &str, finalizer: &str) -> SyncResult
where
    K: Cached + Clone + std::fmt::Debug + Serialize + k8s_openapi::Metadata<Ty = ObjectMeta>,
{
    let mut live = match live(api, name, version).await {
        Err(Error::Client(error)) if is_not_found(&error) => return Ok(None),
        live => live?,
    };
    turn(live.metadata_mut(), finalizer);
    ignore_not_found(api.replace(name, &PostParams::default(), &live).unread().await)?;
    Ok(None)
}

pub async fn claims(context: ControllerContext) -> Result<(), Error> {
    let claims = context.informers.get::<Claim>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    claims.synced().await;
    pods.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(CLAIMS);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&claims, enqueue(&queue));
    tasks.feed(&pods, {
        let queue = queue.clone();
        let claims = claims.store();
        move |change: &ObjectChange<SlimPod>| {
            let is_replaced = |pod: &SlimPod| change.old.as_ref().is_some_and(|old| old.uid != pod.uid);
            if change.new.as_ref().is_none_or(|pod| pod.is_deleting() || is_replaced(pod)) {
                let waiting = claims.list_namespace(&change.key.namespace);
                for claim in waiting.iter().filter(|claim| claim.is_deleting) {
                    queue.add(ObjectKey::of(&**claim));
                }
            }
        }
    });
    let shared = Arc::new((context.clone(), claims.store()));
    tasks.work_with(
        CLAIMS,
        &queue,
        2,
        &shared,
        |shared, key| async move { sync_claim(&shared.0, &shared.1, key).await },
    );
    tasks.run(&context).await
}

async fn sync_claim(context: &ControllerContext, claims: &Store<Claim>, key: ObjectKey) -> SyncResult {
    let Some(claim) = claims.get_key(&key) else { return Ok(None) };
    let hold = hold(claim.is_deleting, &claim.finalizers, CLAIM_FINALIZER);
    if hold == FinalizerAction::Nothing {
        return Ok(None);
    }
    if hold == FinalizerAction::Release {
        // Read live: a pod that the cache does not know yet must not lose its data.
        let pods: Api<Pod> = Api::namespaced(context.client.clone(), &key.namespace);
        if pods.list(&ListParams::default()).await?.items.iter().any(|pod| uses(pod, &key.name)) {
            return Ok(None);
        }
    }
    let api: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &key.namespace);
    turn_live(&api, &claim.name, &claim.resource_version, CLAIM_FINALIZER).await
}

/// Whether the pod has a volume of the claim. Its phase does not matter, because the node unmounts volumes after the pod
/// has ended. A pod without a node gets none while the claim is being deleted.
fn uses(pod: &Pod, claim: &str) -> bool {
    let is_placed = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).is_some_and(|node| !node.is_empty());
    let is_off_its_node = pod.metadata.deletion_grace_period_seconds == Some(0);
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    let pod_name = pod.name();
    is_placed
        && volumes.iter().any(|volume| match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => source.claim_name == claim,
            // The claim of an ephemeral volume is named after the pod and the volume. The pod owns it, so a deletion
            // in the foreground waits for the claim.
            (None, Some(_)) => !is_off_its_node && claim == format!("{pod_name}-{}", volume.name),
            (None, None) => false,
        })
}

pub async fn volumes(context: ControllerContext) -> Result<(), Error> {
    let volumes = context.informers.get::<Volume>(WatchScope::all());
    volumes.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(VOLUMES);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&volumes, enqueue(&queue));
    let shared = Arc::new((context.clone(), volumes.store()));
    tasks.work_with(VOLUMES, &queue, 1, &shared, |shared, key: ObjectKey| async move {
        sync_volume(&shared.0, &shared.1, &key.name).await
    });
    tasks.run(&context).await
}

async fn sync_volume(context: &ControllerContext, volumes: &Store<Volume>, name: &str) -> SyncResult {
    let Some(volume) = volumes.get("", name) else { return Ok(None) };
    let is_bound = volume.phase == VolumePhase::Bound;
    match hold(volume.is_deleting, &volume.finalizers, VOLUME_FINALIZER) {
        FinalizerAction::Nothing => return Ok(None),
        FinalizerAction::Release if is_bound => return Ok(None),
        FinalizerAction::Add | FinalizerAction::Release => {}
    }
    let api: Api<PersistentVolume> = Api::all(context.client.clone());
    turn_live(&api, name, &volume.resource_version, VOLUME_FINALIZER).await
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_finalizer_is_there_until_its_object_may_go() {
        let metadata = |finalizers: &[&str]| -> ObjectMeta {
            serde_json::from_value(json!({ "finalizers": finalizers })).unwrap()
        };
        let now = Some("2026-01-01T00:00:00Z");
        for (deleted, before, wanted, after) in [
            (None, ["a"].as_slice(), FinalizerAction::Add, ["a", "f"].as_slice()),
            (None, &["f"], FinalizerAction::Nothing, &[]),
            (now, &["f", "a"], FinalizerAction::Release, &["a"]),
            (now, &["a"], FinalizerAction::Nothing, &["a", "f"]),
        ] {
            let mut metadata = metadata(before);
            assert_eq!(hold(deleted.is_some(), before, "f"), wanted, "{before:?}");
            turn(&mut metadata, "f");
            assert_eq!(metadata.finalizers.unwrap(), after);
        }
    }

    #[test]
    fn a_claim_is_used_by_name_or_by_an_ephemeral_volume() {
        let pod = |phase: &str, node: &str| -> Pod {
            serde_json::from_value(json!({ "metadata": { "name": "p" }, "status": { "phase": phase }, "spec": { "nodeName": node, "containers": [], "volumes": [
                { "name": "a", "persistentVolumeClaim": { "claimName": "data" } }, { "name": "b", "ephemeral": {} }, { "name": "c", "emptyDir": {} }] } }))
            .unwrap()
        };
        let used = |phase: &str, claim: &str| uses(&pod(phase, "n"), claim);
        assert!(used("Running", "data") && used("Pending", "p-b"));
        assert!(!uses(&pod("Pending", ""), "data"), "it waits for another claim of that name");
        assert!(!used("Running", "p-c") && !used("Running", "other"));
        assert!(used("Succeeded", "data") && used("Failed", "p-b"), "the volumes may still be mounted");
        let mut removed = pod("Failed", "n");
        removed.metadata.deletion_grace_period_seconds = Some(0);
        assert!(uses(&removed, "data") && !uses(&removed, "p-b"));
    }
}

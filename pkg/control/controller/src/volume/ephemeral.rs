//! Generic ephemeral volumes: creates the claim that a pod's volume describes, and which is deleted with the pod.
//! Follows `k8s.io/kubernetes/pkg/controller/volume/ephemeral`.

use std::sync::Arc;

use client::{Api, EventType, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{ObjectMeta, PostParams};
use volume_binding::{Claim, ephemeral_claim};

use super::pods_by_claim;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, is_not_found, message};

const NAME: &str = "ephemeral_volume";
const WORKERS: usize = 5;

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let claims = context.informers.get::<Claim>(WatchScope::all());
    pods.synced().await;
    claims.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let users = pods_by_claim(&pods.store());
    let mut tasks = ControllerTasks::new();
    tasks.feed(&pods, {
        let queue = queue.clone();
        // A pod's volumes never change.
        move |change: &ObjectChange<SlimPod>| {
            let is_known = |pod: &SlimPod| change.old.as_ref().is_some_and(|old| old.uid == pod.uid);
            if change.new.as_deref().is_some_and(|pod| wants_claims(pod) && !is_known(pod)) {
                queue.add(change.key.clone());
            }
        }
    });
    tasks.feed(&claims, {
        let queue = queue.clone();
        // A deleted claim is created again, and a conflicting one may be gone.
        move |change: &ObjectChange<Claim>| {
            if change.new.is_none() {
                for pod in users.get(&change.key.to_string()).iter().filter(|pod| wants_claims(pod)) {
                    queue.add(ObjectKey::of(&**pod));
                }
            }
        }
    });
    let shared = Arc::new((context.clone(), pods.store(), claims.store()));
    tasks.work_with(NAME, &queue, WORKERS, &shared, |shared, key| async move {
        sync(&shared.0, &shared.1, &shared.2, key).await
    });
    tasks.run(&context).await
}

fn wants_claims(pod: &SlimPod) -> bool {
    !pod.is_deleting() && pod.claims.iter().any(|claim| !claim.ephemeral.is_empty())
}

async fn sync(context: &ControllerContext, pods: &Store<SlimPod>, claims: &Store<Claim>, key: ObjectKey) -> SyncResult {
    let Some(pod) = pods.get_key(&key).filter(|pod| wants_claims(pod)) else { return Ok(None) };
    for wanted in pod.claims.iter().filter(|claim| !claim.ephemeral.is_empty()) {
        let outcome = match claims.get(&pod.namespace, &wanted.name) {
            Some(claim) => is_for(&claim, &pod),
            None => create(context, &pod, &wanted.ephemeral).await,
        };
        if let Err(text) = outcome {
            let text = format!("ephemeral volume {}: {text}", wanted.ephemeral);
            context.recorder.event(&pod.reference(), EventType::Warning, "FailedBinding", &text);
            return Err(Error::Invalid(text));
        }
    }
    Ok(None)
}

fn is_for(claim: &Claim, pod: &SlimPod) -> Result<(), String> {
    if claim.controller() == Some(&pod.uid) {
        return Ok(());
    }
    let namespace = &pod.namespace;
    let claim = &claim.name;
    let pod = &pod.name;
    Err(format!("PVC {namespace}/{claim} was not created for pod {namespace}/{pod} (pod is not owner)"))
}

/// Creates a volume's claim from the template in the pod, which is not cached.
async fn create(context: &ControllerContext, pod: &SlimPod, volume: &str) -> Result<(), String> {
    let api: Api<Pod> = Api::namespaced(context.client.clone(), &pod.namespace);
    let whole = match api.get(&pod.name).await {
        Err(error) if is_not_found(&error) => return Ok(()),
        outcome => outcome.map_err(|error| message(&error))?,
    };
    let volumes = whole.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    let named = volumes.iter().find(|one| one.name == volume).and_then(|volume| claim(&whole, volume));
    let Some(claim) = named.filter(|_| whole.metadata.uid.as_deref() == Some(&pod.uid)) else { return Ok(()) };
    let name = claim.metadata.name.clone().unwrap_or_default();
    let api: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &pod.namespace);
    let created = api.create(&PostParams::default(), &claim).await;
    created.map(drop).map_err(|error| format!("create PVC {name}: {}", message(&error)))
}

fn claim(pod: &Pod, volume: &Volume) -> Option<PersistentVolumeClaim> {
    let template = volume.ephemeral.as_ref()?.volume_claim_template.as_ref()?;
    let metadata = template.metadata.as_ref();
    let name = pod.metadata.name.clone()?;
    let owner = OwnerReference {
        api_version: "v1".into(),
        kind: "Pod".into(),
        name: name.clone(),
        uid: pod.metadata.uid.clone()?,
        controller: Some(true),
        block_owner_deletion: Some(true),
    };
    Some(PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(ephemeral_claim(&name, &volume.name)),
            labels: metadata.and_then(|metadata| metadata.labels.clone()),
            annotations: metadata.and_then(|metadata| metadata.annotations.clone()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        spec: Some(template.spec.clone()),
        status: None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_is_what_the_template_says_and_goes_with_the_pod() {
        let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
        let template = json!({ "metadata": { "labels": { "a": "b" } }, "spec": spec });
        let pod = json!({
            "metadata": { "name": "p", "namespace": "ns", "uid": "1" },
            "spec": { "containers": [], "volumes": [{ "name": "data", "ephemeral": { "volumeClaimTemplate": template } }, { "name": "tmp", "emptyDir": {} }] },
        });
        let whole: Pod = serde_json::from_value(pod.clone()).unwrap();
        let volumes = whole.spec.as_ref().unwrap().volumes.as_ref().unwrap();
        let made = claim(&whole, &volumes[0]).unwrap();
        let json = serde_json::to_value(&made).unwrap();
        assert_eq!(
            (&json["metadata"]["name"], &json["metadata"]["labels"]["a"], &json["spec"]),
            (&json!("p-data"), &json!("b"), &spec)
        );
        assert!(claim(&whole, &volumes[1]).is_none());

        let pod: SlimPod = serde_json::from_value(pod).unwrap();
        let mut made: Claim = serde_json::from_value(json).unwrap();
        assert!(wants_claims(&pod) && is_for(&made, &pod).is_ok());
        made.owners[0].uid = "2".into();
        let text = "PVC ns/p-data was not created for pod ns/p (pod is not owner)";
        assert_eq!(is_for(&made, &pod), Err(text.into()));
    }
}

//! Deployments have one ReplicaSet per template, and roll out from the old ones to the new one.
//! Follows `k8s.io/kubernetes/pkg/controller/deployment`.

mod plan;
mod revision;
mod rollout;
mod status;
mod strategy;

use std::sync::Arc;

use client::{EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus, ReplicaSet};

use crate::owner;
use crate::packed::Packed;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};
use crate::status::write_status;
use crate::template;

const WORKERS: usize = 5;
const NAME: &str = "deployment";

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let deployments = context.informers.get::<Packed<Deployment>>(WatchScope::all());
    let sets = context.informers.get::<Packed<ReplicaSet>>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    deployments.synced().await;
    sets.synced().await;
    pods.synced().await;
    let controller = Arc::new(DeploymentController {
        queue: WorkQueue::new(NAME),
        by_uid: owner::by_uid(&deployments.store()),
        sets_by_uid: owner::by_uid(&sets.store()),
        pods_by_owner: owner::pods_by_owner(&pods.store()),
        deployments: deployments.store(),
        dependents: owner::Dependents::new(&sets.store()),
        sets: sets.store(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed(&deployments, crate::skeleton::enqueue(&controller.queue));
    tasks.feed_with(&sets, &controller, |c, change| c.on_set(change));
    tasks.feed_with(&pods, &controller, |c, change| c.on_pod(change));
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

struct DeploymentController {
    queue: WorkQueue<ObjectKey>,
    deployments: Store<Packed<Deployment>>,
    sets: Store<Packed<ReplicaSet>>,
    dependents: owner::Dependents<Packed<ReplicaSet>>,
    by_uid: Index<Packed<Deployment>>,
    sets_by_uid: Index<Packed<ReplicaSet>>,
    pods_by_owner: Index<SlimPod>,
    context: ControllerContext,
}

/// A deployment and its ReplicaSets during a sync. Sizes and revisions written meanwhile are recorded here, so that the
/// final status includes them.
struct DeploymentSync<'a> {
    controller: &'a DeploymentController,
    deployment: Arc<Deployment>,
    /// The status so far; written once, at the end.
    status: DeploymentStatus,
    old: Vec<ReplicaSet>,
    new: Option<ReplicaSet>,
    now: Timestamp,
}

impl DeploymentController {
    fn on_set(&self, change: &ObjectChange<Packed<ReplicaSet>>) {
        for key in owner::affected_by_dependent(change, &self.deployments, |deployment| &deployment.spec.selector) {
            self.queue.add(key);
        }
    }

    /// Only a Recreate rollout waits for pods directly, namely for the last old one to be gone.
    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let gone = change.new.as_ref().is_none_or(|pod| pod.is_finished());
        let owner = change.latest().filter(|_| gone).and_then(|pod| pod.controller());
        for set in owner.map(|owner| self.sets_by_uid.get(&owner.uid)).unwrap_or_default() {
            let Some(owner) = owner::controller_of(&set.metadata) else { continue };
            for deployment in self.by_uid.get(&owner.uid).iter().filter(|d| !strategy::is_rolling(d)) {
                self.queue.add(ObjectKey::of(&**deployment));
            }
        }
    }

    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(deployment) = self.deployments.get_key(&key) else { return Ok(None) };
        let deployment = deployment.whole()?;
        let now = self.context.now();
        let mut status = deployment.status.clone().unwrap_or_default();
        let selector = template::selector(Some(&deployment.spec.selector))?;
        if selector.is_everything() {
            let text = "This deployment is selecting all pods. A non-empty selector is required.";
            let reference = client::recorder::reference(&*deployment);
            self.context.recorder.event(&reference, EventType::Warning, "SelectingAll", text);
            status.observed_generation = deployment.metadata.generation;
            write_status(&self.context.client, &*deployment, status).await?;
            return Ok(None);
        }
        let candidates = self.dependents.candidates(&*deployment);
        let sets = owner::claim_dependents(&self.context.client, &*deployment, &selector, &candidates).await?;
        let sets = sets.iter().map(|set| set.whole().map(Arc::unwrap_or_clone)).collect::<Result<_, _>>()?;
        let (new, old) = rollout::split(&deployment, sets);
        let deleting = deployment.metadata.deletion_timestamp.is_some();
        if !deleting {
            status::note_paused(&deployment, &mut status, now);
        }
        let mut sync = DeploymentSync { controller: self, deployment, status, old, new, now };
        let outcome = match deleting {
            true => Ok(()),
            false => sync.roll().await,
        };
        let all = sync.all();
        let wanted = if deleting || sync.deployment.spec.paused == Some(true) {
            status::counted(&sync.deployment, &sync.status, &all, sync.new.as_ref(), now)
        } else {
            status::of_rollout(&sync.deployment, &sync.status, &all, sync.new.as_ref(), now)
        };
        write_status(&self.context.client, &*sync.deployment, wanted.clone()).await?;
        outcome?;
        Ok(if deleting { None } else { status::until_deadline(&sync.deployment, &wanted, now) })
    }
}

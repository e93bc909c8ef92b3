//! StatefulSets maintain pods with stable names, created and deleted in order, each with its own claims.
//! Follows `k8s.io/kubernetes/pkg/controller/statefulset`.

mod claims;
mod plan;
mod pod;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Api, Cached as _, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, PodTemplateSpec};
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::time::Instant;
use volume_binding::Claim;

use self::claims::ClaimOrdinal;
use self::plan::{StatefulSetRevisions, StatefulSetStep};
use crate::expectations::Expectations;
use crate::failed_pods::{self, FailedPodBackoffs, PodPlace};
use crate::history::{self, HASH_LABEL, RevisionHistory};
use crate::owner;
use crate::packed::Packed;
use crate::pod::SlimPod;
use crate::skeleton::{
    self, ControllerContext, ControllerTasks, Error, SyncResult, each, ignore_not_found, is_already_exists,
    is_not_found,
};
use crate::status::write_status;
use crate::template;

const NAME: &str = "statefulset";
const WORKERS: usize = 5;
const REVISION_HASH_LABEL: &str = "controller.kubernetes.io/hash";

struct StatefulSetController {
    queue: WorkQueue<ObjectKey>,
    expectations: Expectations<ObjectKey>,
    sets: Store<Packed<StatefulSet>>,
    by_uid: Index<Packed<StatefulSet>>,
    pods_by_owner: Index<SlimPod>,
    orphans: Index<SlimPod>,
    claims: Store<Claim>,
    claims_by_owner: Index<Claim>,
    revisions: owner::Dependents<Packed<ControllerRevision>>,
    backoffs: FailedPodBackoffs,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let sets = context.informers.get::<Packed<StatefulSet>>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let claims = context.informers.get::<Claim>(WatchScope::all());
    let revisions = context.informers.get::<Packed<ControllerRevision>>(WatchScope::all());
    sets.synced().await;
    pods.synced().await;
    claims.synced().await;
    revisions.synced().await;
    let queue = WorkQueue::new(NAME);
    let controller = Arc::new(StatefulSetController {
        queue: queue.clone(),
        expectations: Expectations::new(&queue),
        by_uid: owner::by_uid(&sets.store()),
        sets: sets.store(),
        pods_by_owner: owner::pods_by_owner(&pods.store()),
        orphans: owner::orphan_pods(&pods.store()),
        claims_by_owner: claims
            .store()
            .index("controller", |claim| claim.controller().map(Into::into).into_iter().collect()),
        claims: claims.store(),
        revisions: owner::Dependents::new(&revisions.store()),
        backoffs: FailedPodBackoffs::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed(&sets, skeleton::enqueue(&controller.queue));
    tasks.feed_with(&pods, &controller, |c, change| c.on_pod(change));
    tasks.feed_with(&claims, &controller, |c, change| c.on_claim(change));
    tasks.feed_with(&revisions, &controller, |c, change| {
        for key in owner::affected_by_dependent(change, &c.sets, |set| &set.spec.selector) {
            c.queue.add(key);
        }
    });
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

impl StatefulSetController {
    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let affected = owner::affected(change, "StatefulSet", &self.by_uid, &self.sets, |set, pod| {
            template::selector(Some(&set.spec.selector)).is_ok_and(|selector| pod.matches(&selector))
        });
        owner::settle(&self.expectations, change).into_iter().chain(affected).for_each(|key| self.queue.add(key));

        // A set that was deleted and created again waits for the names of its predecessor's pods. Its retries may be
        // minutes apart by the time those have ended.
        if change.new.is_none()
            && let Some((name, _)) = change.key.name.rsplit_once('-')
            && let Some(set) = self.sets.get(&change.key.namespace, name)
        {
            self.queue.add(ObjectKey::of(&*set));
        }
    }

    /// A pod may be waiting for the deletion of an earlier claim of the same name.
    fn on_claim(&self, change: &ObjectChange<Claim>) {
        if change.new.is_none() {
            let sets = self.sets.list_namespace(&change.key.namespace);
            let concerned = sets.iter().filter(|set| claims::ordinal(set, &change.key.name).is_some());
            concerned.for_each(|set| self.queue.add(ObjectKey::of(&**set)));
        }
    }

    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(set) = self.sets.get_key(&key) else {
            self.expectations.forget(&key);
            return Ok(None);
        };
        let set = set.whole()?;
        let selector = template::selector(Some(&set.spec.selector))?;
        if selector.is_everything() {
            return Ok(None);
        }
        let settled = self.expectations.satisfied(&key);
        let now = self.context.now();
        let uid = set.metadata.uid.as_deref().unwrap_or("");
        let candidates = self.pods_by_owner.get(uid).into_iter().chain(self.orphans.get(&key.namespace));
        // Pods that match the selector but do not have one of the set's names are ignored.
        let matches = |pod: &SlimPod| pod.matches(&selector) && plan::ordinal(&set, pod).is_some();
        let pods = owner::claim_pods(&self.context.client, &*set, candidates, matches, None).await?;
        if set.metadata.deletion_timestamp.is_some() {
            return self.count_remaining_pods(&set, &pods).await;
        }
        each(pods.iter().map(|pod| self.repair_identity(&set, pod)).collect()).await?;
        self.repair_claims(&set, &pods).await?;
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let history = RevisionHistory {
            client: &self.context.client,
            owner: &*set,
            selector: &selector,
            hash_label: REVISION_HASH_LABEL,
            is_live: &|revision| pods.iter().any(|pod| pod.label(HASH_LABEL) == Some(revision.name())),
            template: &set.spec.template,
            collisions,
        };
        let mut found = match history.sync(&self.revisions).await {
            Err(Error::Collision) => return self.note_collision(&set).await,
            outcome => outcome?,
        };
        let (revisions, old) = self.revisions(&set, &found);
        let mut steps = if settled { plan::steps(&set, &pods, &revisions, now) } else { Vec::new() };
        let delay = self.back_off(&set, &pods, &mut steps);
        let outcome = self.apply(&key, &set, old.as_ref(), &pods, steps).await;
        write_status(&self.context.client, &*set, plan::status(&set, &pods, &revisions, collisions, now)).await?;
        if settled {
            found.old.retain(|revision| revision.name() != revisions.current);
            history.truncate(&found.old, set.spec.revision_history_limit.unwrap_or(10)).await?;
        }
        outcome?;
        Ok(plan::next_available(&set, &pods, now).into_iter().chain(delay).min())
    }

    /// Takes out the replacements of refused pods that are not due, and returns when the first one is.
    fn back_off(&self, set: &StatefulSet, pods: &[Arc<SlimPod>], steps: &mut Vec<StatefulSetStep>) -> Option<Duration> {
        self.backoffs.forget_if_started(&set.metadata, plan::replicas(set), pods);

        let mut delays = Vec::new();
        for pod in pods.iter().filter(|pod| pod.is_refused) {
            let replacement = StatefulSetStep::Replace(pod.name.to_string());
            let Some(index) = steps.iter().position(|step| *step == replacement) else { continue };
            let left = self.backoffs.left(PodPlace::new(&set.metadata, &pod.name), pod, &[], Instant::now());
            if !left.is_zero() {
                failed_pods::report_refusal(&self.context.recorder, &client::recorder::reference(set), pod);
                steps.remove(index);
                delays.push(left);
            }
        }
        delays.into_iter().min()
    }

    /// Keeps the status true while the set is being deleted.
    async fn count_remaining_pods(&self, set: &StatefulSet, pods: &[Arc<SlimPod>]) -> SyncResult {
        let status = set.status.clone().unwrap_or_default();
        if let (Some(current), Some(update)) = (status.current_revision, status.update_revision) {
            let revisions = StatefulSetRevisions { current, update };
            let status = plan::status(set, pods, &revisions, status.collision_count, self.context.now());
            write_status(&self.context.client, set, status).await?;
        }
        Ok(None)
    }

    /// The names of the revisions, and the template from before the rollout if there is one.
    fn revisions(
        &self,
        set: &StatefulSet,
        found: &history::SortedRevisions,
    ) -> (StatefulSetRevisions, Option<PodTemplateSpec>) {
        let update = found.current.name().to_owned();
        let noted = set.status.as_ref().and_then(|status| status.current_revision.clone());
        let before = found.old.iter().find(|revision| revision.metadata.name == noted);
        let current = before.map_or_else(|| update.clone(), |revision| revision.name().to_owned());
        (StatefulSetRevisions { current, update }, before.and_then(|revision| history::template_of(revision)))
    }

    async fn apply(
        &self,
        key: &ObjectKey,
        set: &Arc<StatefulSet>,
        old: Option<&PodTemplateSpec>,
        pods: &[Arc<SlimPod>],
        steps: Vec<StatefulSetStep>,
    ) -> Result<(), Error> {
        let update = |name: &str| set.status.as_ref().and_then(|s| s.current_revision.as_deref()) != Some(name);
        let mut waiting = Ok(());
        for step in steps {
            match step {
                StatefulSetStep::Create(ordinal, revision) => {
                    let template = old.filter(|_| !update(&revision)).unwrap_or(&set.spec.template);
                    match self.seat(key, set, pod::pod(set, template, ordinal, &revision), ordinal).await {
                        // The other steps need not wait as well.
                        Err(Error::Wait(why)) => waiting = Err(Error::Wait(why)),
                        outcome => outcome?,
                    }
                }
                StatefulSetStep::Claims(ordinal) => self.create_claims(set, ordinal).await?,
                StatefulSetStep::Delete(name) => self.delete(key, set, pods, &name).await?,
                StatefulSetStep::Replace(name) => {
                    let ended = pods.iter().find(|pod| pod.name == name);
                    let failed = ended.is_some_and(|pod| pod.phase == "Failed");
                    let (reason, state) = if failed {
                        ("RecreatingFailedPod", "failed")
                    } else {
                        ("RecreatingTerminatedPod", "terminated")
                    };
                    let text = format!("StatefulSet {key} is recreating {state} Pod {name}");
                    self.event(set, if failed { EventType::Warning } else { EventType::Normal }, reason, &text);
                    self.delete(key, set, pods, &name).await?;
                }
            }
        }
        waiting
    }

    /// Creates the claims and then the pod of an ordinal.
    async fn seat(&self, key: &ObjectKey, set: &StatefulSet, pod: Pod, ordinal: i32) -> Result<(), Error> {
        for claim in claims::names(set, ordinal).filter_map(|name| self.claims.get(&key.namespace, &name)) {
            if claims::is_leaving(&claim, set, ordinal) {
                let pod = pod.metadata.name.as_deref().unwrap_or("");
                let text = format!(
                    "create Pod {pod} in StatefulSet {} failed error: pvc {} is being deleted",
                    key.name,
                    claim.name()
                );
                self.event(set, EventType::Warning, "FailedCreate", &text);
                return Err(Error::Wait("an earlier claim of the pod still exists"));
            }
        }
        self.create_claims(set, ordinal).await?;
        self.create(key, set, pod).await
    }

    /// Restores the labels by which Services select single pods. People can remove them, and adopted pods may lack
    /// them.
    async fn repair_identity(&self, set: &StatefulSet, pod: &SlimPod) -> Result<(), Error> {
        let Some(ordinal) = plan::ordinal(set, pod).filter(|_| pod.label(pod::POD_NAME) != Some(&pod.name)) else {
            return Ok(());
        };
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), set.namespace());
        let labels = json!({ pod::POD_NAME: pod.name, pod::POD_INDEX: ordinal.to_string() });
        let patch = json!({ "metadata": { "uid": pod.uid, "labels": labels } });
        Ok(ignore_not_found(api.patch(&pod.name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await)?)
    }

    /// Updates the owners of the set's claims according to its policy.
    async fn repair_claims(&self, set: &StatefulSet, pods: &[Arc<SlimPod>]) -> Result<(), Error> {
        let seats: BTreeMap<i32, &SlimPod> =
            pods.iter().filter_map(|pod| Some((plan::ordinal(set, pod)?, &**pod))).collect();
        let of_pods = seats.keys().flat_map(|ordinal| claims::names(set, *ordinal));
        let of_pods = of_pods.filter_map(|name| self.claims.get(set.namespace(), &name));
        let owned = self.claims_by_owner.get(set.metadata.uid.as_deref().unwrap_or(""));
        let all: BTreeMap<String, _> = of_pods.chain(owned).map(|claim| (claim.name().to_owned(), claim)).collect();
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.context.client.clone(), set.namespace());
        let mut outcome = Ok(());
        for (name, claim) in all {
            let Some(ordinal) = claims::ordinal(set, &name) else { continue };
            let seat = ClaimOrdinal { ordinal, pod: seats.get(&ordinal).copied() };
            let Some(repair) = claims::repair(&claim, set, seat) else { continue };
            if repair.contested {
                let text = format!(
                    "PersistentVolumeClaim {name} has a conflicting OwnerReference that acts as a managing controller, the \
                     retention policy is ignored for this claim"
                );
                self.event(set, EventType::Warning, "ConflictingController", &text);
            }
            outcome = outcome.and(claims::set_owners(&api, &claim, repair.owners).await);
        }
        outcome
    }

    async fn create(&self, key: &ObjectKey, set: &StatefulSet, pod: Pod) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let name = ObjectKey::new(&key.namespace, pod.metadata.name.as_deref().unwrap_or(""));
        self.expectations.expect_creation(key, name.clone());
        match api.create(&PostParams::default(), &pod).unread().await {
            Ok(()) => {
                let text = format!("create Pod {} in StatefulSet {} successful", name.name, key.name);
                self.event(set, EventType::Normal, "SuccessfulCreate", &text);
                Ok(())
            }
            Err(error) => {
                self.expectations.created(&name);
                if skeleton::is_terminating(&error) {
                    return Ok(());
                }
                if is_already_exists(&error) {
                    return Err(Error::Wait("an earlier pod of that name still exists"));
                }
                let text = format!(
                    "create Pod {} in StatefulSet {} failed error: {}",
                    name.name,
                    key.name,
                    skeleton::message(&error)
                );
                self.event(set, EventType::Warning, "FailedCreate", &text);
                Err(error.into())
            }
        }
    }

    async fn delete(&self, key: &ObjectKey, set: &StatefulSet, pods: &[Arc<SlimPod>], name: &str) -> Result<(), Error> {
        let Some(pod) = pods.iter().find(|pod| pod.name == name) else { return Ok(()) };
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        self.expectations.expect_deletion(key, &pod.uid);
        match api.delete(name, &skeleton::delete_uid(&pod.uid)).await {
            Ok(_) => {
                let text = format!("delete Pod {name} in StatefulSet {} successful", key.name);
                self.event(set, EventType::Normal, "SuccessfulDelete", &text);
                Ok(())
            }
            Err(error) => {
                self.expectations.deleted(&pod.uid);
                if is_not_found(&error) { Ok(()) } else { Err(error.into()) }
            }
        }
    }

    async fn create_claims(&self, set: &StatefulSet, ordinal: i32) -> Result<(), Error> {
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.context.client.clone(), set.namespace());
        for claim in claims::claims(set, ordinal) {
            if self.claims.get(set.namespace(), claim.name()).is_some() {
                continue;
            }
            let set_name = set.name();
            let pod = format!("{}-{ordinal}", set.name());
            match api.create(&PostParams::default(), &claim).unread().await {
                Ok(()) => {
                    let text = format!("create Claim {} Pod {pod} in StatefulSet {set_name} success", claim.name());
                    self.event(set, EventType::Normal, "SuccessfulCreate", &text);
                }
                Err(error) if is_already_exists(&error) => {}
                Err(error) => {
                    let why = skeleton::message(&error);
                    let text = format!(
                        "create Claim {} for Pod {pod} in StatefulSet {set_name} failed error: {why}",
                        claim.name()
                    );
                    self.event(set, EventType::Warning, "FailedCreate", &text);
                    return Err(error.into());
                }
            }
        }
        Ok(())
    }

    async fn note_collision(&self, set: &StatefulSet) -> SyncResult {
        let mut status = set.status.clone().unwrap_or_default();
        status.collision_count = Some(status.collision_count.unwrap_or(0) + 1);
        write_status(&self.context.client, set, status).await?;
        Err(Error::Collision)
    }

    fn event(&self, set: &StatefulSet, kind: EventType, reason: &str, text: &str) {
        self.context.recorder.event(&client::recorder::reference(set), kind, reason, text);
    }
}

//! Whether the Deployment of a ReplicaSet accepts that a pod runs beside its successor.
//!
//! Such pods get spares. They also get a mark, which lets their node start them after a boot without a server: see
//! [`failover::boot`].

use std::sync::Arc;

use client::{Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use failover::boot::ACCEPTS_OVERLAP;
use failover::choice::{ANNOTATION, FailoverMode};
use failover::permit::INHERITED_FROM;
use failover::spare::{refusal_of_overlap, refusal_of_template};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::kind::ReplicaKind;
use crate::owner;
use crate::packed::Packed;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks};

/// The Deployments and namespaces, which decide for their ReplicaSets.
pub(super) struct OverlapPolicy {
    queue: WorkQueue<ObjectKey>,
    sets: Store<Packed<ReplicaSet>>,
    sets_by_owner: Index<Packed<ReplicaSet>>,
    deployments_by_uid: Index<Packed<Deployment>>,
    namespaces: Store<Namespace>,
}

fn choice(metadata: &ObjectMeta) -> Option<&String> {
    metadata.annotations.as_ref()?.get(ANNOTATION)
}

impl OverlapPolicy {
    /// Adds a set to `queue` whenever its Deployment or its namespace changes the decision.
    pub async fn follow(
        context: &ControllerContext,
        queue: &WorkQueue<ObjectKey>,
        tasks: &mut ControllerTasks,
    ) -> Arc<Self> {
        let deployments = context.informers.get::<Packed<Deployment>>(WatchScope::all());
        let namespaces = context.informers.get::<Namespace>(WatchScope::all());
        deployments.synced().await;
        namespaces.synced().await;
        let sets = context.informers.get::<Packed<ReplicaSet>>(WatchScope::all()).store();
        let policy = Arc::new(Self {
            queue: queue.clone(),
            sets_by_owner: owner::by_owner(&sets),
            sets,
            deployments_by_uid: owner::by_uid(&deployments.store()),
            namespaces: namespaces.store(),
        });
        tasks.feed_with(&deployments, &policy, |policy, change| policy.on_deployment(change));
        tasks.feed_with(&namespaces, &policy, |policy, change| policy.on_namespace(change));
        policy
    }

    fn on_deployment(&self, change: &ObjectChange<Packed<Deployment>>) {
        let Some(new) = &change.new else { return };
        let is_same =
            |old: &Deployment| old.spec.strategy == new.spec.strategy && choice(&old.metadata) == choice(&new.metadata);
        if !change.old.as_ref().is_some_and(|old| is_same(old)) {
            self.enqueue(&self.sets_by_owner.get(new.metadata.uid.as_deref().unwrap_or_default()));
        }
    }

    fn on_namespace(&self, change: &ObjectChange<Namespace>) {
        let Some(new) = &change.new else { return };
        if change.old.as_ref().is_none_or(|old| choice(&old.metadata) != choice(&new.metadata)) {
            self.enqueue(&self.sets.list_namespace(&change.key.name));
        }
    }

    fn enqueue(&self, sets: &[Arc<Packed<ReplicaSet>>]) {
        sets.iter().for_each(|set| self.queue.add(ObjectKey::of(&**set)));
    }

    fn deciders(&self, set: &impl ReplicaKind) -> Option<(Arc<Packed<Deployment>>, Arc<Namespace>)> {
        let owner = owner::controller_of(set.metadata())?;
        self.deployments_by_uid.get(&owner.uid).pop().zip(self.namespaces.get("", set.namespace()))
    }

    /// `None` while the caches lack the set's Deployment, as between its deletion and that of the set.
    pub fn accepts_overlap(&self, set: &impl ReplicaKind) -> Option<bool> {
        if owner::controller_of(set.metadata()).is_none_or(|owner| owner.kind != "Deployment") {
            return Some(false);
        }
        let (deployment, namespace) = self.deciders(set)?;
        Some(refusal_of_overlap(&deployment, set.template()?, &namespace.metadata).is_none())
    }

    pub fn accepts_spares(&self, set: &impl ReplicaKind, default_toleration: i64) -> bool {
        self.deciders(set).zip(set.template()).is_some_and(|((deployment, namespace), template)| {
            refusal_of_template(&deployment, template, &namespace.metadata, default_toleration).is_none()
        })
    }
}

/// Whether the pod's own annotation leaves the decision to its Deployment.
pub(super) fn follows_deployment(pod: &SlimPod) -> bool {
    FailoverMode::of(pod.annotation(ANNOTATION)) == Ok(FailoverMode::Spare)
}

/// Whether the pod needs its mark set or removed.
pub(super) fn has_wrong_mark(pod: &SlimPod, accepts_overlap: bool) -> bool {
    pod.is_active() && is_marked(pod) != (accepts_overlap && follows_deployment(pod))
}

pub(super) fn is_marked(pod: &SlimPod) -> bool {
    pod.annotation(INHERITED_FROM) == Some(ACCEPTS_OVERLAP)
}

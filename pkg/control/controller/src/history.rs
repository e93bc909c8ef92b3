//! Revisions of a pod template, stored as ControllerRevisions, between which DaemonSets and StatefulSets roll forward
//! and back. Follows `k8s.io/kubernetes/pkg/controller/history`.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::labels::LabelSelector;
use apimachinery::tree::typed;
use client::{Api, Cached as _, Client};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::PostParams;
use serde_json::{Value, json};

use crate::owner::{self, Namespaced};
use crate::packed::Packed;
use crate::skeleton::{Error, delete_uid, ignore_not_found, is_already_exists};
use crate::template;

/// Label of pods with the hash of their revision.
pub const HASH_LABEL: &str = "controller-revision-hash";

/// A template as the patch that restores it, which is the form that kubectl reads and applies. Go programs
/// compare it with the template byte for byte, so empty objects stay.
pub fn data(pod_template: &PodTemplateSpec) -> Value {
    let mut spec = json!(pod_template);
    spec["$patch"] = "replace".into();
    json!({ "spec": { "template": spec } })
}

/// The template that a revision contains.
pub fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let mut value = revision.data.0.get("spec")?.get("template")?.clone();
    value.as_object_mut()?.remove("$patch");
    typed(&value).ok()
}

pub fn number(revision: &ControllerRevision) -> i64 {
    revision.revision.unwrap_or(0)
}

/// The owner and metadata of revisions.
pub struct RevisionHistory<'a, K> {
    pub client: &'a Client,
    pub owner: &'a K,
    pub selector: &'a LabelSelector,
    /// The label of a revision that has its hash.
    pub hash_label: &'static str,
    /// Whether pods were created from a revision.
    pub is_live: &'a (dyn Fn(&ControllerRevision) -> bool + Sync),
    pub template: &'a PodTemplateSpec,
    pub collisions: Option<i32>,
}

/// The current revision, and all older ones in order.
pub struct SortedRevisions {
    pub current: ControllerRevision,
    pub old: Vec<Arc<ControllerRevision>>,
}

impl<K: Namespaced> RevisionHistory<'_, K> {
    /// Adopts orphaned revisions, finds or creates the one of the current template, and makes it the newest.
    pub async fn sync(
        &self,
        revisions: &owner::Dependents<Packed<ControllerRevision>>,
    ) -> Result<SortedRevisions, Error> {
        let candidates = revisions.candidates(self.owner);
        let owned = owner::claim_dependents(self.client, self.owner, self.selector, &candidates).await?;
        let mut old = owned.iter().map(|revision| revision.whole()).collect::<Result<Vec<_>, _>>()?;
        old.sort_by_key(|revision| (number(revision), revision.metadata.name.clone()));

        let wanted = data(self.template);
        let canonical = template::canonical(&wanted);
        let is_equal = |revision: &ControllerRevision| template::canonical(&revision.data.0) == canonical;
        // Adoption can bring two revisions of one template together. The one that has pods wins, so none is replaced.
        let equal = (0..old.len()).filter(|i| is_equal(&old[*i]));
        let found = equal.max_by_key(|i| ((self.is_live)(&old[*i]), &old[*i].metadata.creation_timestamp));
        let found = found.map(|i| old.remove(i));
        let next =
            old.iter().rfind(|revision| !is_equal(revision)).map_or(1, |newest| number(newest).saturating_add(1));

        let api: Api<ControllerRevision> = Api::namespaced(self.client.clone(), self.owner.namespace());
        let Some(mut current) = found.map(Arc::unwrap_or_clone) else {
            let reference = template::controller_ref(self.owner);
            let living = candidates.iter().filter(|revision| revision.metadata.deletion_timestamp.is_none());
            let mut inherited = living.filter(|revision| owner::is_of_predecessor(&revision.metadata, &reference));
            if inherited.any(|revision| revision.whole().is_ok_and(|revision| is_equal(&revision))) {
                return Err(Error::Wait("the revision still belongs to an earlier object of this name"));
            }
            return Ok(SortedRevisions { current: self.create(&api, wanted, next).await?, old });
        };

        if number(&current) < next {
            current.revision = Some(next);
            current = api.replace(current.name(), &PostParams::default(), &current).await?;
        }
        Ok(SortedRevisions { current, old })
    }

    async fn create(
        &self,
        api: &Api<ControllerRevision>,
        data: Value,
        number: i64,
    ) -> Result<ControllerRevision, Error> {
        let hash = template::template_hash(self.template, self.collisions);
        let mut labels: BTreeMap<String, String> =
            self.template.metadata.as_ref().and_then(|metadata| metadata.labels.clone()).unwrap_or_default();
        labels.insert(self.hash_label.into(), hash.clone());
        let revision = ControllerRevision {
            metadata: ObjectMeta {
                name: Some(template::hashed_name(self.owner.name(), &hash)),
                namespace: Some(self.owner.namespace().into()),
                labels: Some(labels),
                // `kubectl rollout history` shows the cause of the change from these.
                annotations: self.owner.metadata().annotations.clone(),
                owner_references: Some(vec![template::controller_ref(self.owner)]),
                ..ObjectMeta::default()
            },
            data: RawExtension(data),
            revision: Some(number),
        };
        match api.create(&PostParams::default(), &revision).await {
            Err(error) if is_already_exists(&error) => {
                let existing = api.get(revision.name()).await?;
                // A StatefulSet and a DaemonSet may have the same name and template.
                let is_foreign = owner::controller_of(&existing.metadata).is_some_and(|owner| owner.kind != K::KIND);
                let is_usable = !is_foreign && owner::selects(self.selector, &existing.metadata);
                if is_usable && template::canonical(&existing.data.0) == template::canonical(&revision.data.0) {
                    return Ok(existing);
                }
                // Another template has the same hash, so the next hash must differ.
                Err(Error::Collision)
            }
            outcome => Ok(outcome?),
        }
    }

    /// Deletes the oldest of the revisions without pods, except for `kept` of them.
    pub async fn truncate(&self, old: &[Arc<ControllerRevision>], kept: i32) -> Result<(), Error> {
        let api: Api<ControllerRevision> = Api::namespaced(self.client.clone(), self.owner.namespace());
        let unused: Vec<_> = old.iter().filter(|revision| !(self.is_live)(revision)).collect();
        // A negative limit keeps all.
        let surplus = unused.len().saturating_sub(usize::try_from(kept).unwrap_or(usize::MAX));
        for revision in &unused[..surplus] {
            let uid = revision.metadata.uid.as_deref().unwrap_or("");
            ignore_not_found(api.delete(revision.name(), &delete_uid(uid)).await)?;
        }
        Ok(())
    }
}

/// The hash that the revision's pods carry as a label.
pub fn hash(revision: &ControllerRevision) -> &str {
    let labels = revision.metadata.labels.as_ref();
    let suffix = revision.name().rsplit('-').next().unwrap_or_default();
    labels.and_then(|labels| labels.get(HASH_LABEL)).map_or(suffix, String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_gives_its_template_back() {
        let pod_template: PodTemplateSpec = serde_json::from_value(json!({
            "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i", "resources": {} }] }
        }))
        .unwrap();
        let data = data(&pod_template);
        assert_eq!(data["spec"]["template"]["$patch"], "replace");
        let revision = ControllerRevision { data: RawExtension(data), ..ControllerRevision::default() };
        assert_eq!(template_of(&revision).unwrap(), pod_template);
    }
}

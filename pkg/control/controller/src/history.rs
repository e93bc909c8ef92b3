//! Revisions of a pod template, stored as ControllerRevisions, between which DaemonSets and StatefulSets roll forward
//! and back. Follows `k8s.io/kubernetes/pkg/controller/history`.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::tree::typed;
use client::{Api, Cached as _, Client, Index};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::PostParams;
use serde_json::{Value, json};
use sorting::Sort as _;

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
pub struct RevisionHistory<'a> {
    pub client: &'a Client,
    pub namespace: &'a str,
    pub name: &'a str,
    pub owner: OwnerReference,
    pub template: &'a PodTemplateSpec,
    pub collisions: Option<i32>,
}

/// The current revision, and all older ones in order.
pub struct SortedRevisions {
    pub current: ControllerRevision,
    pub old: Vec<Arc<ControllerRevision>>,
}

impl RevisionHistory<'_> {
    /// Finds or creates the revision of the current template, and makes it the newest.
    pub async fn sync(&self, index: &Index<ControllerRevision>) -> Result<SortedRevisions, Error> {
        let mut all = index.get(&self.owner.uid);
        all.sort_stable_by_key(|revision| (number(revision), revision.metadata.name.clone()));
        let wanted = data(self.template);
        let newest = all.iter().map(|revision| number(revision)).max().unwrap_or(0);
        let found =
            all.iter().rposition(|revision| template::canonical(&revision.data.0) == template::canonical(&wanted));
        let api: Api<ControllerRevision> = Api::namespaced(self.client.clone(), self.namespace);
        let Some(found) = found else {
            let current = self.create(&api, wanted, newest + 1).await?;
            return Ok(SortedRevisions { current, old: all });
        };
        let mut current = (*all.remove(found)).clone();
        if number(&current) < newest {
            current.revision = Some(newest + 1);
            current = api.replace(current.name(), &PostParams::default(), &current).await?;
        }
        Ok(SortedRevisions { current, old: all })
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
        labels.insert(HASH_LABEL.into(), hash.clone());
        let revision = ControllerRevision {
            metadata: ObjectMeta {
                name: Some(format!("{}-{hash}", self.name)),
                namespace: Some(self.namespace.into()),
                labels: Some(labels),
                owner_references: Some(vec![self.owner.clone()]),
                ..ObjectMeta::default()
            },
            data: RawExtension(data),
            revision: Some(number),
        };
        match api.create(&PostParams::default(), &revision).await {
            Err(error) if is_already_exists(&error) => {
                let existing = api.get(revision.name()).await?;
                let ours = existing.metadata.owner_references.iter().flatten().any(|owner| owner.uid == self.owner.uid);
                if ours && template::canonical(&existing.data.0) == template::canonical(&revision.data.0) {
                    return Ok(existing);
                }
                // Another template has the same hash, so the next hash must differ.
                Err(Error::Collision)
            }
            outcome => Ok(outcome?),
        }
    }

    /// Deletes the oldest revisions beyond the limit, except those in use according to `live`.
    pub async fn truncate(
        &self,
        revisions: &SortedRevisions,
        limit: i32,
        live: impl Fn(&ControllerRevision) -> bool,
    ) -> Result<(), Error> {
        let api: Api<ControllerRevision> = Api::namespaced(self.client.clone(), self.namespace);
        let unused: Vec<_> = revisions.old.iter().filter(|revision| !live(revision)).collect();
        let surplus = unused.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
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
    labels.and_then(|labels| labels.get(HASH_LABEL)).map_or("", String::as_str)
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

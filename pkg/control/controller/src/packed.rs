//! Workloads as the controllers cache them. A parsed pod spec is about ten times as large as its text, and few syncs run at
//! a time. So it stays text, and equal ones share it.

use std::hash::Hash;
use std::ops::Deref;
use std::sync::{Arc, LazyLock, OnceLock};

use apimachinery::json;
use client::Interner;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobSpec};
use k8s_openapi::api::core::v1::{PodSpec, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use k8s_openapi::{Metadata, Resource};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};

use crate::skeleton::Error;

static TEXTS: LazyLock<Interner<str>> = LazyLock::new(Interner::default);

/// A kind with one large part.
pub trait Packable: Metadata<Ty = ObjectMeta> + Clone + DeserializeOwned + Send + Sync + 'static {
    type Part: Default + Serialize + DeserializeOwned + 'static;

    fn part(&mut self) -> Option<&mut Self::Part>;
}

macro_rules! packable {
    ($($kind:ty: $part:ty = |$object:ident| $place:expr),* $(,)?) => {$(
        impl Packable for $kind {
            type Part = $part;

            fn part(&mut self) -> Option<&mut $part> {
                let $object = self;
                Some(&mut $place)
            }
        }
    )*};
}

packable! {
    ControllerRevision: RawExtension = |revision| revision.data,
    CronJob: Option<JobSpec> = |cron_job| cron_job.spec.job_template.spec,
    DaemonSet: Option<PodSpec> = |set| set.spec.template.spec,
    Deployment: Option<PodSpec> = |deployment| deployment.spec.template.spec,
    Job: Option<PodSpec> = |job| job.spec.as_mut()?.template.spec,
    ReplicaSet: Option<PodSpec> = |set| set.spec.template.as_mut()?.spec,
    ReplicationController: Option<PodSpec> = |set| set.spec.as_mut()?.template.as_mut()?.spec,
    StatefulSet: Option<PodSpec> = |set| set.spec.template.spec,
}

/// It dereferences to the object **without its large part**. Take [`Self::whole`] to read that part, or to write the object.
#[derive(Clone, Debug)]
pub struct Packed<K> {
    outline: Arc<K>,
    part: Arc<str>,
    digest: OnceLock<String>,
}

impl<K: Packable> Packed<K> {
    pub fn whole(&self) -> Result<Arc<K>, Error> {
        let mut object = K::clone(&self.outline);
        if let Some(part) = object.part() {
            *part = json::from_str(&self.part)?;
        }
        Ok(Arc::new(object))
    }

    /// The object without its large part.
    pub fn outline(&self) -> Arc<K> {
        self.outline.clone()
    }

    /// What `digest_of` makes of the whole object. Only the first call for each version unpacks it.
    pub fn digest(&self, digest_of: fn(&K) -> String) -> &str {
        self.digest.get_or_init(|| digest_of(&self.whole().unwrap_or_else(|_| self.outline())))
    }
}

impl<K> Deref for Packed<K> {
    type Target = K;

    fn deref(&self) -> &K {
        &self.outline
    }
}

impl<'de, K: Packable> Deserialize<'de> for Packed<K> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let mut outline = K::deserialize(source)?;
        let text = serde_json::to_string(&outline.part().map(std::mem::take)).map_err(D::Error::custom)?;
        Ok(Self { outline: Arc::new(outline), part: TEXTS.get(text, Hash::hash), digest: OnceLock::new() })
    }
}

impl<K: Packable> Resource for Packed<K> {
    const API_VERSION: &'static str = K::API_VERSION;
    const GROUP: &'static str = K::GROUP;
    const KIND: &'static str = K::KIND;
    const VERSION: &'static str = K::VERSION;
    const URL_PATH_SEGMENT: &'static str = K::URL_PATH_SEGMENT;
    type Scope = K::Scope;
}

impl<K: Packable> Metadata for Packed<K> {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        self.outline.metadata()
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        Arc::make_mut(&mut self.outline).metadata_mut()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_deployment_and_its_set_share_one_text_and_unpack_whole() {
        let containers = json!([{ "name": "app", "env": [{ "name": "A", "value": "\"b\"" }] }]);
        let template = json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": containers } });
        let object = json!({ "metadata": { "name": "web" }, "spec": { "selector": {}, "template": template } });
        let deployment: Packed<Deployment> = from_value(object.clone()).unwrap();
        let set: Packed<ReplicaSet> = from_value(object.clone()).unwrap();

        assert!(deployment.spec.template.spec.is_none() && Arc::ptr_eq(&deployment.part, &set.part));
        assert_eq!(*deployment.whole().unwrap(), from_value(object.clone()).unwrap());
        assert_eq!(*set.whole().unwrap(), from_value(object).unwrap());
    }
}

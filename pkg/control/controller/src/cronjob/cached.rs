//! A CronJob as the controllers cache it.

use apimachinery::json;
use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::{Metadata, NamespaceResourceScope, Resource};
use serde::Deserialize;

/// The specification stays text until it is needed, because its typed form is ten times as large.
#[derive(Debug, Deserialize)]
#[serde(try_from = "CronJob")]
pub struct CachedCronJob {
    metadata: ObjectMeta,
    spec: Box<str>,
    status: Option<CronJobStatus>,
}

impl CachedCronJob {
    pub fn to_whole(&self) -> serde_json::Result<CronJob> {
        Ok(CronJob { metadata: self.metadata.clone(), spec: json::from_str(&self.spec)?, status: self.status.clone() })
    }
}

impl TryFrom<CronJob> for CachedCronJob {
    type Error = serde_json::Error;

    fn try_from(CronJob { metadata, spec, status }: CronJob) -> serde_json::Result<Self> {
        Ok(Self { metadata, spec: serde_json::to_string(&spec)?.into(), status })
    }
}

impl Resource for CachedCronJob {
    const API_VERSION: &'static str = CronJob::API_VERSION;
    const GROUP: &'static str = CronJob::GROUP;
    const KIND: &'static str = CronJob::KIND;
    const VERSION: &'static str = CronJob::VERSION;
    const URL_PATH_SEGMENT: &'static str = CronJob::URL_PATH_SEGMENT;
    type Scope = NamespaceResourceScope;
}

impl Metadata for CachedCronJob {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

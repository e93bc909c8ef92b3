//! The ConfigMap with the workloads that have not run since a recovery. It exists only while there is one.

use std::time::Duration;

use client::{Api, Client};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, PostParams, Preconditions};

use crate::returns::{Outlook, StrandedWorkload};
use crate::workload::RunningWorkload;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "coracle-recovery";
const KEY: &str = "workloads";
const WRITE_LIMIT: Duration = Duration::from_secs(2);
/// So many fit into a ConfigMap, whatever their names.
const WORKLOADS_MAX: usize = 2000;

#[derive(Default)]
pub struct AwaitedWorkloads {
    pub workloads: Vec<RunningWorkload>,
    stored: ConfigMap,
}

fn api(client: &Client) -> Api<ConfigMap> {
    Api::namespaced(client.clone(), NAMESPACE)
}

impl AwaitedWorkloads {
    pub fn read(client: &Client) -> BoxFuture<'_, kube::Result<Self>> {
        Box::pin(async move {
            let stored = api(client).get_opt(NAME).await?.unwrap_or_default();
            let text = stored.data.as_ref().and_then(|data| data.get(KEY)).map_or("[]", String::as_str);
            Ok(Self { workloads: apimachinery::json::from_str(text).map_err(kube::Error::SerdeError)?, stored })
        })
    }

    pub fn add(&mut self, ran: &[RunningWorkload]) {
        for new in ran {
            match self.workloads.iter_mut().find(|known| known.workload == new.workload) {
                Some(known) => known.ready = known.ready.max(new.ready),
                None => self.workloads.push(new.clone()),
            }
        }
    }

    /// Drops those that run or are deleted.
    pub fn keep(&mut self, stranded: &[StrandedWorkload]) {
        let present = || stranded.iter().filter(|it| it.outlook != Outlook::Gone);
        self.workloads.retain(|known| present().any(|it| it.workload == known.workload));
        self.workloads.truncate(WORKLOADS_MAX);
    }

    /// For a check, which may lack the right to write. The next one drops the same workloads again.
    pub async fn try_write(&self, client: &Client) {
        let _ = tokio::time::timeout(WRITE_LIMIT, self.write(client)).await;
    }

    /// Sends no request if nothing has changed, and fails if another writer came first.
    pub fn write<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, kube::Result<()>> {
        Box::pin(async move {
            let text = serde_json::to_string(&self.workloads).map_err(kube::Error::SerdeError)?;
            let mut object = self.stored.clone();
            object.metadata.name = Some(NAME.to_owned());
            object.data.get_or_insert_default().insert(KEY.to_owned(), text);

            match (object.metadata.resource_version.clone(), self.workloads.is_empty()) {
                (None, true) => Ok(()),
                (None, false) => api(client).create(&PostParams::default(), &object).await.map(drop),
                (resource_version, true) => {
                    let unchanged = Preconditions { resource_version, uid: None };
                    api(client).delete(NAME, &DeleteParams::default().preconditions(unchanged)).await
                }
                _ if object == self.stored => Ok(()),
                _ => api(client).replace(NAME, &PostParams::default(), &object).await.map(drop),
            }
        })
    }
}

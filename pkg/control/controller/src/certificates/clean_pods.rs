//! Removes certificate requests of pods a quarter of an hour after their creation. Kubelets use them at once.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{Api, ObjectKey, Store, WatchScope, WorkQueue};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::PodCertificateRequest;

use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, delete_uid, enqueue, ignore_not_found};

const NAME: &str = "podcertificaterequest_cleaner";
const LIFETIME: SignedDuration = SignedDuration::from_mins(15);

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let requests = context.informers.get::<PodCertificateRequest>(WatchScope::all());
    requests.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&requests, enqueue(&queue));
    let shared = Arc::new((context.clone(), requests.store()));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, key| async move { sync(&shared.0, &shared.1, key).await });
    tasks.run(&context).await
}

async fn sync(context: &ControllerContext, requests: &Store<PodCertificateRequest>, key: ObjectKey) -> SyncResult {
    let Some(request) = requests.get_key(&key) else { return Ok(None) };
    let left = left(&request, context.now());
    if !left.is_zero() {
        return Ok(Some(left));
    }
    let api: Api<PodCertificateRequest> = Api::namespaced(context.client.clone(), &key.namespace);
    let uid = request.metadata.uid.as_deref().unwrap_or_default();
    ignore_not_found(api.delete(&key.name, &delete_uid(uid)).await)?;
    Ok(None)
}

/// The time until the request is removed.
fn left(request: &PodCertificateRequest, now: Timestamp) -> Duration {
    let created = request.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    Duration::try_from(credible(created, now).duration_since(now) + LIFETIME).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_live_for_a_quarter_of_an_hour() {
        let request = json!({ "metadata": { "creationTimestamp": "2026-01-01T00:00:00Z" } });
        let request: PodCertificateRequest = serde_json::from_value(request).unwrap();
        for (now, expected) in [("00:00:00", 900), ("00:14:59", 1), ("00:15:00", 0), ("03:00:00", 0)] {
            let now = format!("2026-01-01T{now}Z").parse().unwrap();
            assert_eq!(left(&request, now), Duration::from_secs(expected), "{now}");
        }
    }
}

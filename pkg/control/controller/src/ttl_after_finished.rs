//! Deletes finished jobs after their `ttlSecondsAfterFinished`.
//! Follows `k8s.io/kubernetes/pkg/controller/ttlafterfinished`.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{Api, Cached as _, ObjectKey, Store, WatchScope, WorkQueue};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;
use kube::api::PropagationPolicy;

use crate::grace;
use crate::packed::Packed;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, delete_uid, enqueue, ignore_not_found};

const NAME: &str = "ttl_jobs_to_delete";
const WORKERS: usize = 5;

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let jobs = context.informers.get::<Packed<Job>>(WatchScope::all());
    jobs.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&jobs, enqueue(&queue));
    let shared = Arc::new((context.clone(), jobs.store()));
    tasks.work_with(NAME, &queue, WORKERS, &shared, |shared, key| async move { sync(&shared.0, &shared.1, key).await });
    tasks.run(&context).await
}

/// When the job expires, if it has ended and has a time limit.
fn expiry(job: &Job, now: Timestamp) -> Option<Timestamp> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    let ended = job.status.as_ref()?.conditions.iter().flatten().find(|condition| {
        (condition.type_ == "Complete" || condition.type_ == "Failed") && condition.status == "True"
    })?;
    credible(ended.last_transition_time.as_ref()?.0, now).checked_add(SignedDuration::from_secs(seconds.into())).ok()
}

async fn sync(context: &ControllerContext, jobs: &Store<Packed<Job>>, key: ObjectKey) -> SyncResult {
    let Some(job) = jobs.get_key(&key).filter(|job| job.metadata.deletion_timestamp.is_none()) else { return Ok(None) };
    let Some(expiry) = expiry(&job, context.now()) else { return Ok(None) };
    // A short job would be gone before its creator has begun to wait for it.
    let grace = grace::left(job.metadata.creation_timestamp.as_ref(), context.now());
    let left = Duration::try_from(expiry.duration_since(context.now())).unwrap_or_default().max(grace);
    if !left.is_zero() {
        return Ok(Some(left));
    }
    let api: Api<Job> = Api::namespaced(context.client.clone(), &key.namespace);
    // The cache may not show a changed time limit yet.
    let Some(live) = api.get_opt(job.name()).await? else { return Ok(None) };
    if expiry_passed(&live, &job, context.now()) {
        let mut params = delete_uid(job.metadata.uid.as_deref().unwrap_or(""));
        params.propagation_policy = Some(PropagationPolicy::Foreground);
        ignore_not_found(api.delete(job.name(), &params).await)?;
    }
    Ok(None)
}

fn expiry_passed(live: &Job, cached: &Job, now: Timestamp) -> bool {
    live.metadata.uid == cached.metadata.uid && expiry(live, now).is_some_and(|expiry| expiry <= now)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_has_ended_expires() {
        let job = |status: &str, ttl: Option<i32>| -> Job {
            serde_json::from_value(json!({ "metadata": {}, "spec": { "template": {}, "ttlSecondsAfterFinished": ttl }, "status": { "conditions":
                [{ "type": "Failed", "status": status, "lastTransitionTime": "2026-01-01T00:00:00Z" }] } }))
            .unwrap()
        };
        assert_eq!(expiry(&job("True", Some(60)), Timestamp::MAX), "2026-01-01T00:01:00Z".parse().ok());
        assert_eq!(expiry(&job("False", Some(60)), Timestamp::MAX), None);
        assert_eq!(expiry(&job("True", None), Timestamp::MAX), None);
    }
}

//! CronJobs create a Job at each time of a schedule. Follows `k8s.io/kubernetes/pkg/controller/cronjob`.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use apimachinery::cron::CronSchedule;
use client::{Api, Cached as _, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use jiff::SignedDuration;
use jiff::tz::TimeZone;
use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{PostParams, PropagationPolicy};

use crate::owner;
use crate::packed::Packed;
use crate::skeleton::{
    self, ControllerContext, ControllerTasks, Error, SyncResult, delete_uid, each, enqueue, ignore_not_found,
    is_already_exists,
};
use crate::status::write_status;
use crate::template;

const NAME: &str = "cronjob";
const WORKERS: usize = 5;
const SCHEDULED_AT: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

struct CronJobController {
    cron_jobs: Store<Packed<CronJob>>,
    jobs: Index<Packed<Job>>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let cron_jobs = context.informers.get::<Packed<CronJob>>(WatchScope::all());
    let jobs = context.informers.get::<Packed<Job>>(WatchScope::all());
    cron_jobs.synced().await;
    jobs.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let by_uid = owner::by_uid(&cron_jobs.store());
    let mut tasks = ControllerTasks::new();
    tasks.feed(&cron_jobs, enqueue(&queue));
    tasks.feed(&jobs, {
        let queue = queue.clone();
        move |change: &ObjectChange<Packed<Job>>| {
            let owner = change.latest().and_then(|job| owner::controller_of(&job.metadata).cloned());
            for cron_job in owner.map(|owner| by_uid.get(&owner.uid)).unwrap_or_default() {
                queue.add(ObjectKey::of(&*cron_job));
            }
        }
    });
    let controller = Arc::new(CronJobController {
        cron_jobs: cron_jobs.store(),
        jobs: owner::by_owner(&jobs.store()),
        context: context.clone(),
    });
    tasks.work_with(NAME, &queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

/// `Complete` or `Failed` if the job has ended.
fn ended(job: &Job) -> Option<&str> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let ended = |kind: &str| kind == "Complete" || kind == "Failed";
    conditions.iter().find(|c| ended(&c.type_) && c.status == "True").map(|c| c.type_.as_str())
}

/// False for a job that somebody has started by hand, to which the concurrency policy does not apply.
fn is_scheduled(job: &Job) -> bool {
    job.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(SCHEDULED_AT))
}

impl CronJobController {
    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(cron_job) = self.cron_jobs.get_key(&key) else { return Ok(None) };
        let cron_job = cron_job.whole()?;
        let jobs = self.jobs.get(cron_job.metadata.uid.as_deref().unwrap_or(""));
        let jobs = Vec::from_iter(jobs.iter().map(|job| job.outline()));
        let mut status = cron_job.status.clone().unwrap_or_default();
        self.follow(&cron_job, &jobs, &mut status).await?;
        let outcome = match cron_job.metadata.deletion_timestamp.is_some() || cron_job.spec.suspend == Some(true) {
            true => Ok(None),
            false => self.start(&cron_job, &jobs, &mut status).await,
        };
        write_status(&self.context.client, &*cron_job, status).await?;
        self.clean_up(&cron_job, &jobs).await?;
        outcome
    }

    /// Updates the list of running jobs to match the existing jobs.
    async fn follow(&self, cron_job: &CronJob, jobs: &[Arc<Job>], status: &mut CronJobStatus) -> Result<(), Error> {
        let now = self.context.now();
        let recency = |time: &Option<Time>| time.as_ref().map(|time| plan::recency(time.0, now));
        let mut active = status.active.take().unwrap_or_default();
        for job in jobs {
            let listed = active.iter().any(|reference| reference.uid == job.metadata.uid);
            match ended(job) {
                Some(how) if listed => {
                    active.retain(|reference| reference.uid != job.metadata.uid);
                    let text = format!("Saw completed job: {}, condition: {how}", job.name());
                    self.event(cron_job, EventType::Normal, "SawCompletedJob", &text);
                }
                // The write of the status may have failed after the job was created.
                None if !listed && is_scheduled(job) => active.push(reference(job)),
                _ => {}
            }

            let completed = job.status.as_ref().and_then(|status| status.completion_time.clone());
            if ended(job) == Some("Complete") && recency(&completed) > recency(&status.last_successful_time) {
                status.last_successful_time = completed;
            }
        }
        let api: Api<Job> = Api::namespaced(self.context.client.clone(), cron_job.namespace());
        let mut there = Vec::with_capacity(active.len());
        for reference in active {
            let cached = jobs.iter().any(|job| job.metadata.uid == reference.uid);
            let name = reference.name.as_deref().unwrap_or("");
            // A job that was just created may not be in the cache yet.
            if cached || api.get_opt(name).await?.is_some_and(|job| job.metadata.uid == reference.uid) {
                there.push(reference);
            } else {
                let text = format!("Active job went missing: {name}");
                self.event(cron_job, EventType::Normal, "MissingJob", &text);
            }
        }
        status.active = (!there.is_empty()).then_some(there);
        Ok(())
    }

    /// Starts the job that is due if the concurrency policy allows it. Returns when the next one is due.
    async fn start(&self, cron_job: &CronJob, jobs: &[Arc<Job>], status: &mut CronJobStatus) -> SyncResult {
        let now = self.context.now();
        let Some(schedule) = self.schedule(cron_job) else { return Ok(None) };
        let created = cron_job.metadata.creation_timestamp.as_ref().map(|time| time.0);
        let last = status.last_schedule_time.as_ref().map(|time| time.0).or(created).unwrap_or(now);
        let deadline = cron_job.spec.starting_deadline_seconds;
        let due = plan::due(&schedule, last, deadline, now);
        let again = due.next.map(|next| Duration::try_from(next.duration_since(now)).unwrap_or_default());
        if due.too_many {
            let text = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.event(cron_job, EventType::Warning, "TooManyMissedTimes", text);
        }
        let Some(at) = due.missed else { return Ok(again) };
        if deadline.is_some_and(|seconds| at.checked_add(SignedDuration::from_secs(seconds)).is_ok_and(|end| end < now))
        {
            let text = format!("Missed scheduled time to start a job: {}", at.strftime("%a, %d %b %Y %H:%M:%S +0000"));
            self.event(cron_job, EventType::Warning, "MissSchedule", &text);
            return Ok(again);
        }
        let name = format!("{}-{}", cron_job.name(), at.as_second() / 60);
        if jobs.iter().any(|job| job.name() == name) {
            // The job was started, but the status does not say so yet.
            status.last_schedule_time = Some(Time(at));
            return Ok(again);
        }
        match cron_job.spec.concurrency_policy.as_deref() {
            Some("Forbid") if status.active.is_some() => {
                let text = "Not starting job because prior execution is running and concurrency policy is Forbid";
                self.event(cron_job, EventType::Normal, "JobAlreadyActive", text);
                return Ok(again);
            }
            Some("Replace") => {
                for job in jobs.iter().filter(|job| ended(job).is_none() && is_scheduled(job)) {
                    self.delete(cron_job, job).await?;
                }
                status.active = None;
            }
            _ => {}
        }
        if let Some(job) = self.create(cron_job, &name, schedule.shown(at)).await? {
            status.active.get_or_insert_default().push(reference(&job));
        }
        status.last_schedule_time = Some(Time(at));
        Ok(again)
    }

    fn schedule(&self, cron_job: &CronJob) -> Option<CronSchedule> {
        let zone = match cron_job.spec.time_zone.as_deref() {
            None => TimeZone::UTC,
            Some(name) => match apimachinery::time::time_zone(name) {
                Some(zone) => zone,
                None => {
                    let text = format!("invalid timeZone: {name:?}: unknown time zone {name}");
                    self.event(cron_job, EventType::Warning, "UnknownTimeZone", &text);
                    return None;
                }
            },
        };
        match CronSchedule::parse(&cron_job.spec.schedule, zone) {
            Ok(schedule) => Some(schedule),
            Err(error) => {
                let text = format!("unparseable schedule: {:?} : {error}", cron_job.spec.schedule);
                self.event(cron_job, EventType::Warning, "UnparseableSchedule", &text);
                None
            }
        }
    }

    async fn create(&self, cron_job: &CronJob, name: &str, scheduled_at: String) -> Result<Option<Job>, Error> {
        let job_template = &cron_job.spec.job_template;
        let meta = job_template.metadata.clone().unwrap_or_default();
        let mut annotations = meta.annotations.unwrap_or_default();
        annotations.insert(SCHEDULED_AT.into(), scheduled_at);
        let job = Job {
            metadata: ObjectMeta {
                name: Some(name.into()),
                namespace: cron_job.metadata.namespace.clone(),
                labels: meta.labels,
                annotations: Some(annotations),
                owner_references: Some(vec![template::controller_ref(cron_job)]),
                ..ObjectMeta::default()
            },
            spec: job_template.spec.clone(),
            status: None,
        };
        let api: Api<Job> = Api::namespaced(self.context.client.clone(), cron_job.namespace());
        match api.create(&PostParams::default(), &job).await {
            Ok(job) => {
                self.event(cron_job, EventType::Normal, "SuccessfulCreate", &format!("Created job {name}"));
                Ok(Some(job))
            }
            Err(error) if is_already_exists(&error) => {
                let own = template::controller_ref(cron_job);
                match api.get_opt(name).await? {
                    Some(job) if owner::is_of_predecessor(&job.metadata, &own) => {
                        Err(Error::Wait("the job of an earlier CronJob of this name has to go first"))
                    }
                    _ => Ok(None),
                }
            }
            Err(error) if skeleton::is_terminating(&error) => Ok(None),
            Err(error) => {
                let text = format!("Error creating job: {}", skeleton::message(&error));
                self.event(cron_job, EventType::Warning, "FailedCreate", &text);
                Err(error.into())
            }
        }
    }

    async fn delete(&self, cron_job: &CronJob, job: &Job) -> Result<(), Error> {
        let api: Api<Job> = Api::namespaced(self.context.client.clone(), job.namespace());
        let mut params = delete_uid(job.metadata.uid.as_deref().unwrap_or(""));
        params.propagation_policy = Some(PropagationPolicy::Background);
        ignore_not_found(api.delete(job.name(), &params).await)?;
        self.event(cron_job, EventType::Normal, "SuccessfulDelete", &format!("Deleted job {}", job.name()));
        Ok(())
    }

    /// Deletes the oldest ended jobs beyond the history limits.
    async fn clean_up(&self, cron_job: &CronJob, jobs: &[Arc<Job>]) -> Result<(), Error> {
        let limits = [
            ("Complete", cron_job.spec.successful_jobs_history_limit),
            ("Failed", cron_job.spec.failed_jobs_history_limit),
        ];
        let now = self.context.now();
        let mut old = Vec::new();
        for (how, limit) in limits {
            let Some(limit) = limit else { continue };
            let mut done: Vec<_> = jobs
                .iter()
                .filter(|job| ended(job) == Some(how) && job.metadata.deletion_timestamp.is_none())
                .collect();
            done.sort_by_key(|job| {
                let started =
                    job.status.as_ref().and_then(|status| Some(plan::recency(status.start_time.as_ref()?.0, now)));
                (started.is_none(), started, job.name().to_owned())
            });
            let surplus = done.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
            old.extend(done.into_iter().take(surplus));
        }
        each(old.into_iter().map(|job| self.delete(cron_job, job)).collect()).await
    }

    fn event(&self, cron_job: &CronJob, kind: EventType, reason: &str, text: &str) {
        self.context.recorder.event(&client::recorder::reference(cron_job), kind, reason, text);
    }
}

fn reference(job: &Job) -> ObjectReference {
    client::recorder::reference(job)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::sleep;

    use super::*;
    use crate::fake::{Fake, PausedClock};

    #[tokio::test(start_paused = true)]
    async fn a_job_runs_once_for_each_hour_as_soon_as_the_clock_says_so() {
        let (fake, clock) = (Fake::new(), PausedClock::at("2026-01-01T00:02:00Z"));
        fake.serve("batch", "v1", "cronjobs", "CronJob");
        fake.serve("batch", "v1", "jobs", "Job");
        let metadata = json!({ "name": "c", "namespace": "ns", "creationTimestamp": "2025-12-31T23:30:00Z" });
        let spec = json!({ "schedule": "0 * * * *", "jobTemplate": {} });
        fake.put("/apis/batch/v1/cronjobs", json!({ "metadata": metadata, "spec": spec }));
        tokio::spawn(run(fake.context_with(&clock)));

        // The hours by which the clock is set, the minutes that pass, and the number of new jobs.
        for (hours, minutes, wanted) in [(0, 1, 1), (1, 1, 1), (-1, 1, 0), (0, 60, 0), (0, 60, 1)] {
            clock.set(SignedDuration::from_hours(hours));
            sleep(Duration::from_mins(minutes)).await;
            let created = fake.requests().into_iter().filter(|it| it == "POST /apis/batch/v1/namespaces/ns/jobs");
            assert_eq!(created.count(), wanted, "at {}", clock.timestamp());
        }
    }
}

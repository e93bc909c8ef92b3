//! Jobs run pods to completion, and count each exactly once. Follows `k8s.io/kubernetes/pkg/controller/job`.

mod index;
mod plan;
mod policy;
mod state;
mod track;

use std::collections::HashMap;
use std::sync::Arc;

use client::{Api, Cached as _, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{EnvVar, EnvVarSource, ObjectFieldSelector, Pod};
use kube::api::{Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;

use self::state::{
    FINALIZER, IGNORED_FAILURES, INDEX, INDEX_FAILURES, JobBackoff, JobPlan, NewPod, is_finished, is_tracked,
};
use crate::expectations::Expectations;
use crate::owner;
use crate::packed::Packed;
use crate::pod::SlimPod;
use crate::replicaset::slow_start;
use crate::skeleton::{self, ControllerContext, ControllerTasks, Error, SyncResult, each, is_invalid, is_not_found};
use crate::status::write_status;
use crate::template;

const NAME: &str = "job";
const ORPHANS: &str = "job_orphan_pod";
const WORKERS: usize = 5;
/// Maximum number of pods created or deleted in one sync.
const BURST: usize = 500;

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let jobs = context.informers.get::<Packed<Job>>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    jobs.synced().await;
    pods.synced().await;
    let queue = WorkQueue::new(NAME);
    let controller = Arc::new(JobController {
        queue: queue.clone(),
        orphans: WorkQueue::new(ORPHANS),
        expectations: Expectations::new(&queue),
        backoffs: Mutex::default(),
        pods_by_owner: owner::pods_by_owner(&pods.store()),
        free_pods: owner::orphan_pods(&pods.store()),
        by_uid: owner::by_uid(&jobs.store()),
        jobs: jobs.store(),
        pods: pods.store(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&jobs, &controller, |c, change| c.on_job(change));
    tasks.feed_with(&pods, &controller, |c, change| c.on_pod(change));
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.work_with(ORPHANS, &controller.orphans, 1, &controller, |c, key| async move { c.release_orphan(key).await });
    tasks.run(&context).await
}

struct JobController {
    queue: WorkQueue<ObjectKey>,
    orphans: WorkQueue<ObjectKey>,
    expectations: Expectations<ObjectKey>,
    /// Consecutive failures, with the UID of their job.
    backoffs: Mutex<HashMap<ObjectKey, (String, JobBackoff)>>,
    pods_by_owner: Index<SlimPod>,
    free_pods: Index<SlimPod>,
    by_uid: Index<Packed<Job>>,
    jobs: Store<Packed<Job>>,
    pods: Store<SlimPod>,
    context: ControllerContext,
}

impl JobController {
    fn on_job(&self, change: &ObjectChange<Packed<Job>>) {
        self.queue.add(change.key.clone());
        // Pods of a deleted job are held by the finalizer until someone removes it.
        if let Some(old) = &change.old
            && change.new.as_ref().is_none_or(|new| new.metadata.uid != old.metadata.uid)
        {
            self.expectations.forget(&change.key);
            for pod in self.pods_by_owner.get(old.metadata.uid.as_deref().unwrap_or("")) {
                self.orphans.add(ObjectKey::of(&*pod));
            }
        }
    }

    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        for owner in owner::settle(&self.expectations, change) {
            self.queue.add(owner);
        }
        for owner in owner::concerned(change, "Job") {
            let jobs = self.by_uid.get(&owner.uid);
            if jobs.is_empty() && change.new.as_ref().is_some_and(|pod| is_tracked(pod)) {
                self.orphans.add(change.key.clone());
            }
            for job in jobs {
                self.queue.add(ObjectKey::of(&*job));
            }
        }
        if let Some(pod) = &change.new
            && pod.controller().is_none()
        {
            if is_tracked(pod) {
                self.orphans.add(change.key.clone());
            }
            for job in self.jobs.list_namespace(&pod.namespace) {
                if selector(&job).is_ok_and(|selector| pod.matches(&selector)) {
                    self.queue.add(ObjectKey::of(&*job));
                }
            }
        }
    }

    async fn release_orphan(&self, key: ObjectKey) -> SyncResult {
        let Some(pod) = self.pods.get_key(&key).filter(|pod| is_tracked(pod)) else { return Ok(None) };
        // Another group may have a kind named Job that uses the same finalizer.
        let owned = pod
            .controller()
            .is_some_and(|owner| owner.api_version != "batch/v1" || !self.by_uid.get(&owner.uid).is_empty());
        if !owned {
            self.remove_finalizer(&pod).await?;
        }
        Ok(None)
    }

    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(job) = self.jobs.get_key(&key) else {
            self.expectations.forget(&key);
            self.backoffs.lock().remove(&key);
            return Ok(None);
        };
        let job = job.whole()?;
        let spec = job.spec.as_ref();
        let managed_by = spec.and_then(|spec| spec.managed_by.as_deref());
        if managed_by.is_some_and(|by| by != "kubernetes.io/job-controller") {
            return Ok(None);
        }
        let settled = self.expectations.satisfied(&key);
        let pods = self.claim(&job).await?;
        if is_finished(&job) {
            self.backoffs.lock().remove(&key);
            let tracked = pods.iter().filter(|pod| is_tracked(pod));
            each(tracked.map(|pod| self.remove_finalizer(pod)).collect()).await?;
            return Ok(None);
        }
        let uid = job.metadata.uid.clone().unwrap_or_default();
        let backoff = self.backoffs.lock().get(&key).filter(|(of, _)| *of == uid).map(|(_, b)| *b).unwrap_or_default();
        let mut plan = plan::plan(&job, &pods, backoff, self.context.now());
        let managed = if settled { self.manage(&key, &job, &mut plan).await } else { Ok(()) };
        self.write_status(&job, &plan).await?;
        // Only after the status was written: if that fails, the same failures are counted again.
        self.backoffs.lock().insert(key, (uid, plan.backoff));
        each(plan.release.iter().map(|pod| self.remove_finalizer(pod)).collect()).await?;
        managed?;
        Ok(plan.again)
    }

    async fn claim(&self, job: &Arc<Job>) -> Result<Vec<Arc<SlimPod>>, Error> {
        let uid = job.metadata.uid.as_deref().unwrap_or("");
        let namespace = job.namespace();
        let selector = selector(job)?;
        let candidates = self.pods_by_owner.get(uid).into_iter().chain(self.free_pods.get(namespace));
        // A pod that no longer matches the selector loses our finalizer as well.
        let leaving = self.pods_by_owner.get(uid).into_iter().filter(|pod| !pod.matches(&selector) && is_tracked(pod));
        for pod in leaving.filter(|_| job.metadata.deletion_timestamp.is_none()) {
            self.remove_finalizer(&pod).await?;
        }
        owner::claim_pods(&self.context.client, &**job, candidates, |pod| pod.matches(&selector), Some(FINALIZER)).await
    }

    /// Performs the creations and deletions of a plan.
    async fn manage(&self, key: &ObjectKey, job: &Arc<Job>, plan: &mut JobPlan) -> Result<(), Error> {
        // A pod without the finalizer counts only in the status, so a job that is older than the pods lacks their results.
        if !(plan.create.is_empty() && plan.stop.is_empty() && plan.retire.is_empty()) {
            let api: Api<Job> = Api::namespaced(self.context.client.clone(), &key.namespace);
            skeleton::live(&api, &key.name, job.resource_version()).await?;
        }

        each(plan.retire.iter().take(BURST).map(|pod| self.retire(key, job, pod)).collect()).await?;
        each(plan.stop.iter().take(BURST).map(|pod| self.delete(key, job, pod)).collect()).await?;
        let next = Mutex::new(plan.create.clone().into_iter());
        let created = std::sync::atomic::AtomicI32::new(0);
        let outcome = slow_start(plan.create.len(), job.spec.as_ref().map(|spec| &spec.template), || {
            let new = next.lock().next();
            let created = &created;
            async move {
                if let Some(new) = new {
                    self.create(key, job, new).await?;
                    created.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                }
                Ok(())
            }
        })
        .await;
        let active = plan.status.active.unwrap_or(0) + created.into_inner();
        plan.status.active = (active != 0).then_some(active);
        outcome
    }

    async fn create(&self, key: &ObjectKey, job: &Job, new: NewPod) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let pod = pod(job, new);
        let name = ObjectKey::new(&key.namespace, pod.metadata.name.as_deref().unwrap_or(""));
        let reference = client::recorder::reference(job);
        self.expectations.expect_creation(key, name.clone());
        match api.create(&PostParams::default(), &pod).unread().await {
            Ok(()) => {
                let text = format!("Created pod: {}", name.name);
                self.context.recorder.event(&reference, EventType::Normal, "SuccessfulCreate", &text);
                Ok(())
            }
            Err(error) => {
                self.expectations.created(&name);
                if skeleton::is_terminating(&error) {
                    return Ok(());
                }
                let text = format!("Error creating: {}", skeleton::message(&error));
                self.context.recorder.event(&reference, EventType::Warning, "FailedCreate", &text);
                Err(error.into())
            }
        }
    }

    /// Deletes a pod without counting it as a failure.
    async fn retire(&self, key: &ObjectKey, job: &Job, pod: &SlimPod) -> Result<(), Error> {
        if is_tracked(pod) {
            self.remove_finalizer(pod).await?;
        }
        self.delete(key, job, pod).await
    }

    async fn delete(&self, key: &ObjectKey, job: &Job, pod: &SlimPod) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let reference = client::recorder::reference(job);
        self.expectations.expect_deletion(key, &pod.uid);
        match api.delete(&pod.name, &skeleton::delete_uid(&pod.uid)).await {
            Ok(_) => {
                let text = format!("Deleted pod: {}", pod.name);
                self.context.recorder.event(&reference, EventType::Normal, "SuccessfulDelete", &text);
                Ok(())
            }
            Err(error) => {
                self.expectations.deleted(&pod.uid);
                if is_not_found(&error) {
                    return Ok(());
                }
                let text = format!("Error deleting: {}", skeleton::message(&error));
                self.context.recorder.event(&reference, EventType::Warning, "FailedDelete", &text);
                Err(error.into())
            }
        }
    }

    async fn write_status(&self, job: &Job, plan: &JobPlan) -> Result<(), Error> {
        if !write_status(&self.context.client, job, plan.status.clone()).await? {
            return Ok(());
        }
        let reference = client::recorder::reference(job);
        for (warning, reason, message) in &plan.events {
            let kind = if *warning { EventType::Warning } else { EventType::Normal };
            self.context.recorder.event(&reference, kind, reason, message);
        }
        Ok(())
    }

    async fn remove_finalizer(&self, pod: &SlimPod) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        let patch = json!({ "metadata": { "uid": pod.uid, "$deleteFromPrimitiveList/finalizers": [FINALIZER] } });
        match api.patch(&pod.name, &PatchParams::default(), &Patch::Strategic(&patch)).await {
            Err(error) if is_not_found(&error) || is_invalid(&error) => Ok(()),
            outcome => Ok(outcome.map(|_| ())?),
        }
    }
}

fn selector(job: &Job) -> Result<apimachinery::labels::LabelSelector, Error> {
    template::selector(job.spec.as_ref().and_then(|spec| spec.selector.as_ref()))
}

/// A pod of the job.
fn pod(job: &Job, new: NewPod) -> Pod {
    let empty = k8s_openapi::api::core::v1::PodTemplateSpec::default();
    let pod_template = job.spec.as_ref().map_or(&empty, |spec| &spec.template);
    let mut pod = template::pod(pod_template, job.namespace(), template::controller_ref(job));
    let finalizers = pod.metadata.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        finalizers.push(FINALIZER.into());
    }
    if let NewPod::Index(index, failures) = new {
        let text = index.to_string();
        let per_index = job.spec.as_ref().is_some_and(|spec| spec.backoff_limit_per_index.is_some());
        let annotations = pod.metadata.annotations.get_or_insert_default();
        annotations.insert(INDEX.into(), text.clone());
        if per_index {
            annotations.insert(INDEX_FAILURES.into(), failures.counted.to_string());
            if failures.ignored > 0 {
                annotations.insert(IGNORED_FAILURES.into(), failures.ignored.to_string());
            }
        }
        pod.metadata.labels.get_or_insert_default().insert(INDEX.into(), text);
        let prefix = template::indexed_prefix(job.name(), index);
        pod.metadata.name = Some(template::random_name(&prefix));
        pod.metadata.generate_name = Some(prefix);
        if let Some(spec) = &mut pod.spec {
            spec.hostname = Some(format!("{}-{index}", job.name()));
            for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
                add_index(container.env.get_or_insert_default());
            }
        }
    }
    pod
}

/// Passes its index to the container.
fn add_index(env: &mut Vec<EnvVar>) {
    const VARIABLE: &str = "JOB_COMPLETION_INDEX";
    if env.iter().any(|variable| variable.name == VARIABLE) {
        return;
    }
    let field = ObjectFieldSelector { field_path: format!("metadata.labels['{INDEX}']"), api_version: None };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    env.push(EnvVar { name: VARIABLE.into(), value_from: Some(source), value: None });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fake::Fake;

    #[tokio::test(start_paused = true)]
    async fn a_pod_of_a_foreign_job_keeps_its_finalizer() {
        let fake = Fake::new();
        fake.serve("", "v1", "pods", "Pod");
        fake.serve("batch", "v1", "jobs", "Job");
        for group in ["batch", "foreign"] {
            let owner = json!({ "apiVersion": format!("{group}/v1"), "kind": "Job", "uid": "u", "controller": true });
            let metadata =
                json!({ "name": group, "namespace": "ns", "finalizers": [FINALIZER], "ownerReferences": [owner] });
            fake.put("/api/v1/pods", json!({ "metadata": metadata }));
        }

        assert!(tokio::time::timeout(Duration::from_secs(5), run(fake.context())).await.is_err());
        let requests = fake.requests();
        let is_patched = |name| requests.contains(&format!("PATCH /api/v1/namespaces/ns/pods/{name}"));
        assert_eq!(["batch", "foreign"].map(is_patched), [true, false]);
    }

    /// A finished pod counts only in the status of its job, once it has lost the finalizer.
    #[tokio::test(start_paused = true)]
    async fn an_outdated_job_gets_no_pod() {
        const JOBS: &str = "/apis/batch/v1/jobs";
        for is_outdated in [false, true] {
            let fake = Fake::new();
            fake.serve("", "v1", "pods", "Pod");
            fake.serve("batch", "v1", "jobs", "Job");
            let labels = json!({ "app": "a" });
            let template = json!({ "metadata": { "labels": labels }, "spec": { "containers": [] } });
            let spec = json!({ "completions": 1, "selector": { "matchLabels": labels }, "template": template });
            let mut job = json!({ "metadata": { "name": "a", "namespace": "ns" }, "spec": spec });
            fake.put(JOBS, job.clone());

            // The list of jobs comes after 10 seconds, that of pods after 12, and the watch of jobs begins after 20.
            fake.delays(JOBS, Duration::from_secs(10));
            fake.delays("/api/v1/pods", Duration::from_secs(12));
            tokio::spawn(run(fake.context()));
            tokio::time::sleep(Duration::from_secs(11)).await;
            if is_outdated {
                job["status"] = json!({ "succeeded": 1 });
                fake.put(JOBS, job);
            }

            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(fake.requests().contains(&"POST /api/v1/namespaces/ns/pods".to_owned()), !is_outdated);
        }
    }
}

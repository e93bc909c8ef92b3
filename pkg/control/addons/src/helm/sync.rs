//! Gives each HelmChart the Job that its inputs ask for, and the permissions of that Job while it runs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use client::{Cached, Client, EventType, Handler, Informer, Informers, ObjectKey, Recorder, WatchScope, raw};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_helpers::helm::HelmChartConfig;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::chart::{CHART_LABEL, HASH, HelmChart, HelmJob, INSTALLED, MANAGER, UNMANAGED};
use super::job::{HelmRun, REINSTALL, SERVER_IMAGE};
use super::requests::{BINDINGS, has_claims, patch_metadata, path_of, set_finalizer, unless_outdated};
use super::retries::{DEPLOYED, FailureCounts, RetryVerdict, UNCONFIRMED, release_status};
use super::{HelmControllerConfig, RETRY_FIRST, RETRY_MAX, is_for_gateway};

#[derive(Debug, thiserror::Error)]
enum ChartError {
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the Secret {0} in valuesSecrets does not exist, or lacks the key {1}")]
    MissingValues(String, String),
    #[error("the Job {0} has failed too often; delete that Job to try again")]
    TooManyFailures(ObjectKey),
    #[error("its imported release is {0}; remove the annotation {INSTALLED} to run Helm")]
    NotImported(String),
    #[error("{}", match .0 { kube::Error::Api(status) => status.message.clone(), other => raw::root_cause(other) })]
    Api(#[from] kube::Error),
}

/// An informer that wakes the loop.
struct WakingInformer<T: Cached> {
    informer: Informer<T>,
    _handler: Handler<T>,
}

struct ChartController<'a> {
    config: &'a HelmControllerConfig,
    informers: Informers,
    changed: Arc<Notify>,
    recorder: Recorder,
    configs: WakingInformer<HelmChartConfig>,
    jobs: WakingInformer<HelmJob>,
    bindings: WakingInformer<ClusterRoleBinding>,
    /// The Secrets with values. A round forgets those that it does not read.
    secrets: [HashMap<ObjectKey, WakingInformer<Secret>>; 2],
    /// The bindings that this round's Jobs need.
    needed: HashSet<String>,
    /// The UIDs of the HelmChartConfigs that an Event has called unused.
    unused: HashSet<String>,
    failures: FailureCounts,
    /// Whether a failed release of this round waits for its next Job.
    has_pause: bool,
}

async fn follow<T: Cached>(informers: &Informers, scope: WatchScope, changed: &Arc<Notify>) -> WakingInformer<T> {
    let informer = informers.get::<T>(scope);
    informer.synced().await;
    let changed = changed.clone();
    WakingInformer { _handler: informer.handle(move |_| changed.notify_one()), informer }
}

/// Looks at all charts after any change: a cluster has few. Runs until it is dropped.
pub async fn run(config: &HelmControllerConfig, term: &Shutdown) {
    let informers = Informers::new(config.client.clone(), term.clone());
    let changed = Arc::new(Notify::new());
    let charts = follow::<HelmChart>(&informers, WatchScope::all(), &changed).await;
    let mut controller = ChartController {
        config,
        recorder: Recorder::new(config.client.clone(), MANAGER, &config.node, term),
        configs: follow(&informers, WatchScope::all(), &changed).await,
        jobs: follow(&informers, WatchScope::all().labels(CHART_LABEL), &changed).await,
        bindings: follow(&informers, WatchScope::all().labels(CHART_LABEL), &changed).await,
        secrets: Default::default(),
        needed: HashSet::new(),
        unused: HashSet::new(),
        failures: FailureCounts::default(),
        has_pause: false,
        informers,
        changed: changed.clone(),
    };
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    loop {
        let is_done = controller.sync_all(&charts.informer.store().list()).await;
        if is_done {
            backoff.reset();
        }
        tokio::select! {
            () = changed.notified() => {}
            () = backoff.wait(), if !is_done => {}
        }
    }
}

/// Applies an object on the server's side.
pub async fn apply(client: &Client, collection: &str, object: &Value) -> Result<(), kube::Error> {
    let parameters = PatchParams::apply(MANAGER).force();
    let request = kube::core::Request::new(collection).patch(object.name(), &parameters, &Patch::Apply(object));
    client::request::<Value>(client, request.map_err(kube::Error::BuildRequest)?).unread().await
}

fn jobs_of(chart: &HelmChart) -> String {
    format!("/apis/batch/v1/namespaces/{}/jobs", chart.metadata.namespace)
}

/// With the generation, `kubectl wait` does not take the condition from before a change.
fn readiness(is_ready: bool, generation: i64) -> Value {
    let message = "Helm has not succeeded yet; see the log of the Job";
    match is_ready {
        true => json!({"type": "Ready", "status": "True", "observedGeneration": generation}),
        false => json!({"type": "Ready", "status": "False", "reason": "Job not complete", "message": message}),
    }
}

fn has_succeeded(job: &HelmJob) -> bool {
    job.has_ended_as("Complete") && job.annotation(UNCONFIRMED).is_empty()
}

impl ChartController<'_> {
    /// Returns false if something has to be tried again.
    async fn sync_all(&mut self, charts: &[Arc<HelmChart>]) -> bool {
        self.secrets[1] = std::mem::take(&mut self.secrets[0]);
        self.needed.clear();
        self.has_pause = false;
        let mut is_done = true;
        for chart in charts.iter().filter(|chart| !chart.is_claimed_by_another()) {
            let outcome = self.sync(chart).await;
            is_done &= !matches!(outcome, Err(ChartError::Api(_) | ChartError::NotImported(_)));
            is_done &= self.report(chart, outcome).await.is_ok();
        }
        self.secrets[1].clear();
        for binding in self.bindings.informer.store().list() {
            if binding.name().starts_with("helm:") && !self.needed.contains(binding.name()) {
                let options = json!({"preconditions": {"uid": binding.metadata.uid}});
                let path = format!("{BINDINGS}/{}", binding.name());
                is_done &= unless_outdated(raw::send(&self.config.client, "DELETE", &path, &options).await).is_ok();
            }
        }
        self.report_unused_configs(charts);
        is_done && !self.has_pause
    }

    fn job(&self, chart: &HelmChart, uninstalls: bool) -> Option<Arc<HelmJob>> {
        self.jobs.informer.store().get(&chart.metadata.namespace, &chart.job_name(uninstalls))
    }

    /// Returns whether Helm has succeeded with the present inputs.
    async fn sync(&mut self, chart: &HelmChart) -> Result<bool, ChartError> {
        let jobs = [false, true].map(|uninstalls| self.job(chart, uninstalls));
        if jobs.iter().flatten().any(|job| !job.has_ended()) {
            self.needed.insert(chart.binding_name());
        }
        let [install, uninstall] = jobs;
        let is_managed = !chart.metadata.annotations.contains_key(UNMANAGED);
        let config = self.configs.informer.store().get(&chart.metadata.namespace, &chart.metadata.name);
        let run = HelmRun { chart, config: config.as_ref().map(|config| &config.spec) };
        match (chart.is_deleting(), chart.has_finalizer()) {
            (true, true) if is_managed => self.uninstall(&run, install, uninstall).await?,
            (true, true) => set_finalizer(&self.config.client, chart, false).await?,
            (true, false) => {}
            (false, _) if !is_managed => return Ok(install.is_some_and(|job| has_succeeded(&job))),
            (false, has_finalizer) => {
                chart.find_fault().map_or(Ok(()), |fault| Err(ChartError::Invalid(fault)))?;
                let secret_values = self.secret_values(&run).await?;
                match uninstall {
                    _ if !has_finalizer => set_finalizer(&self.config.client, chart, true).await?,
                    // It belongs to an earlier chart of this name.
                    Some(job) => self.remove(chart, &job).await?,
                    None => {
                        let is_complete = self.ensure_job(&run, install.as_deref(), &secret_values).await?;
                        return Ok(is_complete && install.is_none_or(|job| has_succeeded(&job)));
                    }
                }
            }
        }
        Ok(false)
    }

    async fn uninstall(
        &mut self,
        run: &HelmRun<'_>,
        install: Option<Arc<HelmJob>>,
        uninstall: Option<Arc<HelmJob>>,
    ) -> Result<(), ChartError> {
        if let Some(job) = install {
            return self.remove(run.chart, &job).await;
        }
        match self.ensure_job(run, uninstall.as_deref(), &[]).await {
            Ok(false) => Ok(()),
            Ok(true) => {
                // k3s' image ends with 0 even if Helm could not uninstall.
                if let Some(status) = release_status(&self.config.client, run.chart).await? {
                    let text = format!("The Job has not removed the release, which is {status}; run `helm uninstall`");
                    self.event(run.chart, EventType::Warning, "ReleaseRemains", &text);
                }
                Ok(set_finalizer(&self.config.client, run.chart, false).await?)
            }
            // No Job can run in a namespace that is being deleted, and the deletion must not wait for ever.
            Err(ChartError::Api(kube::Error::Api(status)))
                if status.message.contains("because it is being terminated") =>
            {
                let release = run.chart.metadata.key();
                tracing::warn!(%release, "the namespace of a HelmChart is being deleted, so its release is not uninstalled");
                Ok(set_finalizer(&self.config.client, run.chart, false).await?)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns whether the Job for these inputs is complete. Two never run at once: an outdated one goes first.
    async fn ensure_job(
        &mut self,
        run: &HelmRun<'_>,
        existing: Option<&HelmJob>,
        secret_values: &[ByteString],
    ) -> Result<bool, ChartError> {
        let wanted = run.job(&self.config.jobs, secret_values, false);
        let hash = &wanted["metadata"]["annotations"][HASH];
        if let Some(installed) = run.chart.metadata.annotations.get(INSTALLED).filter(|_| !run.chart.is_deleting()) {
            if hash != installed.as_str() {
                let value = (installed == "true").then_some(hash);
                patch_metadata(&self.config.client, run.chart, json!({"annotations": {INSTALLED: value}})).await?;
                return Ok(false);
            }
            let status = release_status(&self.config.client, run.chart).await?.unwrap_or_else(|| "missing".to_owned());
            return if status == DEPLOYED { Ok(true) } else { Err(ChartError::NotImported(status)) };
        }
        let Some(job) = existing else { return self.start(run, secret_values).await.map(|()| false) };
        let is_same = |key| wanted["metadata"]["annotations"][key] == job.annotation(key);
        let is_complete = job.has_ended_as("Complete");
        // An earlier version gave the Job of a chart without a policy the same hash, but let it reinstall.
        let may_reinstall = run.retries() && !job.has_ended() && job.annotation(UNCONFIRMED).is_empty();
        if !is_same(HASH) || !(is_complete || is_same(SERVER_IMAGE)) || may_reinstall {
            return self.remove(run.chart, job).await.map(|()| false);
        }
        if !job.has_ended() && self.bindings.informer.store().get("", &run.chart.binding_name()).is_none() {
            apply(&self.config.client, BINDINGS, &run.binding()).await?;
        }
        if is_complete && !job.annotation(UNCONFIRMED).is_empty() {
            self.confirm(run.chart, job).await?;
        }
        Ok(is_complete)
    }

    async fn confirm(&mut self, chart: &HelmChart, job: &HelmJob) -> Result<(), ChartError> {
        match self.failures.judge(&self.config.client, chart, job).await? {
            RetryVerdict::Deployed => {
                let metadata =
                    json!({"resourceVersion": job.metadata.resource_version, "annotations": {UNCONFIRMED: null}});
                let path = format!("{}/{}", jobs_of(chart), job.metadata.name);
                unless_outdated(raw::send(&self.config.client, "PATCH", &path, &json!({"metadata": metadata})).await)?;
            }
            RetryVerdict::Wait => self.has_pause = true,
            RetryVerdict::RunAgain => self.remove(chart, job).await?,
            RetryVerdict::GiveUp => return Err(ChartError::TooManyFailures(job.metadata.key())),
        }
        Ok(())
    }

    async fn start(&mut self, run: &HelmRun<'_>, secret_values: &[ByteString]) -> Result<(), ChartError> {
        let client = &self.config.client;
        let chart = run.chart;
        let keeps_claims = run.failure_policy() == REINSTALL && has_claims(client, chart).await?;
        let job = &mut run.job(&self.config.jobs, secret_values, keeps_claims);
        if keeps_claims || run.retries() {
            let annotations = &mut job["metadata"]["annotations"];
            annotations[UNCONFIRMED] =
                self.failures.take(apimachinery::tree::text(&annotations[HASH])).to_string().into();
        }

        for (resource, object) in run.inputs() {
            apply(client, &format!("/api/v1/namespaces/{}/{resource}", chart.metadata.namespace), &object).await?;
        }
        // A binding for a Job that is refused would come and go, and wake the loop each time.
        match raw::send(client, "POST", &format!("{}?dryRun=All", jobs_of(chart)), job).await {
            // The informer has not seen the last round's Job yet.
            Err(kube::Error::Api(status)) if status.code == 409 => {
                self.needed.insert(chart.binding_name());
                return Ok(());
            }
            accepted => accepted?,
        };
        self.needed.insert(chart.binding_name());
        apply(client, BINDINGS, &run.binding()).await?;
        raw::send(client, "POST", &jobs_of(chart), job).await?;
        let (reason, verb) = if chart.is_deleting() { ("RemoveJob", "Uninstalling") } else { ("ApplyJob", "Applying") };
        self.event(
            chart,
            EventType::Normal,
            reason,
            &format!("{verb} HelmChart using Job {}/{}", job.namespace(), job.name()),
        );
        if keeps_claims {
            let text = "A reinstall could delete PVCs, so this Job upgrades a failed release again instead";
            self.event(chart, EventType::Normal, "KeepsClaims", text);
        }
        Ok(())
    }

    /// The Job stays visible until its pods are gone.
    async fn remove(&self, chart: &HelmChart, job: &HelmJob) -> Result<(), ChartError> {
        if job.metadata.deletion_timestamp.is_some() {
            return Ok(());
        }
        let options = json!({"propagationPolicy": "Foreground", "preconditions": {"uid": job.metadata.uid}});
        let path = format!("{}/{}", jobs_of(chart), job.metadata.name);
        Ok(unless_outdated(raw::send(&self.config.client, "DELETE", &path, &options).await)?)
    }

    async fn secret_values(&mut self, run: &HelmRun<'_>) -> Result<Vec<ByteString>, ChartError> {
        // Each may have a watch and 1 MiB.
        if run.values_secrets().map(|secret| secret.keys.len().max(1)).sum::<usize>() > 64 {
            return Err(ChartError::Invalid("valuesSecrets names more than 64 keys"));
        }

        let mut values = Vec::new();
        for wanted in run.values_secrets().filter(|secret| !secret.ignore_updates) {
            let key = ObjectKey::new(&run.chart.metadata.namespace, &wanted.name);
            let followed = match self.secrets.iter_mut().find_map(|round| round.remove(&key)) {
                Some(followed) => followed,
                None if !apimachinery::validation::is_dns1123_subdomain(&wanted.name).is_empty() => {
                    return Err(ChartError::Invalid("a name in valuesSecrets is not the name of a Secret"));
                }
                None => follow(&self.informers, WatchScope::object(&key.namespace, &key.name), &self.changed).await,
            };
            let secret = followed.informer.store().get_key(&key);
            self.secrets[0].insert(key, followed);
            for name in &wanted.keys {
                let value = secret.as_ref().and_then(|secret| secret.data.as_ref()?.get(name).cloned());
                values.push(value.ok_or_else(|| ChartError::MissingValues(wanted.name.clone(), name.clone()))?);
            }
        }
        Ok(values)
    }

    /// Writes the status, with the conditions that k3s has and `Ready`.
    async fn report(&self, chart: &HelmChart, outcome: Result<bool, ChartError>) -> Result<(), kube::Error> {
        let ready = readiness(matches!(outcome, Ok(true)), chart.metadata.generation);
        let job = self.job(chart, chart.is_deleting());
        let name = job.as_ref().map(|job| job.metadata.key());
        let failure = match (outcome.err(), &name) {
            (Some(error @ ChartError::TooManyFailures(_)), _) => Some(("Job failed", error.to_string())),
            (Some(error @ ChartError::NotImported(_)), _) => Some(("Release not deployed", error.to_string())),
            (Some(error), _) => Some(("Job create failed", error.to_string())),
            (None, Some(name)) if job.as_ref().is_some_and(|job| job.has_ended_as("Failed")) => {
                Some(("Job failed", ChartError::TooManyFailures(name.clone()).to_string()))
            }
            (None, Some(_)) => None,
            (None, None) if chart.metadata.annotations.contains_key(UNMANAGED) => return Ok(()),
            (None, None) if chart.metadata.annotations.contains_key(INSTALLED) => None,
            (None, None) => return Ok(()),
        };
        let condition = |kind: &str, cause: Option<(&str, String)>| match cause {
            Some((reason, message)) => json!({"type": kind, "status": "True", "reason": reason, "message": message}),
            None => json!({"type": kind, "status": "False"}),
        };
        let created = name.as_ref().map(|name| ("Job created", format!("Applying HelmChart using Job {name}")));
        let conditions = [condition("JobCreated", created), condition("Failed", failure.clone()), ready];
        let status = json!({"jobName": name.as_ref().map_or("", |name| &name.name), "conditions": conditions});
        if status == chart.status {
            return Ok(());
        }
        if let Some((_, message)) = failure {
            self.event(chart, EventType::Warning, "JobFailed", &format!("Cannot apply the HelmChart: {message}"));
        }
        let patch = json!({"metadata": {"uid": chart.metadata.uid}, "status": status});
        unless_outdated(raw::send(&self.config.client, "PATCH", &format!("{}/status", path_of(chart)), &patch).await)
    }

    fn event(&self, chart: &HelmChart, kind: EventType, reason: &str, message: &str) {
        self.recorder.event(&chart.metadata.reference("helm.cattle.io/v1", "HelmChart"), kind, reason, message);
    }

    fn report_unused_configs(&mut self, charts: &[Arc<HelmChart>]) {
        let told = std::mem::take(&mut self.unused);
        for config in self.configs.informer.store().list() {
            if is_for_gateway(&config) || charts.iter().any(|chart| chart.metadata.key() == config.metadata.key()) {
                continue;
            }
            if !told.contains(&config.metadata.uid) {
                let reference = config.metadata.reference("helm.cattle.io/v1", "HelmChartConfig");
                let text = "These values have no effect until a HelmChart has the same namespace and name";
                self.recorder.event(&reference, EventType::Warning, "NoHelmChart", text);
            }
            self.unused.insert(config.metadata.uid.clone());
        }
    }
}

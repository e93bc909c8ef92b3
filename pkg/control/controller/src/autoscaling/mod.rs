//! HorizontalPodAutoscalers: the number of pods follows their load.
//! Follows `k8s.io/kubernetes/pkg/controller/podautoscaler`.
//!
//! Start reading at [`replicas`] (pure: metrics → replicas) and [`behavior`] (pure: limits on changes). Each autoscaler
//! is reviewed at upstream's interval, because metrics have no events.

mod behavior;
mod error;
mod evaluate;
mod metrics;
mod replicas;
mod report;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Api, Client, EventType, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::autoscaling::behavior::{ReplicaRange, ScalingHistory};
use crate::autoscaling::error::AutoscalerError;
use crate::autoscaling::evaluate::MetricEvaluation;
use crate::autoscaling::report::AutoscalerReport;
use crate::discovery::{self, KnownKind};
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, is_conflict, message};
use crate::status::write_status;

const NAME: &str = "horizontal-pod-autoscaler";
const INTERVAL: Duration = Duration::from_secs(15);
const RESCALE_ATTEMPTS: usize = 5;
const WORKERS: usize = 5;

struct Autoscaler {
    context: ControllerContext,
    store: Store<HorizontalPodAutoscaler>,
    histories: Mutex<HashMap<ObjectKey, ScalingHistory>>,
    /// The selector of each autoscaler's pods, to notice two with the same pods.
    selectors: Mutex<HashMap<ObjectKey, String>>,
    /// The kinds of the cluster, read again when one is missing.
    kinds: Mutex<Arc<Vec<KnownKind>>>,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let autoscalers = context.informers.get::<HorizontalPodAutoscaler>(WatchScope::all());
    autoscalers.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&autoscalers, {
        let queue = queue.clone();
        // Changes of the status are our own.
        move |change: &ObjectChange<HorizontalPodAutoscaler>| {
            let generation = |one: &Option<Arc<HorizontalPodAutoscaler>>| one.as_ref()?.metadata.generation;
            if change.old.is_none() || generation(&change.old) != generation(&change.new) {
                queue.add(change.key.clone());
            }
        }
    });
    let autoscaler = Arc::new(Autoscaler {
        context: context.clone(),
        store: autoscalers.store(),
        histories: Mutex::default(),
        selectors: Mutex::default(),
        kinds: Mutex::default(),
    });
    tasks.work_with(NAME, &queue, WORKERS, &autoscaler, |autoscaler, key| async move { autoscaler.sync(key).await });
    tasks.run(&context).await
}

/// What an autoscaler changes, as its `scale` subresource shows it.
struct ScaleTarget {
    path: String,
    scale: Value,
    replicas: i32,
    selector: String,
}

impl ScaleTarget {
    async fn rescale(&self, client: &Client, replicas: i32) -> Result<(), Error> {
        let mut scale = self.scale.clone();
        let mut attempts = 0;
        loop {
            scale["spec"]["replicas"] = json!(replicas);
            attempts += 1;
            match client::raw::send(client, "PUT", &self.path, &scale).await {
                // A busy workload changes its status while the metrics are read.
                Err(error) if is_conflict(&error) && attempts < RESCALE_ATTEMPTS => {
                    scale = serde_json::from_str(&client::raw::get(client, &self.path).await?)?;
                    // If somebody else has scaled it, the decision is outdated.
                    if scale["spec"] != self.scale["spec"] {
                        return Err(error.into());
                    }
                }
                sent => return Ok(sent.map(drop)?),
            }
        }
    }
}

impl Autoscaler {
    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(autoscaler) = self.store.get_key(&key) else {
            self.histories.lock().remove(&key);
            self.selectors.lock().remove(&key);
            return Ok(None);
        };
        let mut report = AutoscalerReport::of(&autoscaler);
        self.review(&key, &autoscaler, &mut report).await;
        let reference = client::recorder::reference(&*autoscaler);
        for (kind, reason, text) in report.events.drain(..) {
            self.context.recorder.event(&reference, kind, reason, &text);
        }
        write_status(&self.context.client, &*autoscaler, report.status).await?;
        Ok(Some(INTERVAL))
    }

    /// Computes and sets the number of replicas. Everything that happens is in the report.
    async fn review(&self, key: &ObjectKey, autoscaler: &HorizontalPodAutoscaler, report: &mut AutoscalerReport) {
        let spec = &autoscaler.spec;
        let target = match self.target(&key.namespace, autoscaler).await {
            Ok(target) => target,
            Err(why) => return report.no_scale(&why.to_string()),
        };
        report.has_scale(target.replicas);
        let current = target.replicas;
        let range = ReplicaRange { min: spec.min_replicas.unwrap_or(1), max: spec.max_replicas };
        let (desired, reason) = match () {
            () if current == 0 && !report.has_scaled_to_zero() => return report.is_disabled(),
            () if current > range.max => (range.max, "Current number of replicas above Spec.MaxReplicas".to_owned()),
            () if current < range.min => (range.min, "Current number of replicas below Spec.MinReplicas".to_owned()),
            () => {
                let pods = match self.pods(key, &target).await {
                    Ok(pods) => pods,
                    Err((reason, why)) => return report.no_metrics(reason, &why),
                };
                let evaluation =
                    MetricEvaluation { autoscaler: self, namespace: &key.namespace, target: &target, pods: &pods };
                let Some((proposed, metric)) = evaluation.of_all(spec, report).await else { return };
                let mut histories = self.histories.lock();
                let now = Instant::now();
                let history = histories.entry(key.clone()).or_insert_with(|| ScalingHistory::begin(current, now));
                let settled = history.settle(spec.behavior.as_ref(), current, proposed, range, now);
                report.settled(&settled);
                let reason = if proposed > current {
                    format!("{metric} above target")
                } else {
                    "All metrics below target".to_owned()
                };
                (settled.replicas, reason)
            }
        };
        if desired == current {
            return report.stays(current);
        }
        let outcome = target.rescale(self.client(), desired).await;
        if outcome.is_ok() {
            let mut histories = self.histories.lock();
            let now = Instant::now();
            histories
                .entry(key.clone())
                .or_insert_with(|| ScalingHistory::begin(current, now))
                .changed(current, desired, now);
        }
        report.rescaled(desired, &reason, outcome);
    }

    /// Reads the scale of the target.
    async fn target(
        &self,
        namespace: &str,
        autoscaler: &HorizontalPodAutoscaler,
    ) -> Result<ScaleTarget, AutoscalerError> {
        let reference = &autoscaler.spec.scale_target_ref;
        let api_version = reference.api_version.as_deref().unwrap_or_default();
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let known = self.find_kind(group, &reference.kind).await?;
        let version = if version.is_empty() { &known.kind.version } else { version };
        let place = client::ListWatchSource::at(group, version, &known.plural, Some(namespace)).path;
        let path = format!("{place}/{}/scale", reference.name);
        let text = client::raw::get(&self.context.client, &path).await.map_err(Error::Client)?;
        let scale: Value = serde_json::from_str(&text).map_err(Error::Serde)?;
        let replicas = scale["spec"]["replicas"].as_i64().and_then(|n| i32::try_from(n).ok()).unwrap_or(0);
        let selector = scale["status"]["selector"].as_str().unwrap_or_default().to_owned();
        Ok(ScaleTarget { path, scale, replicas, selector })
    }

    /// Finds a kind of a group by its name.
    async fn find_kind(&self, group: &str, kind: &str) -> Result<KnownKind, AutoscalerError> {
        let find = |kinds: &[KnownKind]| kinds.iter().find(|k| k.kind.group == group && k.kind.kind == kind).cloned();
        let kinds = self.kinds.lock().clone();
        if let Some(known) = find(&kinds) {
            return Ok(known);
        }
        let kinds = discovery::kinds(&self.context.client).await?;
        let found = find(&kinds);
        *self.kinds.lock() = Arc::new(kinds);
        found.ok_or_else(|| AutoscalerError::UnknownKind { group: group.to_owned(), kind: kind.to_owned() })
    }

    /// The target's pods, which must not belong to another autoscaler as well. An error has a reason for the condition.
    async fn pods(&self, key: &ObjectKey, target: &ScaleTarget) -> Result<Vec<Pod>, (&'static str, String)> {
        if target.selector.is_empty() {
            return Err(("InvalidSelector", "selector is required".to_owned()));
        }
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let listed = api.list(&ListParams::default().labels(&target.selector)).await;
        let pods = listed.map_err(|error| ("FailedGetPods", message(&error)))?.items;
        let mut selectors = self.selectors.lock();
        selectors.insert(key.clone(), target.selector.clone());
        let selects = |selector: &str| {
            let selector = apimachinery::labels::LabelSelector::parse(selector)
                .unwrap_or_else(|_| apimachinery::labels::LabelSelector::nothing());
            let labels =
                |pod: &Pod, key: &str| pod.metadata.labels.as_ref().and_then(|labels| labels.get(key).cloned());
            pods.iter().any(|pod| {
                let own: HashMap<String, String> = selector
                    .requirements()
                    .iter()
                    .filter_map(|r| Some((r.key.clone(), labels(pod, &r.key)?)))
                    .collect();
                selector.matches(&|key| own.get(key).map(String::as_str))
            })
        };
        let others = selectors.iter().filter(|(other, _)| other.namespace == key.namespace && *other != key);
        let mut ambiguous: Vec<&ObjectKey> =
            others.filter(|(_, selector)| selects(selector)).map(|(other, _)| other).collect();
        if ambiguous.is_empty() {
            return Ok(pods);
        }
        ambiguous.push(key);
        ambiguous.sort();
        let names: Vec<String> = ambiguous.iter().map(ToString::to_string).collect();
        let why =
            format!("pods by selector {} are controlled by multiple HPAs: [{}]", target.selector, names.join(" "));
        Err(("AmbiguousSelector", why))
    }

    fn client(&self) -> &Client {
        &self.context.client
    }
}

/// An Event for the autoscaler: type, reason and text.
type Event = (EventType, &'static str, String);

//! Reads the [`Rollout`]s of a namespace from caches. Other controllers have those of the workloads anyway, and the two of
//! Helm's records hold only a few labels.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{Cached, Informer, Informers, ListWatchSource, ObjectChange, WatchScope, WorkQueue};
use compact_str::CompactString;
use component_helpers::meta::ObjectMeta;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde::de::IgnoredAny;

use super::helm::{self, RecordLabels};
use super::rollouts::{NamespaceRollouts, Rollout, RolloutProgress, short_hash};
use crate::packed::{Packable, Packed};
use crate::skeleton::ControllerTasks;
use crate::template::canonical;

/// Helm changes a record and its workloads at nearly the same time, and they arrive in different caches.
pub const GATHERING: Duration = Duration::from_millis(300);

#[derive(serde::Deserialize)]
struct HelmRecord {
    metadata: ObjectMeta<RecordLabels, IgnoredAny, String>,
}

client::cached!(HelmRecord, "", "", "", at metadata);

trait Workload: Cached + Packable {
    fn template(&self) -> &PodTemplateSpec;

    /// `None` without a status for the present spec.
    fn progress(&self) -> Option<RolloutProgress>;
}

/// `is_manual` if the pods get a new template only when a person acts.
fn progress_of(replicas: i32, is_finished: bool, is_manual: bool) -> RolloutProgress {
    match is_finished {
        _ if replicas == 0 => RolloutProgress::Idle,
        true => RolloutProgress::Finished,
        false if is_manual => RolloutProgress::Idle,
        false => RolloutProgress::Unfinished,
    }
}

impl Workload for Deployment {
    fn template(&self) -> &PodTemplateSpec {
        &self.spec.template
    }

    fn progress(&self) -> Option<RolloutProgress> {
        let spec = &self.spec;
        let status = self.status.as_ref().filter(|it| it.observed_generation >= self.metadata.generation)?;
        let [all, updated, available] =
            [status.replicas, status.updated_replicas, status.available_replicas].map(Option::unwrap_or_default);
        let wanted = spec.replicas.unwrap_or(1);
        Some(progress_of(wanted, updated >= all && updated.min(available) >= wanted, spec.paused == Some(true)))
    }
}

impl Workload for StatefulSet {
    fn template(&self) -> &PodTemplateSpec {
        &self.spec.template
    }

    fn progress(&self) -> Option<RolloutProgress> {
        let spec = &self.spec;
        let status = self.status.as_ref().filter(|it| it.observed_generation >= self.metadata.generation)?;
        let strategy = spec.update_strategy.as_ref();
        let has_partition = strategy.and_then(|it| it.rolling_update.as_ref()?.partition) > Some(0);
        let is_manual = has_partition || strategy.is_some_and(|it| it.type_.as_deref() == Some("OnDelete"));
        let wanted = spec.replicas.unwrap_or(1);
        Some(progress_of(wanted, status.updated_replicas.min(status.ready_replicas) >= Some(wanted), is_manual))
    }
}

impl Workload for DaemonSet {
    fn template(&self) -> &PodTemplateSpec {
        &self.spec.template
    }

    fn progress(&self) -> Option<RolloutProgress> {
        let status = self.status.as_ref().filter(|it| it.observed_generation >= self.metadata.generation)?;
        let is_manual = self.spec.update_strategy.as_ref().is_some_and(|it| it.type_.as_deref() == Some("OnDelete"));
        let wanted = status.desired_number_scheduled;
        Some(progress_of(
            wanted,
            status.updated_number_scheduled.min(status.number_available) >= Some(wanted),
            is_manual,
        ))
    }
}

fn rollout_of<W: Workload>(packed: &Packed<W>) -> Rollout {
    let workload: &W = packed;
    let release = workload.metadata().annotations.as_ref().and_then(|all| all.get(helm::RELEASE_NAME));
    Rollout::of_workload(
        &format!("{}/{}", W::PLURAL, workload.name()),
        packed.digest(|whole| short_hash(&canonical(whole.template()).to_string())),
        release.map(String::as_str),
        workload.progress().unwrap_or(RolloutProgress::Unfinished),
    )
}

fn rollouts_in<W: Workload>(informer: &Informer<Packed<W>>, namespace: &str) -> Vec<Rollout> {
    informer.store().list_namespace(namespace).iter().map(|workload| rollout_of(&**workload)).collect()
}

fn feed_workloads<W: Workload>(
    tasks: &mut ControllerTasks,
    informer: &Informer<Packed<W>>,
    queue: &WorkQueue<CompactString>,
) {
    let queue = queue.clone();
    tasks.feed(informer, move |change: &ObjectChange<Packed<W>>| {
        let [old, new] =
            [&change.old, &change.new].map(|it| it.as_ref().map(|it| (W::metadata(it).generation, it.progress())));
        if old != new {
            queue.add_after(change.key.namespace.clone(), GATHERING);
        }
    });
}

pub struct WorkloadCaches {
    deployments: Informer<Packed<Deployment>>,
    stateful_sets: Informer<Packed<StatefulSet>>,
    daemon_sets: Informer<Packed<DaemonSet>>,
    records: [Informer<HelmRecord>; 2],
}

impl WorkloadCaches {
    pub async fn synced(informers: &Informers) -> Self {
        let records = ["secrets", "configmaps"].map(|plural| {
            let source = ListWatchSource::at("", "v1", plural, None).metadata_only();
            informers.get_at(ListWatchSource { label_selector: Some(helm::CURRENT_RECORDS.to_owned()), ..source })
        });
        let caches = Self {
            deployments: informers.get(WatchScope::all()),
            stateful_sets: informers.get(WatchScope::all()),
            daemon_sets: informers.get(WatchScope::all()),
            records,
        };
        tokio::join!(caches.deployments.synced(), caches.stateful_sets.synced(), caches.daemon_sets.synced());
        tokio::join!(caches.records[0].synced(), caches.records[1].synced());
        caches
    }

    /// Queues each namespace whose rollouts change.
    pub fn feed(&self, tasks: &mut ControllerTasks, queue: &WorkQueue<CompactString>) {
        feed_workloads(tasks, &self.deployments, queue);
        feed_workloads(tasks, &self.stateful_sets, queue);
        feed_workloads(tasks, &self.daemon_sets, queue);
        for informer in &self.records {
            let queue = queue.clone();
            tasks.feed(informer, move |change| queue.add_after(change.key.namespace.clone(), GATHERING));
        }
    }

    pub fn rollouts(&self, namespace: &str) -> NamespaceRollouts {
        let mut records: Vec<_> = self.records.iter().flat_map(|it| it.store().list_namespace(namespace)).collect();
        records.sort_by_key(|record| record.metadata.labels.revision());
        let last: BTreeMap<_, _> = records.iter().map(|it| (&it.metadata.labels.name, &it.metadata)).collect();
        let releases = last.into_iter().map(|(name, record)| {
            let progress = match &record.labels {
                labels if labels.is_deployed() => RolloutProgress::Finished,
                labels if labels.is_uninstalled() => RolloutProgress::Idle,
                _ => RolloutProgress::Unfinished,
            };
            Rollout::of_release(name, &record.uid, progress)
        });

        releases
            .chain(rollouts_in(&self.deployments, namespace))
            .chain(rollouts_in(&self.stateful_sets, namespace))
            .chain(rollouts_in(&self.daemon_sets, namespace))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::RolloutProgress::{Finished, Idle, Unfinished};
    use super::*;

    #[test]
    fn a_rollout_ends_when_only_new_pods_are_left_and_ready() {
        for (wanted, observed, [all, updated, available], expected) in [
            (1, 2, [1, 1, 1], Some(Finished)),
            (1, 1, [1, 1, 1], None),
            (1, 2, [2, 1, 1], Some(Unfinished)),
            (1, 2, [1, 1, 0], Some(Unfinished)),
            (0, 2, [0, 0, 0], Some(Idle)),
        ] {
            let deployment: Deployment = from_value(json!({
                "metadata": {"generation": 2}, "spec": {"replicas": wanted, "selector": {}, "template": {}},
                "status": {"observedGeneration": observed, "replicas": all, "updatedReplicas": updated, "availableReplicas": available},
            }))
            .unwrap();
            assert_eq!(deployment.progress(), expected, "{deployment:?}");
        }
    }
}

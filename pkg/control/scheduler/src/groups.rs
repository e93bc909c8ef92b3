//! PodGroups: pods that are scheduled together, or not at all.

use std::collections::HashMap;

use client::ObjectKey;
use serde::Deserialize;

use crate::types::{Metadata, Pod};

/// The condition that tells whether the group was scheduled. Once true, it stays.
pub const SCHEDULED: &str = "PodGroupInitiallyScheduled";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PodGroup {
    pub metadata: Metadata,
    spec: PodGroupSpec,
    status: PodGroupStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodGroupSpec {
    scheduling_policy: PodGroupPolicy,
}

/// Pods of a group without `gang` are scheduled one by one.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodGroupPolicy {
    gang: Option<GangPolicy>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GangPolicy {
    min_count: usize,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodGroupStatus {
    #[serde(deserialize_with = "client::null_as_empty")]
    conditions: Vec<PodGroupCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodGroupCondition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    message: String,
}

client::cached!(PodGroup, "scheduling.k8s.io", "v1beta1", "podgroups", at metadata);

impl PodGroup {
    /// The number of pods that must have a node at the same time.
    pub fn min_count(&self) -> usize {
        self.spec.scheduling_policy.gang.as_ref().map_or(0, |gang| gang.min_count)
    }

    pub fn was_scheduled(&self) -> bool {
        self.status.conditions.iter().any(|condition| condition.kind == SCHEDULED && condition.status == "True")
    }

    /// Whether the condition already has this status and message.
    pub fn says(&self, status: &str, message: &str) -> bool {
        let mut conditions = self.status.conditions.iter();
        conditions.any(|one| one.kind == SCHEDULED && one.status == status && one.message == message)
    }
}

/// The number of pods with a node in each group.
#[derive(Debug, Default)]
pub struct GroupMembers(HashMap<ObjectKey, usize>);

impl GroupMembers {
    pub fn of(&self, group: &ObjectKey) -> usize {
        self.0.get(group).copied().unwrap_or(0)
    }

    pub fn add(&mut self, pod: &Pod) {
        if let Some(group) = pod.group() {
            *self.0.entry(group).or_insert(0) += 1;
        }
    }

    pub fn remove(&mut self, pod: &Pod) {
        let Some(group) = pod.group() else { return };
        let Some(members) = self.0.get_mut(&group) else { return };
        *members -= 1;
        if *members == 0 {
            self.0.remove(&group);
        }
    }
}

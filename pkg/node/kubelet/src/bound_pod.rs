//! A pod of this node as the informer holds it. A typed Pod takes several times the memory of its JSON, and a node may have
//! thousands of finished pods, so those stay text until somebody asks for one.

use std::sync::Arc;

use apimachinery::json;
use client::{Index, Informer};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kubelet_base::pod::PodExt as _;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

pub struct BoundPod {
    namespace: String,
    name: String,
    resource_version: String,
    pub uid: String,
    form: Form,
}

client::cached!(BoundPod, "", "v1", "pods");

enum Form {
    Live(Arc<Pod>),
    Finished(FinishedPod),
}

/// A pod that is Succeeded or Failed, with what each scrape of the metrics needs of it.
pub struct FinishedPod {
    text: Box<str>,
    pub is_deleting: bool,
    pub exited_containers: usize,
    pub last_oom_kill: Option<Timestamp>,
}

impl BoundPod {
    /// The pod, unless it has finished. A mirror pod never counts as finished.
    pub fn live(&self) -> Option<&Arc<Pod>> {
        match &self.form {
            Form::Live(pod) => Some(pod),
            Form::Finished(_) => None,
        }
    }

    pub fn finished(&self) -> Option<&FinishedPod> {
        match &self.form {
            Form::Live(_) => None,
            Form::Finished(finished) => Some(finished),
        }
    }

    /// The whole pod. A finished one is parsed for each call.
    pub fn pod(&self) -> Arc<Pod> {
        match &self.form {
            Form::Live(pod) => pod.clone(),
            // This cannot fail: the text was read as a Pod before it was kept.
            Form::Finished(finished) => Arc::new(json::from_str(&finished.text).unwrap_or_default()),
        }
    }
}

impl FinishedPod {
    fn new(pod: &Pod, text: &str) -> Self {
        let lists = pod.status.iter().flat_map(|status| {
            [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses]
        });
        let containers: Vec<&ContainerStatus> = lists.flatten().flatten().collect();
        let states = containers.iter().filter_map(|container| container.state.as_ref());
        let earlier = containers.iter().filter_map(|container| container.last_state.as_ref());
        let ends = states.clone().chain(earlier).filter_map(|state| state.terminated.as_ref());
        let kills = ends.filter(|end| end.reason.as_deref() == Some("OOMKilled"));
        Self {
            text: text.into(),
            is_deleting: pod.is_deleting(),
            exited_containers: states.filter(|state| state.terminated.is_some()).count(),
            last_oom_kill: kills.filter_map(|end| end.finished_at.as_ref()).map(|at| at.0).max(),
        }
    }
}

impl<'de> Deserialize<'de> for BoundPod {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut object = Value::deserialize(deserializer)?;
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
        let text = serde_json::to_string(&object).map_err(D::Error::custom)?;
        let pod: Pod = json::from_str(&text).map_err(D::Error::custom)?;
        Ok(Self {
            namespace: pod.namespace().to_owned(),
            name: pod.name().to_owned(),
            resource_version: pod.metadata.resource_version.clone().unwrap_or_default(),
            uid: pod.uid().to_owned(),
            form: if pod.is_terminal() && !pod.is_mirror() {
                Form::Finished(FinishedPod::new(&pod, &text))
            } else {
                Form::Live(Arc::new(pod))
            },
        })
    }
}

pub fn by_uid(pods: &Informer<BoundPod>) -> Index<BoundPod> {
    pods.store().index("uid", |pod| vec![pod.uid.as_str().into()])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_finished_pod_is_text_from_which_the_same_pod_is_read() {
        let ended =
            |reason| json!({"terminated": {"exitCode": 1, "reason": reason, "finishedAt": "2026-01-01T00:00:00Z"}});
        for (phase, is_finished) in [("Running", false), ("Failed", true)] {
            let mut object = json!({"metadata": {"name": "p", "uid": "u"}, "spec": {"containers": [{"name": "a"}]},
                "status": {"phase": phase, "containerStatuses": [{"state": ended("Error"), "lastState": ended("OOMKilled")}]}});
            let expected: Pod = json::from_value(&object).unwrap();
            object["metadata"]["managedFields"] = json!([{"manager": "somebody"}]);
            let bound: BoundPod = json::from_value(&object).unwrap();
            assert_eq!((&*bound.pod(), bound.live().is_none()), (&expected, is_finished));
            let facts = bound.finished().map(|pod| (pod.exited_containers, pod.last_oom_kill.is_some()));
            assert_eq!(facts, is_finished.then_some((1, true)));
        }
    }
}

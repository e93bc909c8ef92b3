//! Records Events about pods and the node, with upstream's reasons and messages.

use client::{EventType, ObjectReference, Recorder};
use k8s_openapi::api::core::v1::Pod;

use crate::pod::PodExt as _;

/// Records Events; does nothing without an API server.
#[derive(Clone, Default)]
pub struct KubeletEventRecorder {
    recorder: Option<Recorder>,
    node: String,
}

impl KubeletEventRecorder {
    pub fn new(recorder: Option<Recorder>, node: &str) -> Self {
        Self { recorder, node: node.to_owned() }
    }

    pub fn pod(&self, pod: &Pod, kind: EventType, reason: &str, message: &str) {
        self.about(pod_reference(pod), kind, reason, message);
    }

    /// Records an Event about one container of a pod.
    pub fn container(&self, pod: &Pod, container: &str, kind: EventType, reason: &str, message: &str) {
        let mut reference = pod_reference(pod);
        let field = if pod.init_containers().iter().any(|c| c.name == container) {
            "initContainers"
        } else if pod.ephemeral_containers().iter().any(|c| c.name == container) {
            "ephemeralContainers"
        } else {
            "containers"
        };
        reference.field_path = Some(format!("spec.{field}{{{container}}}"));
        self.about(reference, kind, reason, message);
    }

    pub fn node(&self, kind: EventType, reason: &str, message: &str) {
        self.about(node_conditions::reference(&self.node), kind, reason, message);
    }

    /// Records an Event about any other object.
    pub fn about(&self, reference: ObjectReference, kind: EventType, reason: &str, message: &str) {
        match &self.recorder {
            Some(recorder) => recorder.event(&reference, kind, reason, message),
            None => tracing::info!(name = reference.name, reason, message, "event"),
        }
    }
}

fn pod_reference(pod: &Pod) -> ObjectReference {
    client::recorder::reference(pod)
}

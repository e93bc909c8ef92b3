//! What a kubelet writes about its pods, for all tests and benchmarks whose nodes run nothing. Start at [`Report`].
//!
//! It has no clock and no connection, because its users live in simulated time, follow a story, or measure each call.
//! Scripts use the program in `main.rs`.

use serde::Deserialize;
use serde_json::{Value, json};

const ALWAYS_TRUE: [&str; 3] = ["PodReadyToStartContainers", "Initialized", "PodScheduled"];

/// The state of a pod's containers. By default they run and are ready, and the status says no more than that.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Report {
    pub is_sick: bool,
    pub exit_code: Option<i32>,
    pub restarts: u32,
    pub address: Option<String>,
    /// When the readiness last changed.
    pub changed_at: Option<String>,
    /// With it, each container has a status.
    pub started_at: Option<String>,
    pub finished_at: Option<String>,
    /// Confirms the resources in the spec, which ends a resize.
    pub has_resources: bool,
    /// With it, the status is as large as a real one: it has all conditions, and the runtime's IDs.
    pub host_address: Option<String>,
}

impl Report {
    /// A pod that never restarts succeeds at once, and the others run.
    pub fn after_start(restart_policy: Option<&str>) -> Self {
        Self { exit_code: (restart_policy == Some("Never")).then_some(0), ..Self::default() }
    }

    pub fn phase(&self) -> &'static str {
        match self.exit_code {
            None => "Running",
            Some(0) => "Succeeded",
            Some(_) => "Failed",
        }
    }

    pub fn is_ready(&self) -> bool {
        self.exit_code.is_none() && !self.is_sick
    }

    /// Returns the patch for the pod's subresource `status`.
    pub fn patch(&self, pod: &Value) -> Value {
        let mut patch = json!({ "status": { "phase": self.phase() } });
        let status = &mut patch["status"];
        let mut conditions = vec![self.condition("Ready", self.is_ready())];
        if let Some(address) = &self.address {
            status["podIP"] = json!(address);
            status["podIPs"] = json!([{ "ip": address }]);
        }

        if let Some(time) = &self.started_at {
            let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
            status["startTime"] = json!(time);
            status["containerStatuses"] = containers.map(|container| self.container(pod, container)).collect();
        }

        if let Some(address) = &self.host_address {
            status["hostIP"] = json!(address);
            status["hostIPs"] = json!([{ "ip": address }]);
            conditions.push(self.condition("ContainersReady", self.is_ready()));
            conditions.extend(ALWAYS_TRUE.map(|kind| self.condition(kind, true)));
        }

        status["conditions"] = Value::Array(conditions);
        patch
    }

    fn condition(&self, kind: &str, holds: bool) -> Value {
        let mut condition = json!({ "type": kind, "status": if holds { "True" } else { "False" } });
        if let Some(time) = &self.changed_at {
            condition["lastTransitionTime"] = json!(time);
        }
        condition
    }

    fn container(&self, pod: &Value, container: &Value) -> Value {
        let state = match self.exit_code {
            None => json!({ "running": { "startedAt": self.started_at } }),
            Some(code) => json!({ "terminated": { "exitCode": code, "finishedAt": self.finished_at } }),
        };
        let mut status = json!({
            "name": container["name"], "image": container["image"], "imageID": "", "ready": self.is_ready(),
            "restartCount": self.restarts, "state": state,
        });

        if self.has_resources {
            let resources = &container["resources"];
            status["resources"] = resources.clone();
            status["allocatedResources"] = resources.get("requests").cloned().unwrap_or_else(|| json!({}));
        }

        if self.host_address.is_some() {
            let id = pod["metadata"]["uid"].as_str().unwrap_or_default().replace('-', "");
            status["imageID"] = format!("sha256:{:064}", 7).into();
            status["containerID"] = format!("containerd://{id:0>64}").into();
            status["started"] = self.exit_code.is_none().into();
        }
        status
    }
}

pub fn path(pod: &Value) -> String {
    let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default();
    format!("/api/v1/namespaces/{}/pods/{}", text("namespace"), text("name"))
}

/// Returns the options of the deletion that confirms the end of a pod.
pub fn removal(pod: &Value) -> Value {
    json!({ "gracePeriodSeconds": 0, "preconditions": { "uid": pod["metadata"]["uid"] } })
}

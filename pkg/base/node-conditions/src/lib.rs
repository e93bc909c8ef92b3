//! Writes the conditions of [`failover::node_faults`] and their Events, for nodes, servers and controllers alike.
//!
//! It must not know the checks. Start reading at [`ConditionUpdate`].

use client::{Api, Client, EventType, ObjectReference, Recorder};
use failover::node_faults::{
    CHECK_NOT_RUN, CHECK_OFF, DNS_UNAVAILABLE, DUPLICATE_MACHINE, KUBELET_UNREACHABLE, POD_NETWORK_UNREACHABLE,
    PODS_CANNOT_START, SERVICE_PROXY_UNAVAILABLE,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

/// The subject of an Event about a node. As in Kubernetes' kubelet, the name stands in for the UID.
pub fn reference(name: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Node".to_owned()),
        name: Some(name.to_owned()),
        uid: Some(name.to_owned()),
        ..ObjectReference::default()
    }
}

/// What a check says. Each text becomes the condition's message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CheckResult {
    Passed,
    Failed(String),
    Off(String),
    NotRun(String),
}

impl From<Result<(), String>> for CheckResult {
    fn from(outcome: Result<(), String>) -> Self {
        outcome.map_or_else(Self::Failed, |()| Self::Passed)
    }
}

impl CheckResult {
    /// The status, the reason and the message of the condition `kind`.
    fn fields<'a>(&'a self, kind: &'a str) -> (&'a str, &'a str, &'a str) {
        match (self, kind) {
            (Self::Passed, DNS_UNAVAILABLE | SERVICE_PROXY_UNAVAILABLE) => {
                ("False", "Started", "the component has started")
            }
            (Self::Passed, PODS_CANNOT_START) => ("False", "NoFault", "no start of a pod shows a fault of the node"),
            (Self::Passed, _) => ("False", "NoFault", "the last check found no fault"),
            (Self::Failed(cause), POD_NETWORK_UNREACHABLE) => ("True", "NoAnswer", cause),
            (Self::Failed(cause), KUBELET_UNREACHABLE | DUPLICATE_MACHINE) => ("True", kind, cause),
            (Self::Failed(cause), _) => ("True", "Failed", cause),
            (Self::Off(why), _) => ("Unknown", CHECK_OFF, why),
            (Self::NotRun(why), _) => ("Unknown", CHECK_NOT_RUN, why),
        }
    }
}

/// The wanted state of one condition.
pub struct ConditionUpdate<'a> {
    pub node: &'a Node,
    pub kind: &'a str,
    /// `None` removes the condition.
    pub result: Option<CheckResult>,
    pub now: Timestamp,
    /// Whether the write must fail if the Node has changed since it was read.
    pub needs_same_version: bool,
}

impl<'a> ConditionUpdate<'a> {
    pub fn new(node: &'a Node, kind: &'a str, result: Option<CheckResult>) -> Self {
        Self { node, kind, result, now: Timestamp::now(), needs_same_version: false }
    }

    /// Returns whether the Node said something else. A fault then also gets an Event.
    pub async fn write(&self, client: &Client, recorder: &Recorder) -> kube::Result<bool> {
        let Some(change) = self.change() else { return Ok(false) };
        let mut patch = json!({ "status": { "conditions": [change] } });
        if self.needs_same_version {
            patch["metadata"]["resourceVersion"] = self.node.metadata.resource_version.clone().into();
        }

        let name = self.node.metadata.name.as_deref().unwrap_or_default();
        let nodes: Api<Node> = Api::all(client.clone());
        nodes.patch_status(name, &PatchParams::default(), &Patch::Strategic(&patch)).unread().await?;

        if let Some(CheckResult::Failed(cause)) = &self.result {
            recorder.event(&client::recorder::reference(self.node), EventType::Warning, self.kind, cause);
        }
        Ok(true)
    }

    fn change(&self) -> Option<Value> {
        let kind = self.kind;
        let current = self.node.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == kind);
        let Some(result) = &self.result else { return current.map(|_| json!({ "type": kind, "$patch": "delete" })) };

        let (status, reason, message) = result.fields(kind);
        let now = apimachinery::time::format(self.now);
        let mut change =
            json!({ "type": kind, "status": status, "reason": reason, "message": message, "lastHeartbeatTime": now });
        match current.filter(|current| current.status == status) {
            Some(current) if current.message.as_deref() == Some(message) => return None,
            Some(_) => {}
            None => change["lastTransitionTime"] = now.into(),
        }
        Some(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_news_is_written_and_only_a_new_status_is_a_transition() {
        let node = json!({ "status": { "conditions": [{ "type": "A", "status": "True", "message": "full" }] } });
        let node: Node = serde_json::from_value(node).unwrap();
        let change = |kind, result| ConditionUpdate::new(&node, kind, result).change();

        assert_eq!(change("A", Some(CheckResult::Failed("full".into()))), None);
        assert_eq!(change("B", None), None);
        assert_eq!(change("A", None).unwrap()["$patch"], "delete");
        for (result, status, is_transition) in [
            (CheckResult::Failed("slow".into()), "True", false),
            (CheckResult::Passed, "False", true),
            (CheckResult::Off("disabled".into()), "Unknown", true),
            (CheckResult::NotRun("no address".into()), "Unknown", true),
        ] {
            let change = change("A", Some(result)).unwrap();
            assert_eq!(change["status"], status);
            assert_eq!(change["lastTransitionTime"].is_string(), is_transition, "{change}");
        }
    }
}

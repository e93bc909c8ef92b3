//! What a node and the controller tell each other about permits. Both write it only if the Node has not changed since
//! they read it.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::means::{FencingMethod, PermitRefusal};

/// The Node's annotation with the record.
pub const RECORD: &str = "coracle.io/permits";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermitRecord {
    /// Random. A later record of the same node renews no permit of this one.
    pub id: String,
    /// The boot ID of the machine. After another boot it may run a version without permits.
    pub boot: String,
    /// How long a permit lasts. It never falls, because longer permits may still be running.
    pub seconds: u32,
    pub state: PermitState,
    /// The pods that the node stops by itself, by UID.
    #[serde(default)]
    pub pods: BTreeMap<String, FencingMethod>,
    /// The pods that ask for a permit but run without one, by UID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refused: BTreeMap<String, PermitRefusal>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PermitState {
    Granted,
    /// No permit is renewed. Each revocation has its own random name, so that its wait counts for no other.
    Revoked(String),
    /// All permits have ended. The record is removed when its pods are deleted.
    Fenced,
}

impl PermitRecord {
    /// A record without pods.
    pub fn new(id: String, boot: String, seconds: u32) -> Self {
        Self { id, boot, seconds, state: PermitState::Granted, pods: BTreeMap::new(), refused: BTreeMap::new() }
    }

    /// The record of a Node. One that cannot be read grants nothing and moves nothing.
    pub fn of(node: &ObjectMeta) -> Option<Self> {
        serde_json::from_str(node.annotations.as_ref()?.get(RECORD)?).ok()
    }

    /// The record, if the node has written it since its last boot.
    pub fn of_this_boot(node: &Node) -> Option<Self> {
        let boot = &node.status.as_ref()?.node_info.as_ref()?.boot_id;
        Self::of(&node.metadata).filter(|record| record.boot == *boot)
    }

    /// The pod's entry: its means, or the reason why it has no permit.
    pub fn entry(&self, uid: &str) -> Option<Result<FencingMethod, PermitRefusal>> {
        self.pods.get(uid).map(|means| Ok(*means)).or_else(|| self.refused.get(uid).cloned().map(Err))
    }

    pub fn set_entry(&mut self, uid: &str, entry: Option<Result<FencingMethod, PermitRefusal>>) {
        self.retain(|other| other != uid);
        match entry {
            Some(Ok(means)) => self.pods.extend([(uid.to_owned(), means)]),
            Some(Err(refusal)) => self.refused.extend([(uid.to_owned(), refusal)]),
            None => {}
        }
    }

    /// Keeps the entries of the pods with these UIDs.
    pub fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.pods.retain(|uid, _| stays(uid));
        self.refused.retain(|uid, _| stays(uid));
    }

    pub fn is_empty(&self) -> bool {
        self.pods.is_empty() && self.refused.is_empty()
    }

    pub fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    /// The merge patch that sets or removes the record of this version of the Node.
    pub fn patch(record: Option<&Self>, node: &ObjectMeta) -> Value {
        let text = record.map(|record| json!(record).to_string());
        json!({"metadata": {"resourceVersion": node.resource_version, "annotations": {RECORD: text}}})
    }
}

//! Reports the problems that a repair finds, in the log and as Events.

use apimachinery::UserInfo;
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::Registry;
use crate::call::{NoAdmission, WriteCall};

pub(super) struct RepairFinding<'a> {
    pub about: &'a Value,
    pub reporter: &'static str,
    pub reason: &'static str,
    pub action: &'static str,
    pub note: String,
}

impl Registry {
    /// Writes an Event. The repair continues if that fails.
    pub(super) async fn tell(&self, finding: RepairFinding<'_>) {
        let RepairFinding { about, reporter, reason, action, note } = finding;
        tracing::warn!(reason, namespace = about.namespace(), name = about.name(), "{note}");
        let Some(found) = self.built_in.newest("", "events") else { return };
        let namespace = if about.namespace().is_empty() { "default" } else { about.namespace() };
        let now = jiff::Timestamp::now();
        let event = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": { "namespace": namespace, "name": format!("{}.{:x}", about.name(), now.as_nanosecond()) },
            "involvedObject": {
                "apiVersion": about.api_version(), "kind": about.kind(), "namespace": about.namespace(),
                "name": about.name(), "uid": about.uid(), "resourceVersion": about.resource_version(),
            },
            "type": "Warning", "reason": reason, "message": note, "action": action,
            "eventTime": apimachinery::time::format_micro(now),
            "reportingComponent": reporter, "reportingInstance": format!("{reporter}-coracle"),
            "source": {}, "firstTimestamp": null, "lastTimestamp": null,
        });
        let call = WriteCall {
            resource: found.resource,
            version: found.version,
            subresource: "",
            namespace,
            name: "",
            user: &UserInfo::new("system:apiserver", ["system:masters"]),
            field_manager: crate::managed::SERVER,
            stated: Default::default(),
            dry_run: false,
            admission: &NoAdmission,
            warnings: std::sync::Mutex::default(),
        };
        if let Err(error) = self.create(&call, event).await {
            tracing::debug!(%error, reason, "cannot write an Event");
        }
    }
}

//! The audit event of one request. It grows while the request is served, and is recorded once for each stage.

use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::UserInfo;
use apimachinery::annotate::AuditAnnotator;
use apimachinery::meta::{ObjectExt as _, object_mut};
use auth::RequestAttributes;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use crate::policy::{Level, PolicyDecision, Stage};
use crate::{Auditor, LogFile};

/// Longer user agents are cut, as upstream does.
const AGENT_MAX: usize = 1024;

/// The facts of a request besides its attributes.
pub struct ReceivedRequest<'a> {
    /// The client's own `Audit-ID`, if it sent one.
    pub id: Option<&'a str>,
    pub uri: &'a str,
    pub agent: &'a str,
    /// The addresses that proxies have stated, and then that of the connection.
    pub sources: Vec<IpAddr>,
    pub at: Timestamp,
}

pub struct RequestAudit {
    auditor: Arc<Auditor>,
    choice: PolicyDecision,
    event: Mutex<Map<String, Value>>,
}

fn micros(at: Timestamp) -> Value {
    at.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string().into()
}

impl RequestAudit {
    pub(crate) fn new(
        auditor: Arc<Auditor>,
        choice: PolicyDecision,
        a: &RequestAttributes<'_>,
        received: ReceivedRequest<'_>,
    ) -> Self {
        let ReceivedRequest { id, uri, agent, sources, at } = received;
        let id = id.map_or_else(|| uuid::Uuid::new_v4().to_string(), str::to_owned);
        let mut event = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": choice.level, "auditID": id, "requestURI": uri,
            "verb": a.verb, "user": a.user.to_value(), "sourceIPs": sources, "requestReceivedTimestamp": micros(at),
        });
        match agent.len() {
            0 => {}
            1..=AGENT_MAX => event["userAgent"] = agent.into(),
            _ => event["userAgent"] = format!("{}...TRUNCATED", &agent[..agent.floor_char_boundary(AGENT_MAX)]).into(),
        }
        if a.resource_request {
            let names = [
                ("resource", a.resource),
                ("namespace", a.namespace),
                ("name", a.name),
                ("apiGroup", a.api_group),
                ("apiVersion", a.api_version),
                ("subresource", a.subresource),
            ];
            event["objectRef"] = names.into_iter().filter(|(_, text)| !text.is_empty()).collect();
        }
        Self { auditor, choice, event: Mutex::new(std::mem::take(object_mut(&mut event))) }
    }

    pub fn id(&self) -> String {
        self.event.lock().get("auditID").and_then(Value::as_str).unwrap_or_default().to_owned()
    }

    pub fn level(&self) -> Level {
        self.choice.level
    }

    fn set(&self, field: &str, value: Value) {
        self.event.lock().insert(field.to_owned(), value);
    }

    pub fn impersonates(&self, user: &UserInfo) {
        self.set("impersonatedUser", user.to_value());
    }

    /// Notes the object of the request. It completes the reference, since a path has no name for a new object.
    pub fn request_object(&self, object: &Value) {
        if let Some(reference) = self.event.lock().get_mut("objectRef") {
            for field in ["namespace", "name", "uid", "resourceVersion"]
                .into_iter()
                .filter(|field| !object.meta_str(field).is_empty())
            {
                object_mut(reference).entry(field).or_insert_with(|| object.meta_str(field).into());
            }
        }
        self.request_body(|| Some(object.clone()));
    }

    /// Notes a body that is not an object, such as a patch.
    pub fn request_body(&self, body: impl FnOnce() -> Option<Value>) {
        if let Some(body) = self.has_objects().then(body).flatten() {
            self.set("requestObject", self.trimmed(body));
        }
    }

    /// Notes the response. `status` is its body if that is a Status.
    pub fn response(&self, code: u16, status: Option<&Value>, object: Option<Value>) {
        let mut told = json!({ "metadata": {}, "code": code });
        for field in ["status", "message", "reason", "details"] {
            object_mut(&mut told)
                .extend(status.and_then(|status| Some((field.to_owned(), status.get(field)?.clone()))));
        }
        self.set("responseStatus", told);
        if let Some(object) = object.filter(|_| self.level() == Level::RequestResponse) {
            self.set("responseObject", self.trimmed(object));
        }
    }

    fn trimmed(&self, mut object: Value) -> Value {
        let trim = |object: &mut Value| {
            object.get_mut("metadata").and_then(Value::as_object_mut).map(|metadata| metadata.remove("managedFields"));
        };
        if self.choice.omit_managed_fields {
            trim(&mut object);
            object.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(trim);
        }
        object
    }

    /// Records the event as it is now, and waits for the file. Returns false if the request must fail because that did
    /// not work.
    pub async fn record(&self, stage: Stage) -> bool {
        let Some((file, event)) = self.publish(stage) else { return true };
        let may_go_on = file.append(event).await || !self.auditor.is_strict;
        if !may_go_on && stage == Stage::RequestReceived {
            file.note_failed_request();
        }
        may_go_on
    }

    /// Like [`Self::record`], for callers that cannot wait.
    pub fn record_detached(&self, stage: Stage) {
        if let Some((file, event)) = self.publish(stage) {
            file.append_detached(event);
        }
    }

    fn publish(&self, stage: Stage) -> Option<(&LogFile, String)> {
        if self.choice.omit_stages.contains(&stage) {
            return None;
        }
        let mut event = Value::Object(self.event.lock().clone());
        event["stage"] = json!(stage);
        event["stageTimestamp"] = match stage {
            Stage::RequestReceived => event["requestReceivedTimestamp"].clone(),
            _ => micros(Timestamp::now()),
        };
        self.auditor.publish(&event)
    }
}

impl AuditAnnotator for RequestAudit {
    fn annotate(&self, key: String, value: String) {
        object_mut(self.event.lock().entry("annotations").or_insert(Value::Null)).entry(key).or_insert(value.into());
    }

    fn has_objects(&self) -> bool {
        self.level() >= Level::Request
    }
}

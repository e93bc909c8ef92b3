//! Webhooks that return what a test specifies. Expected errors were recorded from upstream's server (1.34).

mod answers;
mod calls;

use std::sync::Arc;

use apimachinery::ApiResult;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde_json::json;

use super::*;
use crate::testing::{Allow, Ask, World, ask};
use crate::{Attributes, DynamicPlugin as _, Operation, ReinvocationState};

type Answering = dyn Fn(&str, &Value) -> Result<Vec<u8>, String> + Send + Sync;

/// Responds by the webhook's URL and records the requests.
struct Server {
    answer: Box<Answering>,
    asked: Mutex<Vec<(String, Value)>>,
}

impl Server {
    fn new(answer: impl Fn(&str, &Value) -> Result<Vec<u8>, String> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { answer: Box::new(answer), asked: Mutex::default() })
    }

    /// The URLs that were called since the last call of this function.
    fn calls(&self) -> String {
        let asked = std::mem::take(&mut *self.asked.lock());
        asked.into_iter().map(|(url, _)| url).collect::<Vec<_>>().join(" ")
    }
}

#[async_trait]
impl WebhookCaller for Server {
    async fn post(&self, client_config: &Value, body: Vec<u8>, seconds: u64) -> Result<Vec<u8>, super::CallError> {
        assert_eq!(seconds, 3);
        let url = client_config["url"].as_str().unwrap().to_owned();
        let review: Value = serde_json::from_slice(&body).unwrap();
        let answer = (self.answer)(&url, &review);
        self.asked.lock().push((url, review));
        answer.map_err(super::CallError::Response)
    }
}

fn hook(name: &str, more: &Value) -> Value {
    let mut hook = json!({
        "name": name, "clientConfig": {"url": name}, "timeoutSeconds": 3, "sideEffects": "None",
        "admissionReviewVersions": ["v7", "v1", "v1beta1"],
        "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}],
    });
    hook.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    hook
}

fn configuration(kind: &str, name: &str, hooks: &[Value]) -> Value {
    json!({"kind": format!("{kind}WebhookConfiguration"), "metadata": {"name": name}, "webhooks": hooks})
}

fn webhooks(server: &Arc<Server>, configurations: impl IntoIterator<Item = Value>) -> WebhookDispatcher {
    WebhookDispatcher::new(World::new(configurations), Arc::new(Allow(&[])), server.clone())
}

fn map() -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m", "finalizers": ["x.y/z"]}, "data": {"a": "b"}})
}

fn create() -> Ask {
    ask(Operation::Create, "", "configmaps").named("m")
}

async fn mutate(webhooks: &WebhookDispatcher, a: &Attributes<'_>, object: &mut Value) -> ApiResult<bool> {
    webhooks.mutate(a, Some(object), None, &mut ReinvocationState::default()).await
}

fn encoded(patch: &Value) -> Value {
    STANDARD.encode(patch.to_string()).into()
}

/// The review with `response`, in the version of `review`.
fn answered(review: &Value, response: Value) -> Value {
    json!({"apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response})
}

/// A response that allows the request, with additional fields. `UID` is replaced by that of the request.
fn allowed(more: &Value) -> Value {
    let mut response = json!({"uid": "UID", "allowed": true});
    response.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
}

fn with(mut tree: Value, field: &str, value: impl Into<Value>) -> Value {
    tree[field] = value.into();
    tree
}

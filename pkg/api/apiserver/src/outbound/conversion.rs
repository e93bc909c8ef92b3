//! Converts custom resources with the webhooks of their definitions.

use std::sync::mpsc::sync_channel;
use std::sync::{Arc, OnceLock};

use admission::webhook::WebhookCaller as _;
use apimachinery::meta::ObjectExt as _;
use apimachinery::{GroupVersion, Object};
use component_base::task::spawn;
use customresources::{ConversionError, WebhookConverter};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use super::OutboundClient;
use crate::lanes;

/// Upstream's timeout for a response.
const SECONDS: u64 = 30;

/// Calls conversion webhooks. Conversion happens within synchronous reads, so the reading thread blocks, and the calls
/// run on a separate runtime.
pub struct ConversionWebhookClient {
    outbound: Arc<OutboundClient>,
    /// Started on first use; `None` if that failed.
    runtime: OnceLock<Option<Runtime>>,
}

impl ConversionWebhookClient {
    pub fn new(outbound: Arc<OutboundClient>) -> Self {
        Self { outbound, runtime: OnceLock::new() }
    }

    fn post(&self, client_config: Value, body: Vec<u8>) -> Result<Vec<u8>, String> {
        let start =
            || Builder::new_multi_thread().worker_threads(1).thread_name("conversion").enable_all().build().ok();
        let runtime = self.runtime.get_or_init(start).as_ref().ok_or("cannot start the threads for conversion")?;
        let (sender, answer) = sync_channel(1);
        let outbound = self.outbound.clone();
        let entered = runtime.enter();
        spawn(async move {
            // The caller may have gone.
            let _ = sender.send(outbound.post(&client_config, body, SECONDS).await.map_err(|error| error.to_string()));
        });
        drop(entered);

        lanes::block_in_place(|| answer.recv().unwrap_or_else(|_| Err("the server is shutting down".to_owned())))
    }
}

impl Drop for ConversionWebhookClient {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take().flatten() {
            runtime.shutdown_background();
        }
    }
}

impl WebhookConverter for ConversionWebhookClient {
    fn convert(
        &self,
        webhook: &Value,
        objects: Vec<Object>,
        api_version: &str,
    ) -> Result<Vec<Object>, ConversionError> {
        let uid = uuid::Uuid::new_v4().to_string();
        let versions = webhook.array_at("conversionReviewVersions").iter().filter_map(Value::as_str);
        let version = versions.into_iter().find(|version| matches!(*version, "v1" | "v1beta1")).unwrap_or("v1");
        let review = json!({
            "kind": "ConversionReview", "apiVersion": format!("apiextensions.k8s.io/{version}"),
            "request": { "uid": uid, "desiredAPIVersion": api_version, "objects": objects },
        });
        let client_config = webhook.get("clientConfig").cloned().unwrap_or_default();
        let bytes = self.post(client_config, review.to_string().into_bytes()).map_err(ConversionError::Call)?;
        read(&bytes, &uid, version).map_err(ConversionError::Answer)
    }
}

/// Returns the converted objects, or the error.
fn read(bytes: &[u8], uid: &str, version: &str) -> Result<Vec<Object>, String> {
    let mut review: Value = apimachinery::tree::parse(bytes)
        .map_err(|error| format!("couldn't get version/kind; json parse error: {error}"))?;
    let given = GroupVersion::parse(review.str_at("apiVersion")).with_kind(review.str_at("kind"));
    let expected = GroupVersion::new("apiextensions.k8s.io", version).with_kind("ConversionReview");
    // Upstream checks neither the kind nor the UID of an answer in `v1beta1`.
    let is_strict = version == "v1";
    if is_strict && given != expected {
        return Err(format!("expected webhook response of {expected}, got {given}"));
    }
    let response = review.get_mut("response").filter(|response| !response.is_null()).ok_or("no response provided")?;
    if is_strict && response.str_at("uid") != uid {
        return Err(format!("expected response.uid={uid:?}, got {:?}", response.str_at("uid")));
    }
    match (response.str_at("result/status"), response.str_at("result/message")) {
        ("Success", _) => {}
        (status, "") => return Err(format!("response.result.status was '{status}', not 'Success'")),
        (_, message) => return Err(message.to_owned()),
    }
    match response.get_mut("convertedObjects").map(Value::take) {
        Some(Value::Array(objects)) => Ok(objects),
        _ => Ok(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_matching_responses_are_accepted() {
        let answer = |uid: &str, result: Value| {
            json!({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview",
                "response": { "uid": uid, "result": result, "convertedObjects": [{ "a": 1 }] },
            })
        };
        for (review, want) in [
            (answer("u", json!({ "status": "Success" })), Ok(vec![json!({ "a": 1 })])),
            (answer("u", json!({ "status": "Failure", "message": "no way" })), Err("no way")),
            (answer("u", json!({})), Err("response.result.status was '', not 'Success'")),
            (answer("v", json!({ "status": "Success" })), Err("expected response.uid=\"u\", got \"v\"")),
            (
                json!({ "kind": "X" }),
                Err("expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got /, Kind=X"),
            ),
            (
                json!({ "apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview" }),
                Err("no response provided"),
            ),
        ] {
            assert_eq!(read(review.to_string().as_bytes(), "u", "v1"), want.map_err(str::to_owned), "{review}");
        }
    }
}

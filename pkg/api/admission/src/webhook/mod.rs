//! Admission webhooks: external servers that check and change objects, registered by MutatingWebhookConfigurations and
//! ValidatingWebhookConfigurations. Follows `k8s.io/apiserver/pkg/admission/plugin/webhook`.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/>.
//!
//! Start reading at [`WebhookDispatcher`], which calls them in order. `review` builds the request, `answer` parses the response,
//! and `patch` applies the changes. [`WebhookCaller`] connects to the servers.

mod answer;
mod dispatch;
mod hook;
pub(crate) mod patch;
mod refusal;
mod review;

use async_trait::async_trait;
use serde_json::Value;

pub use dispatch::WebhookDispatcher;

/// Why a webhook gave no answer, in the words of upstream's client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The address or the CAs of the `clientConfig` cannot be used.
    #[error("{0}")]
    ClientConfig(String),
    #[error("Post {url:?}: {why}")]
    Connection { url: String, why: String },
    /// The response is an error, or cannot be read.
    #[error("{0}")]
    Response(String),
}

/// Connects to webhooks.
#[async_trait]
pub trait WebhookCaller: Send + Sync {
    /// Posts JSON to the address in a `clientConfig` and returns the response.
    ///
    /// # Errors
    ///
    /// Upstream's message for the failure, at the latest `seconds` after the call.
    async fn post(&self, client_config: &Value, body: Vec<u8>, seconds: u64) -> Result<Vec<u8>, CallError>;
}

#[cfg(test)]
mod tests;

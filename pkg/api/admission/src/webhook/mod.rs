//! Admission webhooks: external servers that check and change objects, registered by MutatingWebhookConfigurations and
//! ValidatingWebhookConfigurations.
//!
//! Start reading at [`Webhooks`], which calls them in order. `review` builds the request, `answer` parses the response,
//! and `patch` applies the changes. [`Caller`] connects to the servers.

mod answer;
mod dispatch;
mod hook;
pub(crate) mod patch;
mod refusal;
mod review;

use async_trait::async_trait;
use serde_json::Value;

pub use dispatch::Webhooks;

/// Connects to webhooks.
#[async_trait]
pub trait Caller: Send + Sync {
    /// Posts JSON to the address in a `clientConfig` and returns the response.
    ///
    /// # Errors
    ///
    /// Upstream's message for the failure, at the latest `seconds` after the call.
    async fn post(&self, client_config: &Value, body: Vec<u8>, seconds: u64) -> Result<Vec<u8>, String>;
}

#[cfg(test)]
mod tests;

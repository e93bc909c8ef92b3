//! The audit log: which requests are recorded, their events, and the places that these go to.
//! Follows `k8s.io/apiserver/pkg/audit`: <https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/>.
//!
//! It must not know HTTP or storage. Start reading at [`Auditor`], then [`Policy`] and [`RequestAudit`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod file;
mod policy;
mod trail;
mod webhook;
mod writer;

use std::sync::{Arc, LazyLock};

use auth::RequestAttributes;
use prometheus_client::metrics::counter::Counter;
use serde_json::Value;

pub use file::LogRotation;
pub use policy::{Level, Policy, PolicyError, Stage};
pub use trail::{ReceivedRequest, RequestAudit};
pub use webhook::WebhookBackend;
pub use writer::LogFile;

/// The size of the queue for the file, and of that for the webhook.
const QUEUE_BYTES_MAX: usize = 32 << 20;

static EVENTS: LazyLock<Counter> = LazyLock::new(|| {
    component_base::metrics::register("apiserver_audit_event", "Audit events that were generated.", Counter::default())
});
static ERRORS: LazyLock<Counter> = LazyLock::new(|| {
    component_base::metrics::register(
        "apiserver_audit_error",
        "Audit events that could not be recorded.",
        Counter::default(),
    )
});

/// The policy, and the places for events.
pub struct Auditor {
    pub policy: Policy,
    pub file: Option<LogFile>,
    /// A request fails if its first event cannot be written to the file.
    pub is_strict: bool,
    pub webhook: Option<WebhookBackend>,
}

impl Auditor {
    /// Begins the record of a request; `None` if the policy leaves it out.
    pub fn begin(
        self: &Arc<Self>,
        attributes: &RequestAttributes<'_>,
        received: ReceivedRequest<'_>,
    ) -> Option<RequestAudit> {
        let choice = self.policy.choose(attributes);
        (choice.level > Level::None).then(|| RequestAudit::new(self.clone(), choice, attributes, received))
    }

    /// Whether a request has failed for its event, and the file still takes none.
    pub async fn refuses_requests(&self) -> bool {
        let Some(file) = &self.file else { return false };
        file.fails_requests().await
    }

    /// Waits until the file has all events that were recorded. Call it at a stop, after the last request.
    pub async fn flush(&self) {
        if let Some(file) = &self.file {
            file.flush().await;
        }
    }

    /// Counts the event and queues it for the webhook. Returns the file with the text that it still needs.
    fn publish(&self, event: &Value) -> Option<(&LogFile, String)> {
        EVENTS.inc();
        let text = event.to_string();
        if let Some(webhook) = &self.webhook {
            webhook.queue(text.clone());
        }
        Some((self.file.as_ref()?, text))
    }
}

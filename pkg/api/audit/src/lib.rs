//! The audit log: which requests are recorded, their events, and the places that these go to.
//! Follows `k8s.io/apiserver/pkg/audit`.
//!
//! It must not know HTTP or storage. Start reading at [`Auditor`], then [`Policy`] and [`Trail`].

mod file;
mod policy;
mod trail;
mod webhook;

use std::sync::{Arc, LazyLock};

use auth::Attributes;
use prometheus_client::metrics::counter::Counter;
use serde_json::Value;

pub use file::{LogFile, Rotation};
pub use policy::{Level, Policy, PolicyError, Stage};
pub use trail::{Received, Trail};
pub use webhook::Webhook;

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
    pub webhook: Option<Webhook>,
}

impl Auditor {
    /// Begins the record of a request; `None` if the policy leaves it out.
    pub fn begin(self: &Arc<Self>, attributes: &Attributes<'_>, received: Received<'_>) -> Option<Trail> {
        let choice = self.policy.choose(attributes);
        (choice.level > Level::None).then(|| Trail::new(self.clone(), choice, attributes, received))
    }

    /// Returns false if the file did not take the event.
    fn record(&self, event: &Value) -> bool {
        EVENTS.inc();
        let text = event.to_string();
        let written = self.file.as_ref().is_none_or(|file| file.append(&text));
        if !written {
            ERRORS.inc();
        }
        if let Some(webhook) = &self.webhook {
            webhook.queue(text);
        }
        written
    }
}

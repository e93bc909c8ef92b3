//! Errors for clients when a webhook refuses a request or does not respond.

use std::collections::BTreeSet;

use apimachinery::ApiError;
use apimachinery::meta::ObjectExt as _;
use apimachinery::status::{StatusCause, StatusDetails};
use parking_lot::Mutex;
use serde_json::Value;

/// Why a webhook stopped a request.
#[derive(Debug)]
pub enum WebhookFailure {
    /// It gave no valid response, for this reason: the failure policy decides.
    NoAnswer(String),
    Refused(ApiError),
}

impl WebhookFailure {
    pub fn into_error(self, name: &str) -> ApiError {
        match self {
            Self::NoAnswer(why) => ApiError::internal(format!("failed calling webhook {name:?}: {why}")),
            Self::Refused(error) => error,
        }
    }
}

/// The error for a refusal with this `status`, which may be empty.
pub fn denied(name: &str, status: &Value) -> ApiError {
    let message = status.str_at("message");
    let reason = status.str_at("reason");
    let why = match (message, reason) {
        ("", "") => " without explanation".to_owned(),
        ("", why) | (why, _) => format!(": {why}"),
    };
    let code = status.i64_at("code").and_then(|code| u16::try_from(code).ok()).unwrap_or_default();
    // A refusal cannot have a success code, nor one that HTTP does not allow.
    let code = if (400..1000).contains(&code) { code } else { 400 };
    let error = ApiError::new(code, lasting(reason), format!("admission webhook {name:?} denied the request{why}"));
    match status.get("details").filter(|details| details.is_object()) {
        Some(details) => error.with_details(read_details(details)),
        None => error,
    }
}

fn read_details(details: &Value) -> StatusDetails {
    let text = |tree: &Value, field: &str| tree.str_at(field).to_owned();
    let cause = |cause: &Value| StatusCause {
        reason: text(cause, "reason"),
        message: text(cause, "message"),
        field: text(cause, "field"),
    };
    StatusDetails {
        name: text(details, "name"),
        group: text(details, "group"),
        kind: text(details, "kind"),
        uid: text(details, "uid"),
        causes: details.array_at("causes").iter().map(cause).collect(),
        retry_after_seconds: details
            .i64_at("retryAfterSeconds")
            .and_then(|s| u32::try_from(s).ok())
            .unwrap_or_default(),
    }
}

/// Reasons of errors are static strings. Those of webhooks are leaked on first use, up to a number and length that no
/// reasonable webhook reaches.
fn lasting(reason: &str) -> &'static str {
    const REASONS_MAX: usize = 256;
    const LENGTH_MAX: usize = 128;
    static REASONS: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut reasons = REASONS.lock();
    if let Some(known) = reasons.get(reason) {
        return known;
    }
    if reasons.len() == REASONS_MAX || reason.len() > LENGTH_MAX {
        return "";
    }
    let kept: &'static str = Box::leak(reason.to_owned().into_boxed_str());
    reasons.insert(kept);
    kept
}

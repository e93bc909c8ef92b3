//! The API's only error format: `meta/v1` `Status`, with upstream's codes, reasons and messages.
//! Follows `k8s.io/apimachinery/pkg/api/errors`.

use serde_json::{Map, Value, json};

use crate::field::ErrorList;
use crate::gvk::{GroupResource, GroupVersionKind};

pub type ApiResult<T> = Result<T, ApiError>;

/// One entry of `Status.details.causes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusCause {
    pub reason: String,
    pub message: String,
    pub field: String,
}

/// `Status.details`; empty parts are omitted in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusDetails {
    pub name: String,
    pub group: String,
    /// As in upstream, the plural resource for most errors and the kind for validation errors.
    pub kind: String,
    pub uid: String,
    pub causes: Vec<StatusCause>,
    /// Seconds after which a retry makes sense; 0 if unspecified. Also sent as the Retry-After header.
    pub retry_after_seconds: u32,
}

/// A refused request. Boxed to keep `Result<T, ApiError>` small.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.message)]
pub struct ApiError(Box<FailureStatus>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct FailureStatus {
    code: u16,
    reason: &'static str,
    message: String,
    details: Option<StatusDetails>,
}

impl ApiError {
    /// Any error; prefer the named constructors, which have upstream's messages.
    #[cold]
    #[inline(never)]
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self(Box::new(FailureStatus { code, reason, message: message.into(), details: None }))
    }

    #[must_use]
    pub fn with_details(mut self, details: StatusDetails) -> Self {
        self.0.details = Some(details);
        self
    }

    pub fn code(&self) -> u16 {
        self.0.code
    }

    /// The machine-readable reason, e.g. `NotFound`; empty for `Unknown`.
    pub fn reason(&self) -> &'static str {
        self.0.reason
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    pub fn details(&self) -> Option<&StatusDetails> {
        self.0.details.as_ref()
    }

    pub fn retry_after_seconds(&self) -> Option<u32> {
        self.details().map(|d| d.retry_after_seconds).filter(|s| *s > 0)
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    pub fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(401, "Unauthorized", message)
    }

    /// The request is forbidden: `pods "x" is forbidden: <why>`.
    #[cold]
    #[inline(never)]
    pub fn forbidden(resource: &GroupResource, name: &str, why: impl std::fmt::Display) -> Self {
        let message = if name.is_empty() && resource.resource.is_empty() {
            format!("forbidden: {why}")
        } else if name.is_empty() {
            format!("{resource} is forbidden: {why}")
        } else {
            format!("{resource} {name:?} is forbidden: {why}")
        };
        Self::new(403, "Forbidden", message).about(resource, name)
    }

    pub fn not_found(resource: &GroupResource, name: &str) -> Self {
        Self::new(404, "NotFound", format!("{resource} {name:?} not found")).about(resource, name)
    }

    /// The path does not exist.
    pub fn page_not_found() -> Self {
        Self::new(404, "NotFound", "the server could not find the requested resource")
            .with_details(StatusDetails::default())
    }

    pub fn already_exists(resource: &GroupResource, name: &str) -> Self {
        Self::new(409, "AlreadyExists", format!("{resource} {name:?} already exists")).about(resource, name)
    }

    #[cold]
    #[inline(never)]
    pub fn conflict(resource: &GroupResource, name: &str, why: impl std::fmt::Display) -> Self {
        let message = format!("Operation cannot be fulfilled on {resource} {name:?}: {why}");
        Self::new(409, "Conflict", message).about(resource, name)
    }

    /// The usual optimistic-locking conflict.
    pub fn modified(resource: &GroupResource, name: &str) -> Self {
        let why = "the object has been modified; please apply your changes to the latest version and try again";
        Self::conflict(resource, name, why)
    }

    pub fn gone(message: impl Into<String>) -> Self {
        Self::new(410, "Gone", message)
    }

    /// A revision that is no longer available; clients have to list again.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }

    /// Validation failed: 422 with one cause per error, up to a limit.
    pub fn invalid(kind: &GroupVersionKind, name: &str, errors: &ErrorList) -> Self {
        let group_kind =
            if kind.group.is_empty() { kind.kind.clone() } else { format!("{}.{}", kind.kind, kind.group) };
        let (errors, more) = errors.split_at(reported(errors));
        let mut text = match errors {
            [] => String::new(),
            [one] => one.to_string(),
            many => {
                // The combined message lists equal texts once, in order of first appearance, as upstream does.
                let mut seen = std::collections::BTreeSet::new();
                let texts: Vec<String> =
                    many.iter().map(ToString::to_string).filter(|t| seen.insert(t.clone())).collect();
                crate::field::aggregate(&texts)
            }
        };
        if !more.is_empty() {
            text.push_str(&format!(", and {} more errors", more.len()));
        }
        let causes = errors
            .iter()
            .map(|e| StatusCause { reason: e.kind.reason().to_owned(), message: e.body(), field: e.path.clone() })
            .collect();
        Self::new(422, "Invalid", format!("{group_kind} {name:?} is invalid: {text}")).with_details(StatusDetails {
            name: name.to_owned(),
            group: kind.group.clone(),
            kind: kind.kind.clone(),
            causes,
            ..StatusDetails::default()
        })
    }

    pub fn not_acceptable(message: impl Into<String>) -> Self {
        Self::new(406, "NotAcceptable", message)
    }

    pub fn unsupported_media_type(message: impl Into<String>) -> Self {
        Self::new(415, "UnsupportedMediaType", message)
    }

    pub fn request_too_large(message: impl Into<String>) -> Self {
        Self::new(413, "RequestEntityTooLarge", message)
    }

    #[cold]
    #[inline(never)]
    pub fn too_many_requests(message: impl Into<String>, retry_after_seconds: u32) -> Self {
        Self::new(429, "TooManyRequests", message)
            .with_details(StatusDetails { retry_after_seconds, ..StatusDetails::default() })
    }

    #[cold]
    #[inline(never)]
    pub fn internal(cause: impl std::fmt::Display) -> Self {
        Self::new(500, "InternalError", format!("Internal error occurred: {cause}")).with_details(StatusDetails {
            causes: vec![StatusCause { reason: String::new(), message: cause.to_string(), field: String::new() }],
            ..StatusDetails::default()
        })
    }

    pub fn service_unavailable(message: impl Into<String>) -> Self {
        Self::new(503, "ServiceUnavailable", message)
    }

    #[cold]
    #[inline(never)]
    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(504, "Timeout", format!("Timeout: {}", message.into()))
    }

    fn about(self, resource: &GroupResource, name: &str) -> Self {
        self.with_details(StatusDetails {
            name: name.to_owned(),
            group: resource.group.clone(),
            kind: resource.resource.clone(),
            ..StatusDetails::default()
        })
    }

    /// The `Status` object that clients read.
    pub fn to_status(&self) -> Value {
        let failure = &self.0;
        let mut status = json!({
            "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure",
            "message": failure.message, "code": failure.code,
        });
        if !failure.reason.is_empty() {
            status["reason"] = failure.reason.into();
        }
        if let Some(details) = &failure.details {
            status["details"] = details.to_value();
        }
        status
    }
}

/// The limits for the errors of one response: their number, and the bytes of their texts.
const ERRORS_MAX: usize = 1000;
const ERROR_BYTES_MAX: usize = 256 << 10;

/// How many of the errors fit into a response.
fn reported(errors: &ErrorList) -> usize {
    let mut bytes = 0;
    let fitting = errors.iter().take(ERRORS_MAX).take_while(|error| {
        bytes += error.to_string().len();
        bytes <= ERROR_BYTES_MAX
    });
    fitting.count()
}

impl StatusDetails {
    fn to_value(&self) -> Value {
        let mut map = Map::new();
        let texts = [("name", &self.name), ("group", &self.group), ("kind", &self.kind), ("uid", &self.uid)];
        for (key, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            map.insert(key.to_owned(), text.as_str().into());
        }
        if !self.causes.is_empty() {
            map.insert("causes".to_owned(), self.causes.iter().map(StatusCause::to_value).collect());
        }
        if self.retry_after_seconds > 0 {
            map.insert("retryAfterSeconds".to_owned(), self.retry_after_seconds.into());
        }
        map.into()
    }
}

impl StatusCause {
    fn to_value(&self) -> Value {
        let mut map = Map::new();
        let texts = [("reason", &self.reason), ("message", &self.message), ("field", &self.field)];
        for (key, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            map.insert(key.to_owned(), text.as_str().into());
        }
        map.into()
    }
}

/// `Status` of success, the response to a completed deletion.
pub fn success(details: StatusDetails) -> Value {
    json!({ "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Success", "details": details.to_value() })
}

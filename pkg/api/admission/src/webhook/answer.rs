//! Parses and validates the AdmissionReview that a webhook returns, with upstream's rules and error messages.

use apimachinery::GroupVersion;
use apimachinery::decode::{ContentType, decode, go_kind};
use apimachinery::meta::ObjectExt as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::patch::{JsonPatchError, WebhookPatch};
use super::review::ReviewVersion;

/// Why the response of a webhook cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ReviewResponseError {
    #[error("failed to call webhook: {0}")]
    Undecodable(String),
    #[error("received invalid webhook response: {0}")]
    Invalid(String),
    #[error("failed to call webhook: illegal base64 data at input byte {0}")]
    Base64(usize),
    #[error("received undecodable patch in webhook response: {0}")]
    Patch(JsonPatchError),
    #[error("unsupported patch type {0:?}")]
    PatchType(String),
}

/// The response of a webhook.
#[derive(Debug)]
pub struct WebhookResponse {
    pub allowed: bool,
    /// `status`, with the reason of a refusal.
    pub status: Value,
    /// Empty if nothing changes.
    pub patch: WebhookPatch,
    pub warnings: Vec<String>,
    /// `auditAnnotations`.
    pub annotations: Value,
}

/// The request that the response must match.
#[derive(Clone, Copy)]
pub struct SentReview<'a> {
    pub version: ReviewVersion,
    pub uid: &'a str,
    /// Whether the response may change the object.
    pub mutating: bool,
}

/// Parses a response.
pub fn read(bytes: &[u8], question: SentReview<'_>) -> Result<WebhookResponse, ReviewResponseError> {
    let review = decoded(bytes, question.version).map_err(ReviewResponseError::Undecodable)?;
    let response = review.get("response").filter(|response| !response.is_null());
    let response = response.ok_or_else(|| ReviewResponseError::Invalid("webhook response was absent".to_owned()))?;
    if question.version == ReviewVersion::V1 {
        check(&review, response, question).map_err(ReviewResponseError::Invalid)?;
    }
    Ok(WebhookResponse {
        allowed: response.get("allowed").and_then(Value::as_bool).unwrap_or(false),
        status: response.get("status").cloned().unwrap_or_default(),
        patch: if question.mutating { patch(response, question.version)? } else { WebhookPatch::default() },
        annotations: response.get("auditAnnotations").cloned().unwrap_or_default(),
        warnings: response.array_at("warnings").iter().filter_map(Value::as_str).map(str::to_owned).collect(),
    })
}

fn decoded(bytes: &[u8], version: ReviewVersion) -> Result<Value, String> {
    // Upstream parses everything that is not JSON as YAML.
    let tree = decode(bytes, ContentType::Json).or_else(|refusal| {
        let yaml = decode(bytes, ContentType::Yaml);
        yaml.map_err(|_| refusal.message().to_owned())
    });
    let tree = tree?.object;
    check_kind(&tree, version)?;
    check_types(&tree)?;
    Ok(tree)
}

/// Refuses objects of another kind. A missing kind is accepted.
fn check_kind(tree: &Value, version: ReviewVersion) -> Result<(), String> {
    const STRUCT: &str = "struct { APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; \
                          Kind string \"json:\\\"kind,omitempty\\\"\" }";
    let unreadable = |why: String| format!("couldn't get version/kind; json parse error: json: cannot unmarshal {why}");
    if tree.is_null() {
        return Ok(());
    }
    let Some(map) = tree.as_object() else {
        return Err(unreadable(format!("{} into Go value of type {STRUCT}", go_kind(tree))));
    };
    for name in ["apiVersion", "kind"] {
        if let Some(other) = map.get(name).filter(|value| !value.is_string() && !value.is_null()) {
            return Err(unreadable(format!("{} into Go struct field .{name} of type string", go_kind(other))));
        }
    }
    let api_version = tree.str_at("apiVersion");
    let kind = tree.str_at("kind");
    let expected = format!("admission.k8s.io/{}", version.name());
    if (api_version.is_empty() || api_version == expected) && matches!(kind, "" | "AdmissionReview") {
        return Ok(());
    }
    let given = GroupVersion::parse(if api_version.is_empty() { &expected } else { api_version });
    let kind = if kind.is_empty() { "AdmissionReview" } else { kind };
    let known = match (&*given.group, &*given.version) {
        ("admission.k8s.io", "v1" | "v1beta1") => kind == "AdmissionReview",
        ("", "v1") => kind == "Status",
        _ => false,
    };
    Err(if known {
        let from = &given.version;
        let to = version.name();
        format!("converting ({from}.{kind}) to ({to}.AdmissionReview): unknown conversion")
    } else {
        format!("no kind {kind:?} is registered for version \"{given}\" in scheme \"pkg/util/webhook/client.go:71\"")
    })
}

/// Fields with their Go types: path, struct, type.
const FIELDS: [(&str, &str, &str); 12] = [
    ("response", "AdmissionReview", "v1.AdmissionResponse"),
    ("response/uid", "AdmissionResponse", "types.UID"),
    ("response/allowed", "AdmissionResponse", "bool"),
    ("response/status", "AdmissionResponse", "v1.Status"),
    ("response/status/message", "Status", "string"),
    ("response/status/reason", "Status", "v1.StatusReason"),
    ("response/status/code", "Status", "int32"),
    ("response/status/details", "Status", "v1.StatusDetails"),
    ("response/patch", "AdmissionResponse", "[]uint8"),
    ("response/patchType", "AdmissionResponse", "v1.PatchType"),
    ("response/auditAnnotations", "AdmissionResponse", "map[string]string"),
    ("response/warnings", "AdmissionResponse", "[]string"),
];

fn check_types(review: &Value) -> Result<(), String> {
    for (path, owner, type_) in FIELDS {
        let Some(value) = review.at(path).filter(|value| !value.is_null()) else { continue };
        let wrong = |value: &Value, type_: &str| {
            let kind = if value.is_f64() { format!("number {value}") } else { go_kind(value).to_owned() };
            Err(format!(
                "json: cannot unmarshal {kind} into Go struct field {owner}.{} of type {type_}",
                path.replace('/', ".")
            ))
        };
        let fits = match type_ {
            "bool" => value.is_boolean(),
            "int32" => value.as_i64().is_some_and(|code| i32::try_from(code).is_ok()),
            "[]string" => value.is_array(),
            "map[string]string" | "v1.AdmissionResponse" | "v1.Status" | "v1.StatusDetails" => value.is_object(),
            _ => value.is_string(),
        };
        if !fits {
            return wrong(value, type_);
        }
        let texts: Vec<&Value> = match (type_, value) {
            ("[]string", Value::Array(items)) => items.iter().collect(),
            ("map[string]string", Value::Object(map)) => map.values().collect(),
            _ => continue,
        };
        if let Some(other) = texts.into_iter().find(|text| !text.is_string() && !text.is_null()) {
            return wrong(other, "string");
        }
    }
    Ok(())
}

/// Requirements of `v1` that `v1beta1` did not have.
fn check(review: &Value, response: &Value, question: SentReview<'_>) -> Result<(), String> {
    let wanted = question.uid;
    let uid = response.str_at("uid");
    if uid != wanted {
        return Err(format!("expected response.uid={wanted:?}, got {uid:?}"));
    }
    let given = GroupVersion::parse(review.str_at("apiVersion")).with_kind(review.str_at("kind"));
    let expected = GroupVersion::new("admission.k8s.io", "v1").with_kind("AdmissionReview");
    if given != expected {
        return Err(format!("expected webhook response of {expected}, got {given}"));
    }
    let has_patch = !response.str_at("patch").is_empty();
    let patch_type = response.get("patchType").and_then(Value::as_str);
    let fault = match (question.mutating, has_patch, patch_type) {
        (true, true, None) => "webhook returned response.patch but not response.patchType",
        (true, false, Some(_)) => "webhook returned response.patchType but not response.patch",
        (true, true, Some("")) => "webhook returned invalid response.patchType of \"\"",
        (false, true, _) => "validating webhook may not return response.patch",
        (false, false, Some(_)) => "validating webhook may not return response.patchType",
        _ => return Ok(()),
    };
    Err(fault.to_owned())
}

fn patch(response: &Value, version: ReviewVersion) -> Result<WebhookPatch, ReviewResponseError> {
    let text = response.str_at("patch");
    if text.is_empty() {
        return Ok(WebhookPatch::default());
    }
    let bytes = STANDARD.decode(text).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => at,
            _ => text.len(),
        };
        ReviewResponseError::Base64(at)
    })?;
    let patch = WebhookPatch::parse(&bytes).map_err(ReviewResponseError::Patch)?;
    let patch_type = response.str_at("patchType");
    if version == ReviewVersion::V1 && patch_type != "JSONPatch" && !patch.is_empty() {
        return Err(ReviewResponseError::PatchType(patch_type.to_owned()));
    }
    Ok(patch)
}

//! Builds the AdmissionReview for a webhook.

use serde::Serialize;
use serde_json::Value;

use crate::versions::RequestObjects;

/// Supported versions of `admission.k8s.io`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewVersion {
    V1,
    V1Beta1,
}

impl ReviewVersion {
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1Beta1),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1Beta1 => "v1beta1",
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OutgoingReview<'a> {
    kind: &'static str,
    api_version: String,
    request: ReviewRequest<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReviewRequest<'a> {
    uid: &'a str,
    #[serde(flatten)]
    about: &'a Value,
    object: Option<&'a Value>,
    old_object: Option<&'a Value>,
}

/// Serializes a review with this UID, the description of the request, and its objects.
pub fn write(version: ReviewVersion, uid: &str, about: &Value, objects: RequestObjects<'_>) -> Vec<u8> {
    let review = OutgoingReview {
        kind: "AdmissionReview",
        api_version: format!("admission.k8s.io/{}", version.name()),
        request: ReviewRequest { uid, about, object: objects.new, old_object: objects.old },
    };
    // Trees and strings can always be serialized.
    serde_json::to_vec(&review).unwrap_or_default()
}

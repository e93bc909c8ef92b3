//! API groups of the Kubernetes community require an approval: an annotation links to it, or gives a reason for its
//! absence.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use crate::conditions::CrdCondition;

pub(crate) const ANNOTATION: &str = "api-approved.kubernetes.io";
const POLICY: &str = "see https://github.com/kubernetes/enhancements/pull/1111";
const CONDITION: &str = "KubernetesAPIApprovalPolicyConformant";

/// Returns true if the group belongs to the community.
pub fn is_protected(group: &str) -> bool {
    ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|domain| group.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')))
}

/// The content of the annotation on a definition in such a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiApproval {
    Missing,
    /// Neither an address nor a reason.
    Invalid,
    /// The annotation gives a reason for the missing approval.
    Bypassed,
    Approved,
}

impl ApiApproval {
    pub fn of(definition: &Value) -> Self {
        match annotation(definition) {
            "" => Self::Missing,
            text if text.starts_with("unapproved") => Self::Bypassed,
            text if is_address(text) => Self::Approved,
            _ => Self::Invalid,
        }
    }
}

fn annotation(definition: &Value) -> &str {
    definition.annotations().and_then(|all| all.get(ANNOTATION)).and_then(Value::as_str).unwrap_or("")
}

/// Returns true if the text is a URL with a scheme and a host.
fn is_address(text: &str) -> bool {
    let Some((scheme, rest)) = text.split_once("://") else { return false };
    let host = rest.split(['/', '?']).next().unwrap_or("");
    let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'));
    is_scheme && !host.is_empty() && !text.contains(|c: char| c.is_ascii_control() || c == ' ')
}

/// The approval condition of a definition in a community group; `None` for other groups.
pub(crate) fn condition(definition: &Value) -> Option<CrdCondition<'static>> {
    if !is_protected(definition.str_at("spec/group")) {
        return None;
    }
    let text = annotation(definition);
    let need = format!("protected groups must have approval annotation {ANNOTATION:?}");
    let (status, reason, message) = match ApiApproval::of(definition) {
        ApiApproval::Missing => ("False", "MissingAnnotation", format!("{need}, {POLICY}")),
        ApiApproval::Invalid => {
            let how = "with either a URL or a reason starting with \"unapproved\"";
            ("False", "InvalidAnnotation", format!("{need} {how}, {POLICY}"))
        }
        ApiApproval::Bypassed => ("False", "UnapprovedAnnotation", format!("not approved: {text:?}")),
        ApiApproval::Approved => ("True", "ApprovedAnnotation", format!("approved in {text}")),
    };
    Some(CrdCondition { kind: CONDITION, status, reason, message })
}

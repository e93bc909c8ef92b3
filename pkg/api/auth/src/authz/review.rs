//! SubjectAccessReview and related kinds: requests that ask what a user may do.

use std::collections::BTreeMap;

use apimachinery::UserInfo;
use apimachinery::fields::escape;
use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use super::{Authorizer, Decision};
use crate::RequestAttributes;

/// The attributes of a review, owned.
#[derive(Clone, Debug, Default)]
pub struct ReviewedAccess {
    pub user: UserInfo,
    resource: Option<[String; 7]>,
    non_resource: Option<[String; 2]>,
    field_selector: String,
}

impl ReviewedAccess {
    /// Reads the validated `spec` of a review. `me` is `None` for SubjectAccessReview and LocalSubjectAccessReview, and
    /// the caller for SelfSubjectAccessReview.
    pub fn read(review: &Value, me: Option<&UserInfo>) -> Self {
        let spec = review.get("spec").unwrap_or(&Value::Null);
        let resource = spec.get("resourceAttributes");
        let non_resource = spec.get("nonResourceAttributes");
        let user = me.cloned().unwrap_or_else(|| user_of(spec));
        let text = |v: &Value, field: &str| v.get(field).and_then(Value::as_str).unwrap_or("").to_owned();
        let fields = ["namespace", "verb", "group", "version", "resource", "subresource", "name"];
        Self {
            user,
            resource: resource.filter(|v| !v.is_null()).map(|v| fields.map(|f| text(v, f))),
            non_resource: non_resource.filter(|v| !v.is_null()).map(|v| ["path", "verb"].map(|f| text(v, f))),
            field_selector: resource.map(|v| selector_text(&v["fieldSelector"])).unwrap_or_default(),
        }
    }

    /// The question as authorizers expect it.
    pub fn attributes(&self) -> RequestAttributes<'_> {
        match (&self.resource, &self.non_resource) {
            (Some([namespace, verb, group, version, resource, subresource, name]), _) => RequestAttributes {
                namespace,
                api_version: if version.is_empty() { "*" } else { version },
                subresource,
                name,
                field_selector: &self.field_selector,
                ..RequestAttributes::resource(&self.user, verb, group, resource)
            },
            (None, Some([path, verb])) => RequestAttributes::non_resource(&self.user, verb, path),
            (None, None) => RequestAttributes::non_resource(&self.user, "", ""),
        }
    }
}

/// A review gives a field selector as text or as requirements. Like upstream, this skips requirements that the text
/// cannot express, which only widens the question.
fn selector_text(selector: &Value) -> String {
    if let Some(text) = selector["rawSelector"].as_str() {
        return text.to_owned();
    }
    let terms = selector.array_at("requirements").iter().filter_map(|requirement| {
        let (operator, value) = match (requirement.str_at("operator"), requirement.array_at("values")) {
            ("In", [value]) => ("=", value),
            ("NotIn", [value]) => ("!=", value),
            _ => return None,
        };
        let key = requirement.str_at("key");
        (escape(key) == key).then_some(format!("{key}{operator}{}", escape(value.as_str()?)))
    });
    terms.collect::<Vec<_>>().join(",")
}

fn user_of(spec: &Value) -> UserInfo {
    let texts = |v: &Value| -> Vec<String> {
        v.as_array().into_iter().flatten().filter_map(|t| t.as_str().map(str::to_owned)).collect()
    };
    let extra: BTreeMap<String, Vec<String>> = spec
        .get("extra")
        .and_then(Value::as_object)
        .map(|map| map.iter().map(|(k, v)| (k.clone(), texts(v))).collect())
        .unwrap_or_default();
    UserInfo {
        name: spec.str_at("user").to_owned(),
        uid: spec.str_at("uid").to_owned(),
        groups: spec.get("groups").map(texts).unwrap_or_default(),
        extra,
    }
}

/// `status` of an access review.
pub fn access_of_review(authorizer: &dyn Authorizer, access: &ReviewedAccess) -> Value {
    let (allowed, denied, reason) = match authorizer.authorize(&access.attributes()) {
        Decision::Allow(reason) => (true, false, reason.to_string()),
        Decision::Deny(reason) => (false, true, reason),
        Decision::NoOpinion(reason) => (false, false, reason),
    };
    let mut status = json!({ "allowed": allowed });
    if denied {
        status["denied"] = true.into();
    }
    if !reason.is_empty() {
        status["reason"] = reason.into();
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requirements_become_a_field_selector() {
        let requirements = json!([
            { "key": "spec.nodeName", "operator": "In", "values": ["a"] },
            { "key": "b", "operator": "NotIn", "values": ["c,d"] },
            { "key": "e", "operator": "In", "values": ["f", "g"] },
            { "key": "h=i,j", "operator": "In", "values": ["k"] },
        ]);
        assert_eq!(selector_text(&json!({ "requirements": requirements })), r"spec.nodeName=a,b!=c\,d");
    }
}

//! SelfSubjectRulesReview: lists the rules that apply to a user.

use apimachinery::UserInfo;
use serde_json::{Value, json};

use super::RbacAuthorizer;

/// `status` of a SelfSubjectRulesReview for `user` in `namespace`.
pub fn rules_of_review(policy: &RbacAuthorizer, user: &UserInfo, namespace: &str) -> Value {
    let rules = policy.rules_for(user, namespace);
    let mut status = json!({
        "resourceRules": rules.resource_rules,
        "nonResourceRules": rules.non_resource_rules,
        "incomplete": !rules.errors.is_empty(),
    });
    if !rules.errors.is_empty() {
        status["evaluationError"] = rules.errors.join(", ").into();
    }
    status
}

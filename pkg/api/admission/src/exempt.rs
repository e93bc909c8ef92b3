//! Resources that webhooks and policies never see. Otherwise a broken one could not be removed, or could block all
//! access checks.

const GROUP: &str = "admissionregistration.k8s.io";
const WEBHOOKS: [&str; 2] = ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"];
const POLICIES: [&str; 4] = [
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
];
/// Kinds for checks of identity and permissions.
const QUESTIONS: [(&str, &[&str]); 2] = [
    ("authentication.k8s.io", &["selfsubjectreviews", "tokenreviews"]),
    (
        "authorization.k8s.io",
        &["localsubjectaccessreviews", "selfsubjectaccessreviews", "selfsubjectrulesreviews", "subjectaccessreviews"],
    ),
];

/// Returns true for the configuration of admission itself, which webhooks never see.
pub fn from_webhooks(group: &str, plural: &str) -> bool {
    group == GROUP && (WEBHOOKS.contains(&plural) || POLICIES.contains(&plural))
}

/// Returns true for policies, and for identity and permission checks, which policies never see.
pub fn from_policies(group: &str, plural: &str) -> bool {
    (group == GROUP && POLICIES.contains(&plural))
        || QUESTIONS.iter().any(|(known, plurals)| *known == group && plurals.contains(&plural))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_cannot_lock_users_out() {
        for (group, plural, webhooks, policies) in [
            ("admissionregistration.k8s.io", "validatingadmissionpolicies", true, true),
            ("admissionregistration.k8s.io", "mutatingadmissionpolicybindings", true, true),
            ("admissionregistration.k8s.io", "validatingwebhookconfigurations", true, false),
            ("authentication.k8s.io", "tokenreviews", false, true),
            ("authorization.k8s.io", "selfsubjectrulesreviews", false, true),
            ("example.com", "tokenreviews", false, false),
            ("", "configmaps", false, false),
        ] {
            assert_eq!((from_webhooks(group, plural), from_policies(group, plural)), (webhooks, policies), "{plural}");
        }
    }
}

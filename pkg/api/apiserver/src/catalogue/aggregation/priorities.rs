//! The order of groups and versions in discovery.

/// Upstream's priorities of the built-in groups. Discovery lists higher ones first.
const PRIORITIES: [(&str, i64); 21] = [
    ("", 18_000),
    ("admissionregistration.k8s.io", 16_700),
    ("apiextensions.k8s.io", 16_700),
    ("apps", 17_800),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("coordination.k8s.io", 16_500),
    ("discovery.k8s.io", 16_200),
    ("events.k8s.io", 17_750),
    ("flowcontrol.apiserver.k8s.io", 16_100),
    ("networking.k8s.io", 17_200),
    ("node.k8s.io", 16_300),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("resource.k8s.io", 16_200),
    ("scheduling.k8s.io", 16_600),
    ("storage.k8s.io", 16_800),
    ("storagemigration.k8s.io", 16_800),
];
/// The priority of groups of custom kinds.
pub const CUSTOM_GROUP_PRIORITY: i64 = 1000;

pub fn group_priority(group: &str) -> i64 {
    PRIORITIES.iter().find(|(name, _)| *name == group).map_or(CUSTOM_GROUP_PRIORITY, |(_, priority)| *priority)
}

pub fn version_priority(group: &str, version: &str) -> i64 {
    match (group, version) {
        ("", _) => 1,
        ("flowcontrol.apiserver.k8s.io" | "resource.k8s.io", "v1") => 21,
        (_, "v2") => 30,
        (_, "v1") => 15,
        _ => 9,
    }
}

pub fn is_built_in(group: &str) -> bool {
    PRIORITIES.iter().any(|(name, _)| *name == group)
}

//! The comparison of a response with what a test expects.

use conformance::must::difference;
use serde_json::json;

#[test]
fn an_answer_covers_what_is_expected_of_it() {
    let answer = json!({
        "spec": {"replicas": 2, "ports": [{"port": 80, "protocol": "TCP"}]},
        "conditions": [{"type": "Other"}, {"type": "Ready", "status": "True"}],
    });
    for (expected, path) in [
        (json!({"spec": {"replicas": 2}}), None),
        (json!({"spec": {"ports": [{"port": 80}]}}), None),
        (json!({"spec": {"replicas": 3}}), Some(".spec.replicas")),
        (json!({"spec": {"ports": []}}), Some(".spec.ports")),
        (json!({"spec": {"ports": [{"port": 81}]}}), Some(".spec.ports[0].port")),
        (json!({"status": {"replicas": 2}}), Some(".status")),
        (json!({"conditions": [{"type": "Ready"}]}), None),
        (json!({"conditions": [{"type": "Ready", "status": "False"}]}), Some(".conditions[0]")),
    ] {
        assert_eq!(difference(&answer, &expected, "").as_deref(), path, "{expected}");
    }
}

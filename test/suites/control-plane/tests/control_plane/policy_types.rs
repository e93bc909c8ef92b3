//! Type checks of policy expressions with the schemas of a real API server, compared with the results of upstream's
//! controller.

use std::fmt::Write as _;

use api_fixture::{Api, until};
use apimachinery::decode::{ContentType, decode};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::running::start;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";

/// The policy's status, once its newest version was checked.
async fn checked(api: &Api, name: &str) -> Value {
    until(api, &format!("{POLICIES}/{name}"), |_, policy| {
        let seen = policy.i64_at("status/observedGeneration");
        (seen.is_some() && seen == policy.i64_at("metadata/generation")).then(|| policy["status"].clone())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn warnings_are_those_of_upstream() {
    let recorded = decode(include_bytes!("policy_types.yaml"), ContentType::Yaml).unwrap().object;
    let (api, shutdown) = start().await;
    api.post(DEFINITIONS, &recorded["definition"]).await.expect(201);
    until(&api, "/openapi/v3/apis/example.com/v2", |code, _| (code == 200).then_some(())).await;
    let policies = recorded.array_at("policies");
    assert!(!policies.is_empty());
    for policy in policies {
        let mut spec = policy.clone();
        spec["matchConstraints"] = json!({ "resourceRules": policy["rules"] });
        for other in ["name", "rules", "warnings"] {
            spec.as_object_mut().unwrap().remove(other);
        }
        let policy = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
            "metadata": { "name": policy["name"] }, "spec": spec,
        });
        api.post(POLICIES, &policy).await.expect(201);
    }
    let mut wrong = String::new();
    for policy in policies {
        let name = policy.str_at("name");
        let status = checked(&api, name).await;
        let told = status.array_at("typeChecking/expressionWarnings").iter();
        let told: Value =
            told.map(|one| (one.str_at("fieldRef").to_owned(), one.str_at("warning").to_owned())).collect();
        let want = policy.get("warnings").cloned().unwrap_or_else(|| json!({}));
        if told != want {
            let _ = writeln!(wrong, "{name}:\n{told:#}\nbut upstream:\n{want:#}");
        }
        assert!(status["typeChecking"].is_object(), "{status}");
    }
    assert!(wrong.is_empty(), "{wrong}");

    // A corrected policy has no more warnings.
    let mended = json!({ "spec": { "validations": [{ "expression": "object.spec.replicas > 1" }] } });
    api.merge(&format!("{POLICIES}/no-field"), &mended).await.expect(200);
    assert_eq!(checked(&api, "no-field").await, json!({ "observedGeneration": 2 }));
    shutdown.trigger();
}

//! Admission policies with CEL expressions.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{
    DEPLOYMENT, Kind, MUTATING_POLICY, MUTATING_POLICY_BINDING, REPLICA_SET, VALIDATING_POLICY,
    VALIDATING_POLICY_BINDING,
};
use crate::must::{must, must_refuse};
use crate::operations::Operations;
use crate::samples::workload;
use crate::wait::eventually;

tests!(policies:
    validating_operations, validating_binding_operations, mutating_operations, mutating_binding_operations,
    validate_deployments, variables, mutate_deployments, annotate_deployments,
);

/// Matches writes of Deployments in the test's namespace.
fn deployments(cluster: &Cluster) -> Value {
    json!({
        "namespaceSelector": {"matchLabels": cluster.labels()},
        "resourceRules": [{
            "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["CREATE", "UPDATE"],
        }],
    })
}

fn mutation(expression: &str) -> Value {
    json!([{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}])
}

const ANNOTATE: &str = r#"Object{metadata: Object.metadata{annotations: {"my-foo-annotation": "myAnnotationValue"}}}"#;

async fn validating_operations(cluster: &Cluster) -> anyhow::Result<()> {
    let validations = json!([{"expression": "object.spec.replicas <= 100"}]);
    let spec = json!({"matchConstraints": deployments(cluster), "validations": validations});
    let status = |message: &str| {
        let condition = json!({
            "type": "E2E", "status": "True", "reason": "E2E", "message": message, "lastTransitionTime": "2026-01-02T03:04:05Z",
        });
        json!({"conditions": [condition]})
    };
    Operations::of(VALIDATING_POLICY, json!({"spec": spec}))
        .patch(json!({"spec": {"failurePolicy": "Ignore"}}))
        .status(status("patched"), status("updated"))
        .run(cluster)
        .await
}

async fn validating_binding_operations(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = json!({"policyName": "nobody.example.com", "validationActions": ["Deny"]});
    Operations::of(VALIDATING_POLICY_BINDING, json!({"spec": spec}))
        .patch(json!({"spec": {"validationActions": ["Warn"]}}))
        .run(cluster)
        .await
}

async fn mutating_operations(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = json!({
        "matchConstraints": deployments(cluster), "reinvocationPolicy": "Never", "mutations": mutation(ANNOTATE),
    });
    Operations::of(MUTATING_POLICY, json!({"spec": spec}))
        .patch(json!({"spec": {"failurePolicy": "Ignore"}}))
        .run(cluster)
        .await
}

async fn mutating_binding_operations(cluster: &Cluster) -> anyhow::Result<()> {
    Operations::of(MUTATING_POLICY_BINDING, json!({"spec": {"policyName": "nobody.example.com"}}))
        .patch(json!({"spec": {"policyName": "somebody.example.com"}}))
        .run(cluster)
        .await
}

/// Creates a policy for Deployments and its binding.
async fn bind(
    cluster: &Cluster,
    [policy, binding]: [Kind; 2],
    mut spec: Value,
    mut bound: Value,
) -> anyhow::Result<()> {
    let metadata = json!({"name": format!("{}.example.com", cluster.unique), "labels": cluster.labels()});
    spec["matchConstraints"] = deployments(cluster);
    cluster.of(policy).create(&json!({"metadata": metadata, "spec": spec})).await?;
    bound["policyName"] = metadata["name"].clone();
    cluster.of(binding).create(&json!({"metadata": metadata, "spec": bound})).await.map(drop)
}

/// Tries to create a Deployment with this many replicas until the result is as expected.
async fn until_tried<T>(
    cluster: &Cluster,
    replicas: u32,
    good: impl Fn(anyhow::Result<Value>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let path = format!("{}?dryRun=All", cluster.of(DEPLOYMENT).path());
    let mut deployment = workload("tried", &json!({"app": "tried"}), Some(replicas));
    deployment["apiVersion"] = json!(DEPLOYMENT.api_version);
    deployment["kind"] = json!(DEPLOYMENT.kind);
    let headers = [("content-type", "application/json")];
    eventually(async || good(cluster.request("POST", &path, &headers, deployment.to_string().into()).await)).await
}

const VALIDATING: [Kind; 2] = [VALIDATING_POLICY, VALIDATING_POLICY_BINDING];
const MUTATING: [Kind; 2] = [MUTATING_POLICY, MUTATING_POLICY_BINDING];

async fn validate_deployments(cluster: &Cluster) -> anyhow::Result<()> {
    let validation = json!({
        "expression": "object.spec.replicas > 1",
        "messageExpression": "'wants replicas > 1, got ' + string(object.spec.replicas)",
    });
    bind(cluster, VALIDATING, json!({"validations": [validation]}), json!({"validationActions": ["Deny"]})).await?;
    let refusal = until_tried(cluster, 1, |outcome| must_refuse(outcome, 422, "a Deployment of one pod")).await?;
    let expected = "denied request: wants replicas > 1, got 1";
    ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    let labels = json!({"app": "idle"});
    cluster.of(DEPLOYMENT).create(&workload("two", &labels, Some(2))).await?;
    cluster.of(REPLICA_SET).create(&workload("one", &labels, Some(1))).await.map(drop)
}

async fn variables(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = json!({
        "variables": [
            {"name": "replicas", "expression": "object.spec.replicas"},
            {"name": "oddReplicas", "expression": "variables.replicas % 2 == 1"},
        ],
        "validations": [
            {"expression": "variables.replicas > 1"},
            {"expression": "variables.oddReplicas"},
        ],
    });
    bind(cluster, VALIDATING, spec, json!({"validationActions": ["Deny"]})).await?;
    for replicas in [1, 2] {
        until_tried(cluster, replicas, |outcome| must_refuse(outcome, 422, "an even number, or one")).await?;
    }
    until_tried(cluster, 3, |outcome| outcome.map(drop)).await
}

async fn mutate_deployments(cluster: &Cluster) -> anyhow::Result<()> {
    let spec = json!({
        "reinvocationPolicy": "Never",
        "mutations": mutation("Object{spec: Object.spec{replicas: object.spec.replicas + 1}}"),
    });
    bind(cluster, MUTATING, spec, json!({})).await?;
    let good = |outcome: anyhow::Result<Value>| {
        let created = outcome?;
        must(created["spec"]["replicas"] == 3, "the policy MUST have added one", &created)
    };
    until_tried(cluster, 2, good).await
}

async fn annotate_deployments(cluster: &Cluster) -> anyhow::Result<()> {
    bind(cluster, MUTATING, json!({"reinvocationPolicy": "Never", "mutations": mutation(ANNOTATE)}), json!({})).await?;
    let good = |outcome: anyhow::Result<Value>| {
        let created = outcome?;
        let found = &created["metadata"]["annotations"]["my-foo-annotation"];
        must(*found == "myAnnotationValue", "the policy MUST have added the annotation", &created)
    };
    until_tried(cluster, 1, good).await
}

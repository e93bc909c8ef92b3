//! Webhook configurations as objects: lists, changes, deletion and match conditions.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::Cluster;
use crate::extension::{Extension, rule};
use crate::kinds::{CONFIG_MAP, Kind, MUTATING_WEBHOOKS, VALIDATING_WEBHOOKS};
use crate::must::{must, must_refuse};
use crate::tests::discovery::must_serve;
use crate::wait::eventually;

tests!(webhook_configurations:
    discovery, list_mutating, list_validating, change_mutating, change_validating, conditions_of_mutating,
    conditions_of_validating, invalid_mutating, invalid_validating, skip_by_condition,
);

const SET: &str = "set/data/mutated/yes";

async fn discovery(cluster: &Cluster) -> anyhow::Result<()> {
    must_serve(cluster, MUTATING_WEBHOOKS, &[]).await?;
    must_serve(cluster, VALIDATING_WEBHOOKS, &[]).await
}

/// Tries to create a ConfigMap until the webhooks have the expected effect.
async fn until_affected(cluster: &Cluster, kind: Kind, affected: bool) -> anyhow::Result<()> {
    let path = format!("{}?dryRun=All", cluster.of(CONFIG_MAP).path());
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "tried"}, "data": {"a": "b"}});
    let headers = [("content-type", "application/json")];
    eventually(async || {
        let outcome = cluster.request("POST", &path, &headers, map.to_string().into()).await;
        if kind == VALIDATING_WEBHOOKS && affected {
            return must_refuse(outcome, 403, "the webhook MUST deny it").map(drop);
        }
        let created = outcome?;
        let is_mutated = created["data"]["mutated"] == "yes";
        must(is_mutated == affected, &format!("changed by a webhook: MUST be {affected}"), &created)
    })
    .await
}

async fn list(cluster: &Cluster, kind: Kind, steps: &str) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let configurations = cluster.of(kind);
    for i in 0..10 {
        let webhook = extension.webhook("maps", steps, json!([rule(CONFIG_MAP, &["CREATE"])]));
        configurations.create(&extension.configuration(&i.to_string(), vec![webhook])).await?;
    }
    let found = configurations.items(&cluster.selector()).await?;
    must(found.len() == 10, "all configurations MUST be listed", &json!(found.len()))?;
    until_affected(cluster, kind, true).await?;
    configurations.delete_collection(&cluster.selector()).await?;
    configurations.until_count(&cluster.selector(), 0).await?;
    until_affected(cluster, kind, false).await
}

async fn list_mutating(cluster: &Cluster) -> anyhow::Result<()> {
    list(cluster, MUTATING_WEBHOOKS, SET).await
}

async fn list_validating(cluster: &Cluster) -> anyhow::Result<()> {
    list(cluster, VALIDATING_WEBHOOKS, "deny").await
}

async fn change(cluster: &Cluster, kind: Kind, steps: &str) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let webhook = extension.webhook("maps", steps, json!([rule(CONFIG_MAP, &["CREATE"])]));
    let created = extension.register(kind, "one", vec![webhook]).await?;
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    until_affected(cluster, kind, true).await?;
    let update = |c: &mut Value| c["webhooks"][0]["rules"][0]["operations"] = json!(["UPDATE"]);
    cluster.of(kind).change(name, update).await?;
    until_affected(cluster, kind, false).await?;
    let operations = json!([{"op": "replace", "path": "/webhooks/0/rules/0/operations", "value": ["CREATE"]}]);
    cluster.of(kind).patch_by(name, operations).await?;
    until_affected(cluster, kind, true).await
}

async fn change_mutating(cluster: &Cluster) -> anyhow::Result<()> {
    change(cluster, MUTATING_WEBHOOKS, SET).await
}

async fn change_validating(cluster: &Cluster) -> anyhow::Result<()> {
    change(cluster, VALIDATING_WEBHOOKS, "deny").await
}

/// Returns a configuration with this condition and a webhook that is never called.
fn conditional(cluster: &Cluster, name: &str, expression: &str) -> Value {
    json!({
        "metadata": {"name": format!("{}-{name}", cluster.unique), "labels": cluster.labels()},
        "webhooks": [{
            "name": "never.conformance.example.com", "rules": [rule(CONFIG_MAP, &["CREATE"])],
            "clientConfig": {"service": {"namespace": cluster.unique, "name": "nobody"}},
            "namespaceSelector": {"matchLabels": {"no-namespace": "has-this"}},
            "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "matchConditions": [{"name": "expression-1", "expression": expression}],
        }],
    })
}

async fn conditions(cluster: &Cluster, kind: Kind) -> anyhow::Result<()> {
    let configurations = cluster.of(kind);
    let first = conditional(cluster, "one", "object.metadata.namespace == 'production'");
    let created = configurations.create(&first).await?;
    let at = |c: &Value| c["webhooks"][0]["matchConditions"].clone();
    must(at(&created) == at(&first), "conditions MUST be stored", &created)?;
    let other = json!([
        {"name": "expression-1", "expression": "object.metadata.namespace == 'production'"},
        {"name": "expression-2", "expression": "object.metadata.namespace == 'staging'"},
    ]);
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    configurations.change(name, |c| c["webhooks"][0]["matchConditions"] = other.clone()).await?;
    let read = configurations.get(name).await?;
    must(at(&read) == other, "updated conditions MUST be read", &read)
}

async fn conditions_of_mutating(cluster: &Cluster) -> anyhow::Result<()> {
    conditions(cluster, MUTATING_WEBHOOKS).await
}

async fn conditions_of_validating(cluster: &Cluster) -> anyhow::Result<()> {
    conditions(cluster, VALIDATING_WEBHOOKS).await
}

async fn invalid(cluster: &Cluster, kind: Kind) -> anyhow::Result<()> {
    let outcome = cluster.of(kind).create(&conditional(cluster, "bad", "... [] bad expression")).await;
    let refusal = must_refuse(outcome, 422, "a condition that is no expression")?;
    ensure!(refusal.message.contains("compilation failed"), "the refusal MUST say so: {}", refusal.message);
    Ok(())
}

async fn invalid_mutating(cluster: &Cluster) -> anyhow::Result<()> {
    invalid(cluster, MUTATING_WEBHOOKS).await
}

async fn invalid_validating(cluster: &Cluster) -> anyhow::Result<()> {
    invalid(cluster, VALIDATING_WEBHOOKS).await
}

async fn skip_by_condition(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let mut webhook = extension.webhook("maps", SET, json!([rule(CONFIG_MAP, &["CREATE"])]));
    webhook["matchConditions"] = json!([{"name": "skip-me", "expression": "object.metadata.name != 'skip-me'"}]);
    extension.register(MUTATING_WEBHOOKS, "one", vec![webhook]).await?;
    for (name, mutated) in [("skip-me", false), ("another", true)] {
        let created = cluster.of(CONFIG_MAP).create(&json!({"metadata": {"name": name}})).await?;
        must((created["data"]["mutated"] == "yes") == mutated, &format!("changed: MUST be {mutated}"), &created)?;
    }
    Ok(())
}

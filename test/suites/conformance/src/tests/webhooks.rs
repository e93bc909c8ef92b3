//! Admission webhooks in a pod: refusals, changes and failures.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::Cluster;
use crate::custom::{anything, define, definition, name, named, object, version};
use crate::extension::{Extension, rule};
use crate::kinds::{CONFIG_MAP, DEFINITION, Kind, MUTATING_WEBHOOKS, NAMESPACE, POD, VALIDATING_WEBHOOKS};
use crate::must::{must, must_cover, must_refuse};
use crate::samples::{idle, pod, pod_spec};
use crate::wait::eventually;

tests!(webhooks:
    deny_pods_and_config_maps, deny_attaching, deny_custom_objects, deny_definitions, fail_closed, honor_timeouts,
    mutate_config_maps, mutate_pods, mutate_custom_objects, mutate_with_pruning, mutate_another_stored_version,
    leave_configurations_alone,
);

const DENIED: Kind = Kind::namespaced("denied.example.com/v1", "Noxu", "noxus");
const MUTATED: Kind = Kind::namespaced("mutated.example.com/v1", "Noxu", "noxus");
const PRUNED: Kind = Kind::namespaced("pruned.example.com/v1", "Noxu", "noxus");
const RESTORED: Kind = Kind::namespaced("restored.example.com/v1", "Noxu", "noxus");
const REFUSED: Kind = Kind::namespaced("refused.example.com/v1", "Noxu", "noxus");

fn map(name: &str, data: Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

/// A refusal contains the webhook's name and message.
fn must_deny<T: std::fmt::Debug>(outcome: anyhow::Result<T>, webhook: &str, what: &str) -> anyhow::Result<()> {
    let refusal = must_refuse(outcome, 403, what)?;
    let expected = format!(
        r#"admission webhook "{webhook}.conformance.example.com" denied the request: this webhook denies all requests"#
    );
    ensure!(refusal.message.contains(&expected), "{what}: the refusal MUST say {expected:?}: {}", refusal.message);
    Ok(())
}

async fn deny_pods_and_config_maps(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let both = ["CREATE", "UPDATE", "DELETE"];
    let mut hanging = extension.webhook("hanging", "hang", json!([rule(POD, &["CREATE"])]));
    // Other pods must not depend on an answer within this short time.
    hanging["objectSelector"] = json!({"matchLabels": {"webhook": "hang"}});
    hanging["timeoutSeconds"] = json!(2);
    let webhooks = vec![
        extension.webhook("pods", "if/labels/webhook/disallowed/deny", json!([rule(POD, &["CREATE"])])),
        hanging,
        extension.webhook("maps", "if/data/webhook/disallowed/deny", json!([rule(CONFIG_MAP, &both)])),
    ];
    extension.register(VALIDATING_WEBHOOKS, "one", webhooks).await?;

    let pods = cluster.of(POD);
    must_deny(pods.create(&pod("a", &json!({"webhook": "disallowed"}))).await, "pods", "a pod that is not allowed")?;
    let hung = must_refuse(pods.create(&pod("b", &json!({"webhook": "hang"}))).await, 500, "a webhook that hangs")?;
    let expected = r#"failed calling webhook "hanging.conformance.example.com""#;
    ensure!(hung.message.contains(expected), "the refusal MUST say {expected:?}: {}", hung.message);

    let maps = cluster.of(CONFIG_MAP);
    let bad = json!({"webhook": "disallowed"});
    must_deny(maps.create(&map("bad", bad.clone())).await, "maps", "a map that is not allowed")?;
    maps.create(&map("good", json!({"webhook": "allowed"}))).await?;
    must_deny(maps.change("good", |m| m["data"] = bad.clone()).await, "maps", "an update to what is not allowed")?;
    must_deny(maps.patch("good", &json!({"data": bad})).await, "maps", "a patch to what is not allowed")?;

    // The webhooks' selector does not match this namespace.
    let free = format!("{}-free", cluster.unique);
    let namespaces = cluster.of(NAMESPACE);
    namespaces.create(&json!({"metadata": {"name": free}})).await?;
    let allowed = cluster.within(CONFIG_MAP, &free).create(&map("bad", bad)).await;
    namespaces.delete(&free).await?;
    allowed.map(drop)
}

async fn deny_attaching(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let mut attach = rule(POD, &["CONNECT"]);
    attach["resources"] = json!(["pods/attach"]);
    extension.register(VALIDATING_WEBHOOKS, "one", vec![extension.webhook("attach", "deny", json!([attach]))]).await?;
    let mut container = idle();
    container["stdin"] = json!(true);
    cluster.of(POD).create(&json!({"metadata": {"name": "attached"}, "spec": pod_spec(container)})).await?;
    cluster.of(POD).until("attached", "the pod runs", |pod| pod["status"]["phase"] == "Running").await?;
    let said = cluster.blocking("attach attached -i", |kubectl, line| kubectl.refused(line)).await?;
    ensure!(said.contains("denied the request"), "attaching MUST be denied: {said}");
    Ok(())
}

async fn deny_custom_objects(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    define(cluster, DENIED, &definition(cluster, DENIED, &anything())).await?;
    let rules = json!([rule(DENIED, &["CREATE", "UPDATE", "DELETE"])]);
    let webhook = extension.webhook("custom", "if/data/webhook/disallowed/deny", rules);
    extension.register(VALIDATING_WEBHOOKS, "one", vec![webhook]).await?;
    let objects = cluster.of(DENIED);
    let bad = json!({"data": {"webhook": "disallowed"}});
    must_deny(objects.create(&named("bad", bad.clone())).await, "custom", "a custom object that is not allowed")?;
    objects.create(&named("good", json!({"data": {"webhook": "allowed"}}))).await?;
    must_deny(objects.patch("good", &bad).await, "custom", "a change to what is not allowed")?;

    // For deletions, webhooks see the old object.
    let rules = json!([rule(DENIED, &["DELETE"])]);
    let webhook = extension.webhook("deletion", "if/data/webhook/allowed/deny", rules);
    let registered = extension.register(VALIDATING_WEBHOOKS, "two", vec![webhook]).await?;
    must_deny(objects.delete("good").await, "deletion", "a deletion that is not allowed")?;
    cluster.of(VALIDATING_WEBHOOKS).delete(registered["metadata"]["name"].as_str().unwrap_or_default()).await?;
    eventually(async || objects.delete("good").await.map(drop)).await
}

async fn deny_definitions(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let mut webhook = extension.webhook("definitions", "deny", json!([rule(DEFINITION, &["CREATE"])]));
    // Definitions have no namespace.
    webhook["objectSelector"] = json!({"matchLabels": cluster.labels()});
    extension.register(VALIDATING_WEBHOOKS, "one", vec![webhook]).await?;
    let outcome = cluster.of(DEFINITION).create(&definition(cluster, REFUSED, &anything())).await;
    must_deny(outcome, "definitions", "a definition that is not allowed")
}

async fn fail_closed(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let mut webhook = extension.webhook("closed", "allow", json!([rule(CONFIG_MAP, &["CREATE"])]));
    // Without its CA certificate, the webhook cannot be called.
    webhook["clientConfig"]["caBundle"] = json!(null);
    webhook["failurePolicy"] = json!("Fail");
    // Allows other requests, so that the webhook that signals readiness can be reached.
    let label = json!({"closed": "yes"});
    webhook["objectSelector"] = json!({"matchLabels": label});
    extension.register(VALIDATING_WEBHOOKS, "one", vec![webhook]).await?;
    let map = json!({"metadata": {"name": "one", "labels": label}});
    let refusal = must_refuse(cluster.of(CONFIG_MAP).create(&map).await, 500, "fail closed")?;
    let expected = r#"failed calling webhook "closed.conformance.example.com""#;
    ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    Ok(())
}

/// Each delay is far from its limit, so that a busy machine cannot change their order. The default limit is 10 s.
async fn honor_timeouts(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let maps = cluster.of(CONFIG_MAP);
    let cases = [
        (9, Some(1), "Fail", false),
        (9, Some(1), "Ignore", true),
        (2, Some(30), "Fail", true),
        (2, None, "Fail", true),
    ];
    for (i, (delay, limit, policy, passes)) in cases.into_iter().enumerate() {
        let name = format!("slow-{i}");
        let label = json!({"slow": i.to_string()});
        let steps = format!("delay/{}/allow", delay * 1000);
        let mut webhook = extension.webhook("slow", &steps, json!([rule(CONFIG_MAP, &["CREATE"])]));
        webhook["timeoutSeconds"] = json!(limit);
        webhook["failurePolicy"] = json!(policy);
        webhook["objectSelector"] = json!({"matchLabels": label});
        let stored = &extension.register(VALIDATING_WEBHOOKS, &name, vec![webhook]).await?["webhooks"][0];
        let limit = limit.unwrap_or(10);
        must(stored["timeoutSeconds"] == limit, &format!("the limit MUST be {limit} s"), stored)?;

        let outcome = maps.create(&json!({"metadata": {"name": name, "labels": label}})).await;
        let what = format!("a webhook that takes {delay} s, with a limit of {limit} s and the policy {policy}");
        if passes {
            outcome.context(what)?;
        } else {
            must_refuse(outcome, 500, &what)?;
        }
    }
    Ok(())
}

async fn mutate_config_maps(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let rules = json!([rule(CONFIG_MAP, &["CREATE"])]);
    let webhooks = vec![
        extension.webhook("first", "if/data/mutation-start/yes/set/data/mutation-stage-1/yes", rules.clone()),
        extension.webhook("second", "if/data/mutation-stage-1/yes/set/data/mutation-stage-2/yes", rules),
    ];
    extension.register(MUTATING_WEBHOOKS, "one", webhooks).await?;
    let created = cluster.of(CONFIG_MAP).create(&map("one", json!({"mutation-start": "yes"}))).await?;
    let expected = json!({"mutation-start": "yes", "mutation-stage-1": "yes", "mutation-stage-2": "yes"});
    must(created["data"] == expected, "both webhooks MUST have changed the map", &created)
}

async fn mutate_pods(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let webhook = extension.webhook("pods", "init-container", json!([rule(POD, &["CREATE"])]));
    extension.register(MUTATING_WEBHOOKS, "one", vec![webhook]).await?;
    let created = cluster.of(POD).create(&pod("one", &json!({}))).await?;
    let containers = &created["spec"]["initContainers"];
    must(containers[0]["name"] == "added", "the webhook MUST have added a container", &created)?;
    must(containers[0]["terminationMessagePolicy"] == "File", "what was added MUST have its defaults", &created)
}

/// Two webhooks for a custom kind; the second depends on the change of the first.
async fn register_stages(extension: &Extension<'_>, kind: Kind) -> anyhow::Result<()> {
    let rules = json!([rule(kind, &["CREATE", "UPDATE"])]);
    let webhooks = vec![
        extension.webhook("first", "if/data/mutation-start/yes/set/data/mutation-stage-1/yes", rules.clone()),
        extension.webhook("second", "if/data/mutation-stage-1/yes/set/data/mutation-stage-2/yes", rules),
    ];
    extension.register(MUTATING_WEBHOOKS, "stages", webhooks).await.map(drop)
}

async fn mutate_custom_objects(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    define(cluster, MUTATED, &definition(cluster, MUTATED, &anything())).await?;
    register_stages(&extension, MUTATED).await?;
    let created = cluster.of(MUTATED).create(&named("one", json!({"data": {"mutation-start": "yes"}}))).await?;
    let expected = json!({"mutation-start": "yes", "mutation-stage-1": "yes", "mutation-stage-2": "yes"});
    must(created["data"] == expected, "both webhooks MUST have changed the object", &created)
}

async fn mutate_with_pruning(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let text = json!({"type": "string"});
    let schema = object(json!({"data": object(json!({"mutation-start": text, "mutation-stage-1": text}))}));
    define(cluster, PRUNED, &definition(cluster, PRUNED, &schema)).await?;
    register_stages(&extension, PRUNED).await?;
    let created = cluster.of(PRUNED).create(&named("one", json!({"data": {"mutation-start": "yes"}}))).await?;
    let expected = json!({"mutation-start": "yes", "mutation-stage-1": "yes"});
    must(created["data"] == expected, "what the schema does not have MUST be pruned after webhooks", &created)
}

async fn mutate_another_stored_version(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let mut two = definition(cluster, RESTORED, &anything());
    crate::samples::push(&mut two["spec"]["versions"], version("v2", &anything()));
    define(cluster, RESTORED, &two).await?;
    let mut rules = rule(RESTORED, &["CREATE", "UPDATE"]);
    rules["apiVersions"] = json!(["*"]);
    let webhook = extension.webhook("any", "if/data/mutation-start/yes/set/data/mutation-stage-1/yes", json!([rules]));
    extension.register(MUTATING_WEBHOOKS, "one", vec![webhook]).await?;
    let objects = cluster.of(RESTORED);
    objects.create(&named("one", json!({"data": {"mutation-start": "yes"}}))).await?;
    let store = |d: &mut Value| {
        for (i, version) in d["spec"]["versions"].as_array_mut().into_iter().flatten().enumerate() {
            version["storage"] = json!(i == 1);
        }
    };
    cluster.of(DEFINITION).change(&name(RESTORED), store).await?;
    let patched = objects.patch("one", &json!({"data": {"mutation-start": "yes", "dummy": "test"}})).await?;
    let expected = json!({"data": {"mutation-start": "yes", "mutation-stage-1": "yes", "dummy": "test"}});
    must_cover(&patched, &expected, "an object that was stored in another version MUST be patched")
}

async fn leave_configurations_alone(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    // Matches only the test's objects, so that a bug here does not block other tests.
    let own = json!({"matchLabels": cluster.labels()});
    let kinds = [VALIDATING_WEBHOOKS, MUTATING_WEBHOOKS];
    let rules = |operations: &[&str]| json!([rule(kinds[0], operations), rule(kinds[1], operations)]);
    let mut deny = extension.webhook("deny", "deny", rules(&["DELETE"]));
    deny["objectSelector"] = own.clone();
    extension.register(VALIDATING_WEBHOOKS, "deny", vec![deny]).await?;
    let mut change = extension.webhook("change", "set/labels/changed/yes", rules(&["CREATE"]));
    change["objectSelector"] = own;
    extension.register(MUTATING_WEBHOOKS, "change", vec![change]).await?;
    for kind in kinds {
        let dummy = extension.configuration("dummy", Vec::new());
        let created = cluster.of(kind).create(&dummy).await?;
        must(created["metadata"]["labels"]["changed"].is_null(), "a configuration MUST NOT be changed", &created)?;
        cluster.of(kind).delete(created["metadata"]["name"].as_str().unwrap_or_default()).await?;
    }
    Ok(())
}

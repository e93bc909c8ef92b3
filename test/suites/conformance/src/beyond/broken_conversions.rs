//! Failing conversion webhooks: requests for another version fail with the reason. The stored version and other kinds
//! are unaffected.

use anyhow::ensure;
use serde_json::json;

use crate::Cluster;
use crate::custom::{anything, define, definition, name, named, version};
use crate::extension::Extension;
use crate::kinds::{CONFIG_MAP, DEFINITION, Kind};
use crate::must::must_refuse;
use crate::wait::eventually;

tests!(broken_conversions: failures_are_told);

const KINDS: [Kind; 2] = [
    Kind::namespaced("broken.example.com/v1", "Stable", "stables"),
    Kind::namespaced("broken.example.com/v2", "Stable", "stables"),
];

async fn failures_are_told(cluster: &Cluster) -> anyhow::Result<()> {
    let extension = Extension::start(cluster).await?;
    let mut both = definition(cluster, KINDS[0], &anything());
    crate::samples::push(&mut both["spec"]["versions"], version("v2", &anything()));
    both["spec"]["conversion"] = json!({
        "strategy": "Webhook",
        "webhook": {"clientConfig": extension.client_config("/convert"), "conversionReviewVersions": ["v1"]},
    });
    define(cluster, KINDS[0], &both).await?;
    let [v1, v2] = KINDS.map(|kind| cluster.of(kind));
    v1.create(&named("one", json!({"hostPort": "a:1"}))).await?;
    eventually(async || v2.get("one").await.map(drop)).await?;
    for (steps, said) in [
        ("/convert/fail", "this webhook converts nothing"),
        ("/convert/garbage", "couldn't get version/kind; json parse error"),
        ("/convert/fewer", "returned 0 objects, expected 1"),
        ("/convert/rename", "must have the same name"),
    ] {
        let webhook = json!({"spec": {"conversion": {"webhook": {"clientConfig": extension.client_config(steps)}}}});
        cluster.of(DEFINITION).patch(&name(KINDS[0]), &webhook).await?;
        eventually(async || {
            let refusal = must_refuse(v2.get("one").await, 500, steps)?;
            for expected in ["conversion webhook for broken.example.com/v1, Kind=Stable", said] {
                ensure!(refusal.message.contains(expected), "{steps}: MUST say {expected:?}: {}", refusal.message);
            }
            Ok(())
        })
        .await?;
        v1.get("one").await?;
        cluster.of(CONFIG_MAP).list("").await?;
    }
    Ok(())
}

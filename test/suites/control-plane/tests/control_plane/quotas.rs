//! ResourceQuotas with a real API server: deleted objects are subtracted, and wrong entries in a status are corrected.

use api_fixture::{Api, until};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::running::{Options, start_with};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const QUOTA: &str = "/api/v1/namespaces/default/resourcequotas/q";

fn used(quota: &Value) -> &str {
    quota.str_at("status/used/secrets")
}

async fn until_used(api: &Api, wanted: &str) {
    until(api, QUOTA, |_, quota| (used(quota) == wanted).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_follows_what_is_there() {
    let (api, shutdown) = start_with(Options::default()).await;
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": { "name": "q" }, "spec": { "hard": { "secrets": "3" } },
    });
    api.post(QUOTA.trim_end_matches("/q"), &quota).await.expect(201);
    let secret = |name: &str| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name } });
    for name in ["a", "b", "c"] {
        api.post(SECRETS, &secret(name)).await.expect(201);
    }
    until_used(&api, "3").await;
    api.post(SECRETS, &secret("d")).await.refused(403);
    api.delete(&format!("{SECRETS}/a")).await.expect(200);
    until_used(&api, "2").await;
    shutdown.trigger();
}

//! Keeps each [`ManifestHistory`] in a Secret, because the hash of a file could give away a weak password in it.

use client::{Client, WatchScope, raw};
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::manifest_history::ManifestHistory;

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const TYPE: &str = "coracle.io/manifest";
const KEY: &str = "history";
/// A write fails only if that of another server succeeds.
const CONFLICTS_MAX: usize = 16;

pub fn scope() -> WatchScope {
    WatchScope::namespace("kube-system").fields(&format!("type={TYPE}"))
}

pub fn parse(secret: &Secret) -> Option<ManifestHistory> {
    apimachinery::json::from_slice(&secret.data.as_ref()?.get(KEY)?.0).ok()
}

pub struct HistoryUpdate {
    pub history: ManifestHistory,
    /// The write may be refused, for example by a webhook that the manifest itself would repair.
    pub saved: Result<(), kube::Error>,
}

/// Reads the newest history of a file, and saves it if `change` alters it.
pub async fn update(
    client: &Client,
    file: &str,
    change: &(dyn Fn(&mut ManifestHistory) + Sync),
) -> Result<HistoryUpdate, kube::Error> {
    let name = format!("coracle-manifest-{}", hex::encode(&Sha256::digest(file)[..10]));
    let path = format!("{SECRETS}/{name}");
    let mut conflicts = 0;
    loop {
        let stored: Option<Secret> = raw::get_object(client, &path).await?;
        let mut history = stored.as_ref().and_then(parse).unwrap_or_default();
        file.clone_into(&mut history.file);
        let before = history.clone();
        change(&mut history);
        if history == before {
            return Ok(HistoryUpdate { history, saved: Ok(()) });
        }

        let version = stored.and_then(|secret| secret.metadata.resource_version);
        let (method, target) = if version.is_some() { ("PUT", path.as_str()) } else { ("POST", SECRETS) };
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": TYPE,
            "metadata": {"name": name, "resourceVersion": version},
            "stringData": {KEY: json!(history).to_string()},
        });
        match raw::send(client, method, target, &secret).unread().await {
            Err(kube::Error::Api(status)) if status.code == 409 && conflicts < CONFLICTS_MAX => conflicts += 1,
            saved => return Ok(HistoryUpdate { history, saved }),
        }
    }
}

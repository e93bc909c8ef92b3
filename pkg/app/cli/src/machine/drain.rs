//! Cordons and drains a node for a command.

use std::time::Duration;

use client::{Api, Client};
use drain::DrainError;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::volume::cluster::explain;

pub async fn set_cordoned(client: &Client, node: &str, is_cordoned: bool) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({"spec": {"unschedulable": is_cordoned}}));
    Api::<Node>::all(client.clone()).patch(node, &PatchParams::default(), &patch).unread().await.map_err(explain)
}

pub async fn evict_all(client: &Client, node: &str, patience: Duration) -> anyhow::Result<()> {
    match drain::run(client, node, patience, |pods| eprintln!("Waiting for these pods to end: {}", pods.join(", ")))
        .await
    {
        Err(DrainError::Request(error)) => Err(explain(*error)),
        outcome => Ok(outcome?),
    }
}

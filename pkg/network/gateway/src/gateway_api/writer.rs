//! Writes statuses. Every server's gateway does: a patch names the version that it is for, so only the first succeeds,
//! and the others see that nothing is left to do.

use std::convert::Infallible;

use client::Client;
use http::Request;
use http::header::CONTENT_TYPE;
use serde_json::Value;
use tokio::sync::watch;

use super::Patches;
use super::statuses::StatusPatch;
use crate::writes::{RETRY, StatusWrites};

/// Sends the patches as they come.
pub async fn run(client: Client, mut patches: watch::Receiver<Patches>) -> Result<(), Infallible> {
    let mut writes = StatusWrites::default();
    loop {
        let current = patches.borrow_and_update().clone();
        writes.forget_old();
        let mut is_done = true;
        for patch in current.iter() {
            is_done &= writes.write(&patch.path, &patch.body["status"], send(&client, patch)).await;
            // Those that are left may be out of date.
            if patches.has_changed().unwrap_or_default() {
                break;
            }
        }
        tokio::select! {
            changed = patches.changed() => if changed.is_err() {
                // The gateway ends, and this task with it.
                std::future::pending::<()>().await;
            },
            () = tokio::time::sleep(RETRY), if !is_done => {}
        }
    }
}

async fn send(client: &Client, patch: &StatusPatch) -> Result<(), kube::Error> {
    let request = Request::patch(format!("{}?fieldManager=coracle-gateway", patch.path))
        .header(CONTENT_TYPE, "application/merge-patch+json")
        .body(patch.body.to_string().into_bytes());
    client::request::<Value>(client, request.map_err(kube::Error::HttpError)?).unread().await
}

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
    let mut last = String::new();
    loop {
        let current = patches.borrow_and_update().clone();
        writes.forget_old();
        let mut is_done = true;
        for patch in in_turn(&current, &last) {
            last.clone_from(&patch.path);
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

/// A round goes on behind the `last` path of the one before. Otherwise an object that keeps changing would always be first.
fn in_turn<'a>(patches: &'a [StatusPatch], last: &str) -> Vec<&'a StatusPatch> {
    let mut patches = Vec::from_iter(patches);
    patches.sort_by_key(|&patch| (patch.path.as_str() <= last, patch.path.as_str()));
    patches
}

async fn send(client: &Client, patch: &StatusPatch) -> Result<(), kube::Error> {
    let request = Request::patch(format!("{}?fieldManager=coracle-gateway", patch.path))
        .header(CONTENT_TYPE, "application/merge-patch+json")
        .body(patch.body.to_string().into_bytes());
    client::request::<Value>(client, request.map_err(kube::Error::HttpError)?).unread().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_keeps_changing_lets_the_others_have_their_turn() {
        let patches = ["b", "a", "c"].map(|path| StatusPatch { path: path.to_owned(), body: Value::Null });
        let order = |last| String::from_iter(in_turn(&patches, last).iter().map(|patch| patch.path.as_str()));
        assert_eq!(["", "a", "b", "c"].map(order), ["abc", "bca", "cab", "abc"]);
    }
}

//! Notices that the server has lost what it knew about this node, as when a snapshot is restored.

use std::sync::Arc;

use client::{Handler, Informer, ObjectChange};
use k8s_openapi::api::core::v1::Node;
use kube::api::ObjectMeta;
use tokio::sync::Notify;

/// Orders the versions of one object.
pub fn revision(metadata: &ObjectMeta) -> Option<u64> {
    metadata.resource_version.as_ref()?.parse().ok()
}

/// Notifies `lost` each time, until the result is dropped.
pub fn follow(node: &Informer<Node>, lost: Arc<Notify>) -> Handler<Node> {
    let mut last: Option<Arc<Node>> = None;
    node.handle(move |change| {
        if last.as_ref().is_some_and(|last| is_lost(&last.metadata, change)) {
            lost.notify_one();
        }
        last = change.latest().cloned();
    })
}

fn is_lost(last: &ObjectMeta, change: &ObjectChange<Node>) -> bool {
    match (&change.old, &change.new) {
        (_, Some(new)) => new.metadata.uid != last.uid || revision(&new.metadata) < revision(last),
        // A deletion has a revision of its own. A Node that a new list lacks keeps its last one.
        (old, None) => old.as_ref().is_some_and(|old| revision(&old.metadata) == revision(last)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_and_deletions_are_no_loss() {
        let node = |revision: u64| {
            let metadata = ObjectMeta { resource_version: Some(revision.to_string()), ..ObjectMeta::default() };
            Arc::new(Node { metadata, ..Node::default() })
        };
        for (old, new, lost) in [(10, Some(11), false), (11, None, false), (10, Some(9), true), (10, None, true)] {
            let change = ObjectChange { key: client::ObjectKey::default(), old: Some(node(old)), new: new.map(node) };
            assert_eq!(is_lost(&node(10).metadata, &change), lost, "{old} {new:?}");
        }
    }
}

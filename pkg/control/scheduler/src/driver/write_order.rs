//! Keeps the concurrent writes about one object in the order of their decisions.
//!
//! The scheduler says each thing once. If an older write arrived last, its condition would stay.

use std::collections::HashMap;

use client::ObjectKey;
use tokio::sync::watch;

/// The latest write about each object holds the receiver of its channel.
#[derive(Default)]
pub(super) struct WriteOrder(HashMap<ObjectKey, watch::Sender<()>>);

impl WriteOrder {
    /// Waits for the writes that were queued before this call.
    pub fn written(&self, key: &ObjectKey) -> impl Future<Output = ()> + use<> {
        let latest = self.0.get(key).cloned();
        async move {
            if let Some(latest) = latest {
                latest.closed().await;
            }
        }
    }

    /// Makes `write` wait for the earlier writes about the object.
    pub fn queue<F: Future>(&mut self, key: ObjectKey, write: F) -> impl Future<Output = F::Output> + use<F> {
        let earlier = self.written(&key);
        let (latest, under_way) = watch::channel(());
        self.0.insert(key, latest);
        async move {
            earlier.await;
            let outcome = write.await;
            drop(under_way);
            outcome
        }
    }

    pub fn remove(&mut self, key: &ObjectKey) {
        self.0.remove(key);
    }
}

//! Changes of objects that the next update of the gateway takes into account.

use std::collections::HashSet;
use std::sync::Arc;

use client::{Cached, Handler, Informer, ObjectChange, ObjectKey};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// What has changed since the last update.
#[derive(Default)]
pub struct ObjectChanges {
    /// Something that any route can depend on.
    pub routes: bool,
    /// The namespaces whose Ingresses or Secrets have changed.
    pub namespaces: HashSet<String>,
    /// NetworkPolicies, which only references to other namespaces depend on.
    pub policies: bool,
    /// Ports or addresses of Services, which only Gateways depend on.
    pub service_ports: bool,
    /// The namespaces with other labels, which only the routes in them depend on.
    pub relabelled: HashSet<String>,
    /// The Services that have come or gone, or have other ports or annotations.
    pub redefined: HashSet<ObjectKey>,
    pub services: HashSet<ObjectKey>,
}

#[derive(Default)]
pub struct PendingChanges {
    changes: Mutex<ObjectChanges>,
    notify: Notify,
}

impl PendingChanges {
    pub fn add(&self, change: impl FnOnce(&mut ObjectChanges)) {
        change(&mut self.changes.lock());
        self.notify.notify_one();
    }

    /// Waits for a change.
    pub async fn changed(&self) {
        self.notify.notified().await;
    }

    pub fn take(&self) -> ObjectChanges {
        std::mem::take(&mut *self.changes.lock())
    }
}

/// Calls `note` with each change of a kind, so that the next update knows about it.
pub fn on_change<T: Cached>(
    informer: &Informer<T>,
    pending: &Arc<PendingChanges>,
    note: impl Fn(&mut ObjectChanges, &ObjectChange<T>) + Send + 'static,
) -> Handler<T> {
    let pending = pending.clone();
    informer.handle(move |change| pending.add(|changes| note(changes, change)))
}

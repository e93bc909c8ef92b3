//! `kubectl delete node` of a server also removes it from the members of the store.

use client::{Api, Client, Informers, WatchScope};
use component_base::Shutdown;
use component_base::task::supervise;
use k8s_openapi::api::core::v1::Node;
use storage::Storage;

use crate::local_node::CONTROL_PLANE_LABEL;

/// Watches Nodes until shutdown.
pub fn start(client: Client, storage: Storage, shutdown: &Shutdown) {
    let informers = Informers::new(client, shutdown.clone());
    supervise("server removal", shutdown, move || follow(informers.clone(), storage.clone()));
}

async fn follow(informers: Informers, storage: Storage) -> anyhow::Result<()> {
    let nodes = Api::<Node>::all(informers.client().clone());
    let mut changes = informers.get::<Node>(WatchScope::all().labels(CONTROL_PLANE_LABEL)).subscribe();
    while let Some(change) = changes.next().await {
        // A Node also leaves this watch when it loses the label.
        if change.new.is_none() && nodes.get_opt(change.key.name.as_str()).await?.is_none() {
            membership::members::remove_with_node(&storage, change.key.name.as_str()).await?;
        }
    }
    Ok(())
}

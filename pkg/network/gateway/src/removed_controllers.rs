//! Clears the addresses that an uninstalled Traefik or ingress-nginx has left in its Ingresses, so that the gateway stands in
//! again. It clears each Ingress once: a controller that runs on without its class writes its addresses again, and keeps them.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use client::{Client, Informers, Store, WatchScope, raw};
use component_helpers::ingress_classes::{AbsentController, IngressClass};
use gateway_proxy::types::Ingress;
use serde_json::json;

use crate::writes::{RETRY, report};

pub async fn run(informers: Informers) -> Result<(), Infallible> {
    let ingresses = informers.get::<Ingress>(WatchScope::all());
    let classes = informers.get::<IngressClass>(WatchScope::all());
    let mut changes = classes.subscribe();
    tokio::join!(ingresses.synced(), classes.synced());

    // The Ingresses that may have to be cleared, each with the class that has gone.
    let mut uncleared = HashMap::new();
    loop {
        tokio::select! {
            change = changes.next() => {
                let Some(change) = change else { return Ok(()) };
                let (Some(removed), None) = (change.old, change.new) else { continue };
                let all = ingresses.store().list();
                let left = all.iter().filter(|ingress| is_left_behind(ingress, &removed, &classes.store()));
                uncleared.extend(left.map(|ingress| (ingress.metadata.key(), removed.clone())));
            }
            () = tokio::time::sleep(RETRY), if !uncleared.is_empty() => {}
        }

        for (key, removed) in std::mem::take(&mut uncleared) {
            let current = ingresses.store().get_key(&key);
            if let Some(ingress) = current.filter(|ingress| is_left_behind(ingress, &removed, &classes.store()))
                && let Err(error) = clear(informers.client(), &ingress).await
            {
                report(&format!("the status of the Ingress {key}, whose controller is gone"), &error);
                uncleared.insert(key, removed);
            }
        }
    }
}

async fn clear(client: &Client, ingress: &Ingress) -> Result<(), kube::Error> {
    let key = ingress.metadata.key();
    let path = format!("/apis/networking.k8s.io/v1/namespaces/{}/ingresses/{}/status", key.namespace, key.name);
    let metadata = json!({"resourceVersion": ingress.metadata.resource_version});
    let patch = json!({"metadata": metadata, "status": {"loadBalancer": {"ingress": []}}});
    match raw::send(client, "PATCH", &path, &patch).unread().await {
        // Another server was faster, or the controller still writes.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        outcome => outcome,
    }
}

fn is_left_behind(ingress: &Ingress, removed: &Arc<IngressClass>, classes: &Store<IngressClass>) -> bool {
    let is_absent_among = |classes: &[Arc<IngressClass>]| {
        AbsentController::find(classes).iter().any(|one| ingress.class().is_some_and(|class| class == one.class()))
    };
    let remaining = classes.list();
    let before = [remaining.as_slice(), std::slice::from_ref(removed)].concat();

    ingress.has_foreign_status() && is_absent_among(&remaining) && !is_absent_among(&before)
}

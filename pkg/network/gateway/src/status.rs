//! Tells users where their Ingresses are served: at the load balancer of the gateway's Service, at the servers' virtual
//! address, or at those of their nodes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use client::{Api, Client, Informer, Informers, ObjectKey, WatchScope};
use component_helpers::ingress_classes::{GATEWAY_MANAGER as MANAGER, IngressClass};
use component_helpers::meta::DetailedMeta;
use component_helpers::nodes::Node;
use gateway_proxy::types::{Ingress, Service};
use k8s_openapi::api::networking::v1::Ingress as ApiIngress;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::class::{IngressDialect, OwnClasses};
use crate::own_service;
use crate::writes::{RETRY, StatusWrites};

/// Keeps the status of all own Ingresses up to date.
pub async fn run(informers: Informers, virtual_address: Option<IpAddr>) -> Result<(), Infallible> {
    let ingresses = informers.get::<Ingress>(WatchScope::all());
    let classes = informers.get::<IngressClass>(WatchScope::all());
    tokio::join!(ingresses.synced(), classes.synced());
    wait_for_own(&ingresses, &classes).await;
    let nodes = informers.get::<Node>(own_service::gateway_nodes());
    let service = own_service::informer(&informers);
    let mut changes = (ingresses.subscribe(), classes.subscribe(), nodes.subscribe(), service.subscribe());
    tokio::join!(nodes.synced(), service.synced());
    let mut writes = StatusWrites::default();
    // `None` stands for all Ingresses.
    let mut changed: Option<Vec<ObjectKey>> = None;
    loop {
        while let Some(change) = changes.0.try_next() {
            changed.iter_mut().for_each(|keys| keys.push(change.key.clone()));
        }
        while changes.1.try_next().is_some() || changes.2.try_next().is_some() || changes.3.try_next().is_some() {
            changed = None;
        }
        let addresses = find_published_addresses(&service, &nodes.store().list(), virtual_address);
        let classes_of_ours = OwnClasses::find(&classes.store().list());
        let all = match changed {
            // Without a node, no address is better known than the old ones.
            _ if addresses.is_empty() => Vec::new(),
            Some(keys) => keys.iter().filter_map(|key| ingresses.store().get_key(key)).collect(),
            None => ingresses.store().list(),
        };
        writes.forget_old();
        let mut is_done = true;
        let none = BTreeSet::new();
        for ingress in all.iter().filter(|ingress| classes_of_ours.include(ingress) || was_stood_in_for(ingress)) {
            let wanted = if classes_of_ours.include(ingress) { &addresses } else { &none };
            is_done &= update(informers.client(), ingress, wanted, &mut writes).await;
        }
        changed = tokio::select! {
            change = changes.0.next() => change.filter(|_| is_done).map(|change| vec![change.key]),
            _ = changes.1.next() => None,
            _ = changes.2.next() => None,
            _ = changes.3.next() => None,
            () = tokio::time::sleep(RETRY), if !is_done => None,
        };
    }
}

/// Waits until there is an Ingress to serve: before, nobody needs the nodes' addresses.
async fn wait_for_own(ingresses: &Informer<Ingress>, classes: &Informer<IngressClass>) {
    let mut changes = (ingresses.subscribe(), classes.subscribe());
    loop {
        let own = OwnClasses::find(&classes.store().list());
        if ingresses.store().list().iter().any(|ingress| own.include(ingress) || was_stood_in_for(ingress)) {
            return;
        }
        tokio::select! {
            _ = changes.0.next() => {}
            _ = changes.1.next() => {}
        }
    }
}

/// The external addresses of the nodes, or the internal ones of nodes without.
pub fn find_addresses(nodes: &[Arc<Node>]) -> BTreeSet<String> {
    let kind =
        |node: &Node| if node.status.addresses_of("ExternalIP").next().is_some() { "ExternalIP" } else { "InternalIP" };
    nodes.iter().flat_map(|node| node.status.addresses_of(kind(node))).cloned().collect()
}

/// The addresses that clients should use. Those of a load balancer come first.
pub fn find_published_addresses(
    service: &Informer<Service>,
    nodes: &[Arc<Node>],
    virtual_address: Option<IpAddr>,
) -> BTreeSet<String> {
    let balanced = own_service::balanced_addresses(service);
    if balanced.is_empty() { find_live_addresses(nodes, virtual_address) } else { balanced }
}

/// The addresses of the Ready nodes, or of all if none is. The virtual address replaces
/// those of its family.
fn find_live_addresses(nodes: &[Arc<Node>], virtual_address: Option<IpAddr>) -> BTreeSet<String> {
    let ready: Vec<_> = nodes.iter().filter(|node| own_service::can_serve(node)).cloned().collect();
    let mut addresses = find_addresses(if ready.is_empty() { nodes } else { &ready });
    if let Some(shared) = virtual_address {
        addresses.retain(|address| address.contains(':') != shared.is_ipv6());
        addresses.insert(shared.to_string());
    }
    addresses
}

/// Returns false if it has to be tried again.
async fn update(client: &Client, ingress: &Ingress, addresses: &BTreeSet<String>, writes: &mut StatusWrites) -> bool {
    let current = ingress.status.load_balancer.ingress.iter().map(|address| &address.ip);
    if current.eq(addresses) || ingress.has_foreign_status() {
        return true;
    }
    let DetailedMeta { namespace, name, resource_version, .. } = &ingress.metadata;
    let wanted: Vec<_> = addresses.iter().map(|ip| json!({ "ip": ip })).collect();
    let status = json!({ "loadBalancer": { "ingress": wanted } });
    let patch = Patch::Merge(json!({ "metadata": { "resourceVersion": resource_version }, "status": status }));
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let api: Api<ApiIngress> = Api::namespaced(client.clone(), namespace);
    writes
        .write(&format!("Ingress {namespace}/{name}"), &status, api.patch_status(name, &parameters, &patch).unread())
        .await
}

/// Whether the gateway has given its addresses to an Ingress of another controller's class. It takes them back when that
/// controller arrives, whose Service then gets the ports 80 and 443.
fn was_stood_in_for(ingress: &Ingress) -> bool {
    ingress.metadata.has_status_manager(MANAGER)
        && ingress.class().is_some_and(|class| IngressDialect::of_undefined(class).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_live_addresses() {
        let nodes = [(1, "True"), (2, "Unknown")].map(|(number, ready)| -> Arc<Node> {
            let addresses =
                ["10.0.0.", "fd00::"].map(|net| json!({ "type": "InternalIP", "address": format!("{net}{number}") }));
            let status = json!({ "addresses": addresses, "conditions": [{ "type": "Ready", "status": ready }] });
            Arc::new(serde_json::from_value(json!({ "status": status })).unwrap())
        });
        let live = |nodes, shared: &str| Vec::from_iter(find_live_addresses(nodes, shared.parse().ok()));
        assert_eq!(live(&nodes, ""), ["10.0.0.1", "fd00::1"]);
        assert_eq!(live(&nodes[1..], ""), ["10.0.0.2", "fd00::2"]);
        assert_eq!(live(&nodes, "10.0.0.9"), ["10.0.0.9", "fd00::1"]);
    }

    #[test]
    fn addresses_of_others_stay() {
        let ingress = |ip: &[&str], manager: &str| -> Ingress {
            let addresses: Vec<_> = ip.iter().map(|ip| json!({ "ip": ip })).collect();
            serde_json::from_value(json!({
                "metadata": { "managedFields": [{ "manager": manager, "subresource": "status" }] },
                "status": { "loadBalancer": { "ingress": addresses } },
            }))
            .unwrap()
        };
        assert!(ingress(&["192.0.2.1"], "other").has_foreign_status());
        assert!(!ingress(&["192.0.2.1"], MANAGER).has_foreign_status());
        assert!(!ingress(&[], "other").has_foreign_status());
    }

    #[test]
    fn external_addresses_come_first() {
        let node = |addresses: &[(&str, &str)]| -> Arc<Node> {
            let addresses: Vec<_> = addresses.iter().map(|(k, a)| json!({ "type": k, "address": a })).collect();
            Arc::new(serde_json::from_value(json!({ "status": { "addresses": addresses } })).unwrap())
        };
        let nodes = [
            node(&[("InternalIP", "10.0.0.2"), ("Hostname", "a")]),
            node(&[("InternalIP", "10.0.0.1"), ("ExternalIP", "192.0.2.1")]),
        ];
        assert_eq!(find_addresses(&nodes).into_iter().collect::<Vec<_>>(), ["10.0.0.2", "192.0.2.1"]);
    }
}

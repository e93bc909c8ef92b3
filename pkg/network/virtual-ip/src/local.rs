//! The addresses of Services with `externalTrafficPolicy: Local`. Only a node with a pod can serve them, so, as in
//! MetalLB's layer 2 mode, such a node answers for them instead of a server.
//!
//! Each node decides by itself: of the nodes with a ready endpoint that it can reach, the first by name answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use client::{Informers, ObjectChange, WatchScope};
use component_base::task::supervise;
use component_base::{Shutdown, lasting};
use component_helpers::services::EndpointSlice;
use futures::future::BoxFuture;
use netlink::Netlink;
use reachability::{Peers, UnreachablePeers};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::announcer::VipAnnouncer;
use crate::holders::Service;
use crate::neighbours::{LinkMessage, NeighborSockets};
use crate::schedule::ArpResponder;
use crate::{Error, place};

#[derive(Clone)]
pub struct LocalConfig {
    /// Lists and watches Services and EndpointSlices.
    pub informers: Informers,
    pub node_name: String,
    /// Its interface serves the addresses that are in no network of this machine.
    pub node_address: IpAddr,
    pub peers: Peers,
}

/// Answers for the addresses of this node's pods until `shutdown`.
pub fn run_local(config: LocalConfig, shutdown: Shutdown) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let services = config.informers.get::<Service>(WatchScope::all().fields("spec.type=LoadBalancer"));
        let slices = config.informers.get::<EndpointSlice>(WatchScope::all());
        let changed = Arc::new(Notify::new());
        let _services = services.handle({
            let changed = changed.clone();
            move |_: &ObjectChange<Service>| changed.notify_one()
        });
        let _slices = slices.handle({
            let changed = changed.clone();
            let services = services.store();
            move |change: &ObjectChange<EndpointSlice>| {
                let mut names = change.old.iter().chain(&change.new).filter_map(|slice| slice.service());
                if names.any(|name| services.get(&change.key.namespace, name).is_some()) {
                    changed.notify_one();
                }
            }
        });
        let mut unreachable = config.peers.subscribe();
        let mut answering = BTreeMap::<_, Shutdown>::new();
        loop {
            let mut wanted = BTreeSet::new();
            for service in services.store().list() {
                for address in service.local_addresses() {
                    let nodes = find_candidates(&service, &slices.store().list(), &unreachable.borrow());
                    // Other candidates start the announcements again: one of them may have answered during a partition.
                    wanted.extend((nodes.first() == Some(&config.node_name)).then_some((address, nodes)));
                }
            }
            answering.extract_if(.., |key, _| !wanted.contains(key)).for_each(|(_, stop)| stop.trigger());
            for key in wanted {
                answering.entry(key).or_insert_with_key(|&(address, _)| {
                    let stop = shutdown.child();
                    supervise("load balancer address", &stop, move || answer_for(address, config.node_address));
                    stop
                });
            }
            tokio::select! {
                () = shutdown.triggered() => return,
                () = changed.notified() => {}
                Ok(()) = unreachable.changed() => {}
            }
        }
    })
}

/// The nodes that could serve the Service's clients.
fn find_candidates(
    service: &Service,
    slices: &[Arc<EndpointSlice>],
    unreachable: &UnreachablePeers,
) -> BTreeSet<String> {
    let own = slices.iter().filter(|slice| {
        slice.metadata.namespace == service.metadata.namespace && slice.service() == Some(&service.metadata.name)
    });
    let ready = own.flat_map(|slice| &slice.endpoints).filter(|endpoint| endpoint.is_ready());
    let nodes = ready.map(|endpoint| &endpoint.node_name);
    nodes.filter(|name| !name.is_empty() && !unreachable.has_node(name)).cloned().collect()
}

async fn answer_for(address: IpAddr, node_address: IpAddr) -> Result<(), Error> {
    let netlink = Netlink::open()?;
    let link = place::find_link_of_node(&netlink, address, node_address).await?;
    let mac = link.mac.ok_or_else(|| Error::NoHardwareAddress(link.name.clone()))?;
    let failed = |source| Error::Packets { interface: link.name.clone(), source };
    let neighbours = NeighborSockets::open(&link, mac).map_err(failed)?;
    let mut announcer = VipAnnouncer::new(&netlink, &link, &neighbours);
    announcer.set([(address, ArpResponder::Us)].into(), |_| true).await;
    let mut questions = lasting::questions();
    loop {
        announcer.announce_due().await;
        let next = announcer.next_due();
        tokio::select! {
            Ok(()) = questions.changed() => announcer.look_for_rivals().await,
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
            message = neighbours.next() => if let LinkMessage::Neighbour(heard) = message.map_err(failed)? {
                announcer.note_claim(&heard, false);
                announcer.respond(&heard, false).await;
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_reachable_node_with_a_ready_pod_answers_for_the_addresses_in_the_condition() {
        let status = json!({
            "loadBalancer": { "ingress": [{ "ip": "192.0.2.10" }, { "ip": "192.0.2.105" }] },
            "conditions": [{ "type": "coracle.io/AnnouncedLocally", "message": "192.0.2.105,192.0.2.106" }],
        });
        let service: Service = from_value(json!({ "metadata": { "name": "web" }, "status": status })).unwrap();
        assert_eq!(Vec::from_iter(service.local_addresses()), [IpAddr::from([192, 0, 2, 105])]);
        let slices = [("other", "a", true), ("web", "b", false), ("web", "c", true), ("web", "d", true)];
        let slices = slices.map(|(service, node, ready)| {
            let metadata = json!({ "labels": { "kubernetes.io/service-name": service } });
            let endpoint = json!({ "nodeName": node, "conditions": { "ready": ready } });
            Arc::new(from_value(json!({ "metadata": metadata, "endpoints": [endpoint] })).unwrap())
        });
        let unreachable = UnreachablePeers::new(["c".to_owned()], []);
        assert_eq!(Vec::from_iter(find_candidates(&service, &slices, &unreachable)), ["d"]);
    }
}

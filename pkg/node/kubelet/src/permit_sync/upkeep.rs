//! Keeps the guard alive and informed, wakes the workers of pods whose permits change, and forgets pods that are gone.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use client::{Informer, Informers, ObjectChange, ServerList};
use failover::permit::{self, PermitRecord, PermitState};
use guard::Request;
use k8s_openapi::api::core::v1::{Node, Pod};
use kubelet_base::pod::PodExt as _;
use kubelet_base::warn_once;
use tokio::sync::Notify;

use super::arrange::write;
use super::restored::wait_ahead;
use crate::bound_pod::BoundPod;
use crate::kubelet::Kubelet;
use crate::permits::{Error, PermitManager};
use crate::shutdown;

const RETRY: Duration = Duration::from_secs(1);

/// Runs until dropped.
pub async fn run(kubelet: Arc<Kubelet>) {
    let Kubelet { permits: Some(permits), informers: Some(informers), node: Some(node), bound: Some(pods), .. } =
        &*kubelet
    else {
        return std::future::pending().await;
    };
    let changed = Arc::new(Notify::new());
    let _nodes = node.handle({
        let kubelet = kubelet.clone();
        let changed = changed.clone();
        move |change: &ObjectChange<Node>| {
            let state = |node: &Arc<Node>| (PermitRecord::of(&node.metadata), permit::is_disarmed(node));
            if change.old.as_ref().map(state) != change.new.as_ref().map(state) {
                kubelet.pods().iter().filter(|pod| permit::is_asked(pod)).for_each(|pod| kubelet.notify(pod.uid()));
                changed.notify_one();
            }
        }
    });
    let _pods = pods.handle({
        let changed = changed.clone();
        move |change: &ObjectChange<BoundPod>| {
            if change.old.as_ref().and_then(|pod| pod.live()).is_some_and(|pod| permit::is_asked(pod)) {
                changed.notify_one();
            }
        }
    });
    tokio::join!(
        permits.guard.watch(),
        wait_ahead(&kubelet, permits, node),
        inform_guard(&kubelet, permits, informers),
        wake_workers(&kubelet, permits, &changed),
        keep_tidy(&kubelet, permits, pods, &changed),
    );
}

/// Gives the guard the current servers and CAs.
async fn inform_guard(kubelet: &Kubelet, permits: &PermitManager, informers: &Informers) {
    permits.is_needed.cancelled().await;
    let access = &permits.settings.access;
    let servers = ServerList::new(&access.server, Some(permits.directory().servers()));
    let authorities = async {
        let mut changes = access.authorities.changes();
        loop {
            if let Err(error) = permits.save_guard_settings(&kubelet.config.node_name) {
                warn_once!((), error, "cannot save the guard's settings, retrying");
                tokio::time::sleep(RETRY).await;
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    };
    let (Ok(()), ()) = tokio::join!(client::balanced::follow(servers, informers.clone()), authorities);
}

async fn wake_workers(kubelet: &Kubelet, permits: &PermitManager, changed: &Notify) {
    let mut pods = permits.guard.pods();
    let mut before = BTreeMap::new();
    loop {
        let now = pods.borrow_and_update().clone();
        let all = before.keys().chain(now.keys());
        all.filter(|uid| before.get(*uid) != now.get(*uid)).for_each(|uid| kubelet.notify(uid));
        before = now;
        changed.notify_one();
        if pods.changed().await.is_err() {
            return;
        }
    }
}

async fn keep_tidy(kubelet: &Kubelet, permits: &PermitManager, pods: &Informer<BoundPod>, changed: &Notify) {
    pods.synced().await;
    loop {
        match tidy(kubelet, permits, pods).await {
            Ok(()) => changed.notified().await,
            Err(error) => {
                if !error.is_expected() {
                    warn_once!((), error, "cannot remove the permits of pods that have ended, retrying");
                }
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// Takes pods that have ended, or that were deleted while Coracle was away, from the guard and the record.
async fn tidy(kubelet: &Kubelet, permits: &PermitManager, pods: &Informer<BoundPod>) -> Result<(), Error> {
    let _turn = permits.turn.lock().await;
    let bound = pods.store().list();
    let covered: Vec<String> = permits.guard.pods().borrow().keys().cloned().collect();
    for uid in covered.into_iter().filter(|uid| !kubelet.has_worker(uid) && bound.iter().all(|pod| pod.uid != *uid)) {
        permits.ask(Request::Leave(uid)).await?;
    }
    // A pod that starts again with the machine never becomes terminal. It keeps its entry until the guard lets it go.
    let is_ending = |pod: &Pod| kubelet.is_going_down() && shutdown::plan::returns(pod, kubelet.is_pausing());
    let live = bound.iter().filter_map(|pod| pod.live());
    let asking: HashSet<&str> =
        live.filter(|pod| permit::is_asked(pod) && !is_ending(pod)).map(|pod| pod.uid()).collect();
    if asking.is_empty() {
        permits.guard.dismiss().await;
    }
    let (Some(client), Some(node)) = (&kubelet.config.client, kubelet.own_node()) else { return Ok(()) };
    let Some(found) = PermitRecord::of(&node.metadata).filter(|record| record.state == PermitState::Granted) else {
        return Ok(());
    };
    let mut record = found.clone();
    record.retain(|uid| asking.contains(uid) || permits.status(uid).is_some());
    // A pod that is not listed yet needs the record for its first permit.
    let record = Some(record).filter(|record| !record.is_empty() || !asking.is_empty());
    if record != Some(found) {
        write(client, &node.metadata, record.as_ref()).await?;
    }
    Ok(())
}

//! The garbage collector deletes objects that have lost all their owners, in the order chosen by whoever deleted the
//! owner. Follows `k8s.io/kubernetes/pkg/controller/garbagecollector`.
//! See <https://kubernetes.io/docs/concepts/architecture/garbage-collection/>.
//!
//! The graph is fed by watches and may lag. So before anything is deleted, the object and each of its owners are read
//! live and compared by UID.

mod collect;
mod graph;
mod monitor;
mod monitors;

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use client::{Client, WatchScope, WorkQueue};
use parking_lot::Mutex;

use self::graph::{GcWork, ObservedObject, OwnerGraph, Uid, group_of};
use self::monitor::RestMapper;
use self::monitors::ResourceMonitors;
use crate::discovery::{DiscoveredResource, ResourceChanges, ServedResources};
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error};

const WORKERS: usize = 20;
/// Cache of owners known to be gone, so that 1,000 dependents do not each cause a request.
const ABSENT_MAX: usize = 500;
/// How long startup waits for all kinds to be listed. A kind whose server is down must not delay the others.
const FIRST_LISTS: Duration = Duration::from_secs(30);

/// State shared by the workers and the monitors.
pub(super) struct GarbageCollector {
    client: Client,
    recorder: client::Recorder,
    graph: Mutex<OwnerGraph>,
    mapper: RestMapper,
    absent: Mutex<(HashSet<Uid>, VecDeque<Uid>)>,
    delete: WorkQueue<Uid>,
    orphan: WorkQueue<Uid>,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let collector = Arc::new(GarbageCollector {
        client: context.client.clone(),
        recorder: context.recorder.clone(),
        graph: Mutex::new(OwnerGraph::default()),
        mapper: RestMapper::default(),
        absent: Mutex::default(),
        delete: WorkQueue::new("garbage_collector_attempt_to_delete"),
        orphan: WorkQueue::new("garbage_collector_attempt_to_orphan"),
    });
    let mut tasks = ControllerTasks::new();
    let mut served = ServedResources::new(&context).await?;
    let mut monitors = ResourceMonitors::new(context.clone(), collector.clone());
    monitors.refresh(&served, &ResourceChanges { came: served.now().resources.clone(), gone: Vec::new() });
    pods.synced().await;
    tasks.feed_with(&pods, &collector, monitor::pod_changed);
    // With a part of the graph missing, a foreground deletion could end too early.
    if tokio::time::timeout(FIRST_LISTS, monitors.synced()).await.is_err() {
        tracing::warn!("cannot list all kinds; collecting garbage without them");
    }
    tracing::debug!(objects = collector.graph.lock().len(), "owner graph is complete");
    tasks.spawn(async move {
        loop {
            let changes = served.changed().await;
            monitors.refresh(&served, &changes);
        }
    });
    tasks.work_with(
        "garbage_collector_attempt_to_delete",
        &collector.delete,
        WORKERS,
        &collector,
        |c, uid| async move { c.attempt_to_delete(uid).await },
    );
    tasks.work_with(
        "garbage_collector_attempt_to_orphan",
        &collector.orphan,
        WORKERS,
        &collector,
        |c, uid| async move { c.attempt_to_orphan(uid).await },
    );
    tasks.run(&context).await
}

impl GarbageCollector {
    fn seen(&self, api_version: &str, kind: &str, seen: ObservedObject) {
        let work = self.graph.lock().upsert(api_version, kind, seen);
        self.enqueue(work);
    }

    fn of_kind(&self, api_version: &str, kind: &str) -> Vec<Uid> {
        self.graph.lock().of_kind(group_of(api_version), kind)
    }

    /// Rechecks owners of these kinds, which could not be found while the kinds were not served.
    fn kinds_came(&self, kinds: &HashSet<(&str, &str)>) {
        let named = self.graph.lock().only_named(kinds);
        named.into_iter().for_each(|uid| self.delete.add(uid));
    }

    /// A definition is deleted after all objects of its kind, so remaining ones are gone even if no event said so.
    fn definition_went(&self, resource: &DiscoveredResource) {
        let known = self.graph.lock().of_kind(&resource.group, &resource.kind);
        known.iter().for_each(|uid| self.removed(uid));
    }

    fn removed(&self, uid: &str) {
        let work = self.graph.lock().remove(uid);
        self.enqueue(work);
    }

    fn enqueue(&self, work: GcWork) {
        for uid in work.absent {
            self.note_absent(uid);
        }
        for uid in work.orphan {
            self.orphan.add(uid);
        }
        for uid in work.delete {
            self.delete.add(uid);
        }
    }

    fn note_absent(&self, uid: Uid) {
        let mut absent = self.absent.lock();
        let (set, order) = &mut *absent;
        if set.insert(uid.clone()) {
            order.push_back(uid);
            if order.len() > ABSENT_MAX
                && let Some(oldest) = order.pop_front()
            {
                set.remove(&oldest);
            }
        }
    }

    fn is_absent(&self, uid: &str) -> bool {
        self.absent.lock().0.contains(uid)
    }
}

#[cfg(test)]
mod tests;

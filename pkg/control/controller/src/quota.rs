//! Updates the status of ResourceQuotas: admission charges new objects, and this controller subtracts what was deleted
//! or has ended. Follows `k8s.io/kubernetes/pkg/controller/resourcequota`.
//!
//! An object and its charge are written in one transaction. So a count includes everything charged before the version
//! of the quota that it started from, and its write fails if anything was charged since. Other edits of a status, and
//! objects stored before their server knew the quota, are corrected by a recount some time after every change
//! ([`RECOUNT`]).
//!
//! A count reads no objects. The server gives their number, and [`measured`] has what each pod, Service and claim uses.
//! That cache is trusted while its number is the server's. If it is late all the same, its next change brings a recount.

mod measured;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::{Detail, ListWatchSource, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use component_base::task::spawn_in;
use component_helpers::meta::PartialObjectMetadata;
use futures::TryStreamExt as _;
use futures::stream::{BoxStream, StreamExt as _, unfold};
use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::ListParams;
use parking_lot::Mutex;
use pod_rules::Amounts;
use pod_rules::quota::{self, DEVICE_CLASSES, Kind, ObjectUsage, PODS, RESOURCE_CLAIMS, Recount};
use serde_json::Value;
use tokio::task::JoinSet;

use self::measured::UsageCache;
use crate::discovery::{DiscoveredResource, ResourceChanges, ServedResources};
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, is_not_found};
use crate::status::write_status;

const NAME: &str = "resourcequota_primary";
const WORKERS: usize = 5;
/// Delay between a change of a status and its recount, and thus the minimum interval between recounts.
const RECOUNT: Duration = Duration::from_secs(30);
const LATE_CACHE: Error = Error::Wait("the cache has to catch up");

/// A resource that is watched because some quota counts it.
struct Watched {
    cache: Option<Arc<dyn UsageCache>>,
    _task: JoinSet<()>,
}

struct ResourceQuotaController {
    queue: WorkQueue<ObjectKey>,
    quotas: Store<ResourceQuota>,
    served: Mutex<Vec<DiscoveredResource>>,
    watched: Mutex<HashMap<DiscoveredResource, Watched>>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let quotas = context.informers.get::<ResourceQuota>(WatchScope::all());
    quotas.synced().await;
    let mut served = ServedResources::new(&context).await?;
    let controller = Arc::new(ResourceQuotaController {
        queue: WorkQueue::new(NAME),
        quotas: quotas.store(),
        served: Mutex::new(served.now().resources.clone()),
        watched: Mutex::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed(&quotas, {
        let queue = controller.queue.clone();
        move |change: &ObjectChange<ResourceQuota>| {
            let spec = |quota: &Option<Arc<ResourceQuota>>| quota.as_ref().and_then(|quota| quota.spec.clone());
            // Charges by admission need no recount, but cannot be told from edits by anybody else.
            if change.old.is_none() || spec(&change.old) != spec(&change.new) {
                queue.add(change.key.clone());
            } else {
                queue.add_after(change.key.clone(), RECOUNT);
            }
        }
    });
    tasks.spawn({
        let controller = controller.clone();
        async move {
            loop {
                controller.kinds_changed(served.changed().await);
            }
        }
    });
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

impl ResourceQuotaController {
    fn enqueue_namespace(&self, namespace: &str) {
        for quota in self.quotas.list_namespace(namespace) {
            self.queue.add(ObjectKey::of(&*quota));
        }
    }

    fn enqueue_all(&self) {
        for quota in self.quotas.list() {
            self.queue.add(ObjectKey::of(&*quota));
        }
    }

    async fn sync(self: &Arc<Self>, key: ObjectKey) -> SyncResult {
        let Some(quota) = self.quotas.get_key(&key) else { return Ok(None) };
        if quota.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }
        let now = self.context.now().as_second();
        let (used, next_end) = self.count(&quota, now).await?;
        let status = ResourceQuotaStatus {
            hard: Some(quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default()),
            used: Some(used.into_iter().map(|(name, amount)| (name, Quantity(amount.to_string()))).collect()),
        };
        if !write_status(&self.context.client, &*quota, status).await? {
            self.confirm_version(&key, quota.metadata.resource_version.as_deref().unwrap_or("")).await?;
        }
        Ok(next_end.map(|at| Duration::from_secs(at.abs_diff(now) + 1)))
    }

    /// Returns the usage, and the next end of a pod's grace period, which changes it without an event.
    async fn count(self: &Arc<Self>, quota: &ResourceQuota, now: i64) -> Result<(Amounts, Option<i64>), Error> {
        let namespace = quota.metadata.namespace.as_deref().unwrap_or_default();
        let mut recount = Recount::new(&serde_json::to_value(quota)?, now);
        let mut ends = Vec::new();
        for (group, plural) in recount.resources() {
            let kind = (group.as_str(), plural.as_str());
            let Some(resource) = self.resource(kind).filter(|resource| resource.namespaced) else { continue };
            let Some(cache) = self.watch(&resource) else {
                recount.add_number(kind, self.number(&resource, namespace).await?);
                continue;
            };

            cache.synced().await;
            let number = self.number(&resource, namespace).await?;
            let usages = cache.in_namespace(namespace);
            if usages.len() != number {
                return Err(LATE_CACHE);
            }
            for (usage, times) in measured::distinct(&usages) {
                recount.add(usage, times);
                ends.extend(usage.ends_at.filter(|at| *at >= now));
            }
            if kind == RESOURCE_CLAIMS && recount.counts_extended() && !usages.is_empty() {
                recount.add_amounts(&self.extended_usage(namespace, &usages, now).await?, 1);
            }
        }
        Ok((recount.used(), ends.into_iter().min()))
    }

    async fn extended_usage(
        self: &Arc<Self>,
        namespace: &str,
        claims: &[Arc<ObjectUsage>],
        now: i64,
    ) -> Result<Amounts, Error> {
        let mut classes = Vec::new();
        if let Some(resource) = self.resource(DEVICE_CLASSES) {
            self.watch(&resource);
            classes = self.list(&resource.path(""), ListParams::default()).await?;
        }
        let pods = self.resource(PODS).and_then(|resource| self.watch(&resource));
        let find_pod = |name: &str, uid: &str| pods.as_ref()?.find(namespace, name, uid);
        Ok(quota::extended_usage(claims.iter().map(Arc::as_ref), &classes, find_pod, now))
    }

    /// The number of objects in a namespace, from the first page of their list. An aggregated API may need all pages.
    async fn number(&self, resource: &DiscoveredResource, namespace: &str) -> Result<usize, Error> {
        let parameters = ListParams::default().limit(1);
        let mut pages = client::pages(&self.context.client, &resource.path(namespace), parameters, Detail::Metadata);
        let mut number = 0;
        loop {
            let page = match pages.try_next().await {
                Ok(Some(page)) => page,
                // The kind may have been removed a moment ago.
                Err(error) if !is_not_found(&error) => return Err(error.into()),
                Ok(None) | Err(_) => return Ok(number),
            };
            number += page.array_at("items").len();
            if let Some(remaining) = page.i64_at("metadata/remainingItemCount") {
                return Ok(number + usize::try_from(remaining).unwrap_or(0));
            }
        }
    }

    /// A count may equal the status of an outdated quota, and then no write fails. The controller may list, but not get.
    async fn confirm_version(&self, key: &ObjectKey, version: &str) -> Result<(), Error> {
        let path = format!("/api/v1/namespaces/{}/resourcequotas", key.namespace);
        let live = self.list(&path, ListParams::default().fields(&format!("metadata.name={}", key.name))).await?;
        if live.iter().any(|quota| quota.meta_str("resourceVersion") != version) { Err(LATE_CACHE) } else { Ok(()) }
    }

    /// The resource as it is served.
    fn resource(&self, (group, plural): Kind<'_>) -> Option<DiscoveredResource> {
        self.served.lock().iter().find(|resource| resource.group == group && resource.plural == plural).cloned()
    }

    /// Reacts to a change of the served kinds: some may have to be counted now, and others no longer.
    fn kinds_changed(&self, ResourceChanges { came, gone }: ResourceChanges) {
        let changed = came.iter().chain(&gone).map(|it| (it.group.clone(), it.plural.clone())).collect();
        {
            let mut served = self.served.lock();
            served.retain(|resource| !gone.contains(resource));
            served.extend(came);
        }
        self.watched.lock().retain(|resource, _| !gone.contains(resource));
        self.enqueue_counting(&changed);
    }

    /// Enqueues the quotas that count any of these resources (group, plural).
    fn enqueue_counting(&self, resources: &HashSet<(String, String)>) {
        for quota in self.quotas.list() {
            let hard = quota.spec.iter().flat_map(|spec| spec.hard.iter().flatten());
            let counted = quota::counted_resources(hard.map(|(name, _)| name.as_str()));
            if counted.iter().any(|resource| resources.contains(resource)) {
                self.queue.add(ObjectKey::of(&*quota));
            }
        }
    }

    /// Starts watching a resource, so that deleted objects are subtracted. Returns its cache if it is measured.
    fn watch(self: &Arc<Self>, resource: &DiscoveredResource) -> Option<Arc<dyn UsageCache>> {
        let mut watched = self.watched.lock();
        if let Some(known) = watched.get(resource) {
            return known.cache.clone();
        }
        // A resource that is no longer served would otherwise be watched until the next change.
        if !resource.can("watch") || !self.served.lock().contains(resource) {
            return None;
        }

        let DiscoveredResource { group, version, plural, .. } = resource;
        let source = ListWatchSource::at(group, version, plural, None);
        let cache = measured::cache_of(&self.context.informers, (group, plural), source.clone());
        // A weak reference, because the controller owns the task.
        let controller = Arc::downgrade(self);
        let mut task = JoinSet::new();
        let mut changes = cache.as_ref().map_or_else(|| self.deletions(source), |cache| cache.changes());
        spawn_in(&mut task, async move {
            while let Some(namespace) = changes.next().await
                && let Some(controller) = controller.upgrade()
            {
                if namespace.is_empty() { controller.enqueue_all() } else { controller.enqueue_namespace(&namespace) }
            }
        });
        watched.insert(resource.clone(), Watched { cache: cache.clone(), _task: task });
        cache
    }

    /// The namespace of each deleted object. The empty one stands for all: for any change of a DeviceClass, and first for
    /// the objects that were counted, but deleted before the watch began.
    fn deletions(&self, source: ListWatchSource) -> BoxStream<'static, CompactString> {
        let informer = self.context.informers.get_at::<PartialObjectMetadata>(source.metadata_only());
        let next = async |mut changes: client::Subscription<PartialObjectMetadata>| loop {
            let change = changes.next().await?;
            if change.new.is_none() || change.key.namespace.is_empty() {
                return Some((change.key.namespace, changes));
            }
        };
        let later = unfold(informer.subscribe(), next);
        let first = async move {
            informer.synced().await;
            CompactString::default()
        };
        futures::stream::once(first).chain(later).boxed()
    }

    async fn list(&self, path: &str, parameters: ListParams) -> Result<Vec<Value>, Error> {
        let pages = client::pages(&self.context.client, path, parameters, Detail::Whole);
        Ok(pages.map_ok(|page| page.array_at("items").to_vec()).try_concat().await?)
    }
}

#[cfg(test)]
mod tests;

//! Updates the status of ResourceQuotas: admission charges new objects, and this controller subtracts what was deleted
//! or has ended. Follows `k8s.io/kubernetes/pkg/controller/resourcequota`.
//!
//! The API server determines how much an object uses. Its rules are passed in as [`QuotaUsage`], so that both count
//! alike.
//!
//! An object and its charge are written in one transaction. So a count includes everything charged before the version
//! of the quota that it started from, and its write fails if anything was charged since. Other edits of a status, and
//! objects stored before their server knew the quota, are corrected by a recount some time after every change
//! ([`RECOUNT`]).

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use client::{ListWatchSource, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use component_base::task::spawn_in;
use component_helpers::meta::PartialObjectMetadata;
use http::Request;
use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::discovery::{DiscoveredResource, ServedResources};
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, is_not_found};
use crate::status::write_status;

const NAME: &str = "resourcequota_primary";
const WORKERS: usize = 5;
/// Delay between a change of a status and its recount, and thus the minimum interval between recounts.
const RECOUNT: Duration = Duration::from_secs(30);
/// The changes of edited pods within this time share a recount.
const AFTER_POD_EDIT: Duration = Duration::from_secs(2);

/// How objects count against quotas.
pub trait QuotaUsage: Send + Sync {
    /// The resources (group, plural) whose objects these limits count.
    fn resources(&self, hard: &[&str]) -> Vec<(String, String)>;
    /// How much of the quota's limits the objects of these resources use; objects outside its scope use nothing.
    fn used(&self, quota: &Value, objects: &BTreeMap<(String, String), Vec<Value>>) -> BTreeMap<String, String>;
}

/// Resources that are watched for deletions because some quota counts them, each with its task.
type Watched = HashMap<DiscoveredResource, JoinSet<()>>;

struct ResourceQuotaController {
    usage: Arc<dyn QuotaUsage>,
    queue: WorkQueue<ObjectKey>,
    quotas: Store<ResourceQuota>,
    served: Mutex<Vec<DiscoveredResource>>,
    watched: Mutex<Watched>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext, usage: Arc<dyn QuotaUsage>) -> Result<(), Error> {
    let quotas = context.informers.get::<ResourceQuota>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    quotas.synced().await;
    pods.synced().await;
    let mut served = ServedResources::new(&context).await?;
    let controller = Arc::new(ResourceQuotaController {
        usage,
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
    tasks.feed_with(&pods, &controller, |controller, change| {
        let counted = |pod: &Option<Arc<SlimPod>>| pod.as_ref().is_some_and(|pod| !pod.is_finished());
        if counted(&change.old) && !counted(&change.new) {
            controller.enqueue_namespace(&change.key.namespace);
        } else if change.new.as_ref().is_some_and(|pod| pod.has_edited_spec && pod.is_active()) {
            // The pod may have left a scope, or its node may have carried out a resize.
            for quota in controller.quotas.list_namespace(&change.key.namespace) {
                controller.queue.add_after(ObjectKey::of(&*quota), AFTER_POD_EDIT);
            }
        }
    });
    tasks.spawn({
        let controller = controller.clone();
        async move {
            loop {
                served.changed().await;
                controller.kinds_changed(&served.now().resources);
            }
        }
    });
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

/// Whether the usage of existing objects can change. Other resources are watched only for deletions, because a charge
/// itself changes a quota.
fn uses_may_change(group: &str, plural: &str) -> bool {
    group.is_empty() && matches!(plural, "services" | "persistentvolumeclaims")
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
        let hard = quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default();
        let mut used: BTreeMap<String, Quantity> =
            hard.keys().map(|name| (name.clone(), Quantity("0".into()))).collect();
        // The rules read the limits from the status, as in admission.
        let mut tree = serde_json::to_value(&*quota)?;
        tree["status"]["hard"] = serde_json::to_value(&hard)?;
        let mut listed = BTreeMap::new();
        for (group, plural) in self.counted_resources(&quota) {
            let Some(resource) = self.resource(&group, &plural) else { continue };
            self.watch(&resource);
            let objects = match self.list(&resource.path(&key.namespace)).await {
                // The kind was removed a moment ago.
                Err(Error::Client(error)) if is_not_found(&error) => continue,
                objects => objects?,
            };
            listed.insert((group, plural), objects);
        }
        used.extend(self.usage.used(&tree, &listed).into_iter().map(|(name, amount)| (name, Quantity(amount))));
        let status = ResourceQuotaStatus { hard: Some(hard), used: Some(used) };
        if !write_status(&self.context.client, &*quota, status).await? {
            self.confirm_version(&key, quota.metadata.resource_version.as_deref().unwrap_or("")).await?;
        }
        Ok(None)
    }

    /// A count may equal the status of an outdated quota, and then no write fails. The controller may list, but not get.
    async fn confirm_version(&self, key: &ObjectKey, version: &str) -> Result<(), Error> {
        let ObjectKey { namespace, name } = key;
        let path = format!("/api/v1/namespaces/{namespace}/resourcequotas?fieldSelector=metadata.name%3D{name}");
        let live = self.list(&path).await?;
        if live.iter().any(|quota| quota["metadata"]["resourceVersion"] != version) {
            return Err(Error::Wait("the cache has to catch up"));
        }
        Ok(())
    }

    /// The resource as it is served. Quotas count only namespaced objects, but DeviceClasses say how claims count.
    fn resource(&self, group: &str, plural: &str) -> Option<DiscoveredResource> {
        let served = self.served.lock();
        let is_classes = (group, plural) == ("resource.k8s.io", "deviceclasses");
        served.iter().find(|r| r.group == group && r.plural == plural && (r.namespaced || is_classes)).cloned()
    }

    /// Reacts to a change of the served kinds: some may have to be counted now, and others no longer.
    fn kinds_changed(&self, served: &[DiscoveredResource]) {
        let before = std::mem::replace(&mut *self.served.lock(), served.to_vec());
        let before: HashSet<&DiscoveredResource> = before.iter().collect();
        let served: HashSet<&DiscoveredResource> = served.iter().collect();
        self.watched.lock().retain(|resource, _| served.contains(resource));
        let changed: HashSet<(String, String)> =
            before.symmetric_difference(&served).map(|it| (it.group.clone(), it.plural.clone())).collect();
        self.enqueue_counting(&changed);
    }

    /// Enqueues the quotas that count any of these resources (group, plural).
    fn enqueue_counting(&self, resources: &HashSet<(String, String)>) {
        for quota in self.quotas.list() {
            if self.counted_resources(&quota).iter().any(|resource| resources.contains(resource)) {
                self.queue.add(ObjectKey::of(&*quota));
            }
        }
    }

    fn counted_resources(&self, quota: &ResourceQuota) -> Vec<(String, String)> {
        let hard = quota.spec.iter().flat_map(|spec| spec.hard.iter().flatten());
        self.usage.resources(&hard.map(|(name, _)| name.as_str()).collect::<Vec<_>>())
    }

    /// Starts watching a resource, so that deleted objects are subtracted.
    fn watch(self: &Arc<Self>, resource: &DiscoveredResource) {
        let pods = resource.group.is_empty() && resource.plural == "pods";
        let mut watched = self.watched.lock();
        // A resource that is no longer served would otherwise be watched until the next change.
        let is_served = || self.served.lock().contains(resource);
        if pods || !resource.can("watch") || watched.contains_key(resource) || !is_served() {
            return;
        }
        let source = ListWatchSource::at(&resource.group, &resource.version, &resource.plural, None).metadata_only();
        let informer = self.context.informers.get_at::<PartialObjectMetadata>(source);
        let changes_count = uses_may_change(&resource.group, &resource.plural);
        let counted = HashSet::from([(resource.group.clone(), resource.plural.clone())]);
        // A weak reference, because the controller owns the task.
        let controller = Arc::downgrade(self);
        let mut task = JoinSet::new();
        spawn_in(&mut task, async move {
            informer.synced().await;
            let mut changes = informer.subscribe();
            // Earlier counts may include objects that were deleted before the watch began.
            if let Some(controller) = controller.upgrade() {
                controller.enqueue_counting(&counted);
            }
            while let Some(change) = changes.next().await {
                let Some(controller) = controller.upgrade() else { return };
                if change.key.namespace.is_empty() {
                    controller.enqueue_all();
                } else if change.new.is_none() || (changes_count && change.old.is_some()) {
                    controller.enqueue_namespace(&change.key.namespace);
                }
            }
        });
        watched.insert(resource.clone(), task);
    }

    async fn list(&self, path: &str) -> Result<Vec<Value>, Error> {
        #[derive(Deserialize)]
        struct ListResponse {
            #[serde(default)]
            items: Option<Vec<Value>>,
        }
        let request = Request::get(path).header("accept", "application/json").body(Vec::new());
        let list: ListResponse =
            client::request(&self.context.client, request.map_err(kube::Error::HttpError)?).await?;
        Ok(list.items.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;

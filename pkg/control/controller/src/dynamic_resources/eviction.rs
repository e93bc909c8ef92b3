//! Device taint eviction: deletes pods whose devices have a NoExecute taint that their claim does not tolerate,
//! immediately or when the toleration expires.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::{EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use device_allocation::taint::applies;
use device_allocation::{DeviceId, PoolId, Slice};
use jiff::Timestamp;
use k8s_openapi::api::resource::v1::{DeviceTaintRule, ResourceClaim};
use parking_lot::Mutex;

use super::rule_status::{self, PendingEvictions};
use super::taints::{DeviceEviction, device, ending_taints, ends_pods, find_eviction, results};
use super::{claim_names, is_pod, is_reserved_for, users};
use crate::node::eviction::evict;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};

pub const NAME: &str = "device-taint-eviction-controller";
const WORKERS: usize = 8;
/// Between updates of a rule's status, as one rule may end many pods.
const STATUS_PERIOD: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
enum DeviceEvictionKey {
    Pod(ObjectKey),
    /// By name.
    Rule(String),
}

struct DeviceEvictionController {
    queue: WorkQueue<DeviceEvictionKey>,
    pods: Store<SlimPod>,
    claims: Store<ResourceClaim>,
    slices: Index<Slice>,
    all_slices: Store<Slice>,
    rules: Store<DeviceTaintRule>,
    /// Pods that are about to be deleted, and since when.
    marked: Mutex<HashMap<ObjectKey, Timestamp>>,
    /// The number of pods that each rule has ended, by UID.
    evicted: Mutex<HashMap<String, usize>>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let claims = context.informers.get::<ResourceClaim>(WatchScope::all());
    let slices = context.informers.get::<Slice>(WatchScope::all());
    let rules = context.informers.get::<DeviceTaintRule>(WatchScope::all());
    tokio::join!(pods.synced(), claims.synced(), slices.synced(), rules.synced());
    let controller = Arc::new(DeviceEvictionController {
        queue: WorkQueue::new(NAME),
        pods: pods.store(),
        claims: claims.store(),
        slices: slices.store().index("pool", |slice| vec![slice.pool.to_string().into()]),
        all_slices: slices.store(),
        rules: rules.store(),
        marked: Mutex::default(),
        evicted: Mutex::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&pods, &controller, |c, change| {
        let facts = |pod: &SlimPod| (pod.uid.clone(), pod.node_name.clone(), pod.device_claims.clone());
        let has_claims = change.latest().is_some_and(|pod| !pod.device_claims.is_empty());
        if has_claims && change.old.as_deref().map(facts) != change.new.as_deref().map(facts) {
            c.queue.add(DeviceEvictionKey::Pod(change.key.clone()));
        }
    });
    tasks.feed_with(&claims, &controller, |c, change| {
        change.old.iter().chain(&change.new).for_each(|claim| c.add_users(claim))
    });
    tasks.feed_with(&slices, &controller, |c, change| c.on_slice(change));
    tasks.feed_with(&rules, &controller, |c, change| c.on_rule(change));
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key| async move {
        match key {
            DeviceEvictionKey::Pod(key) => c.sync_pod(key).await,
            DeviceEvictionKey::Rule(name) => c.sync_rule(&name).await,
        }
    });
    tasks.run(&context).await
}

impl DeviceEvictionController {
    fn add_users(&self, claim: &ResourceClaim) {
        let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
        for user in users(claim).iter().filter(|user| is_pod(user)) {
            self.queue.add(DeviceEvictionKey::Pod(ObjectKey::new(namespace, &user.name)));
        }
    }

    fn on_slice(&self, change: &ObjectChange<Slice>) {
        let taints = |slice: &Option<Arc<Slice>>| {
            let taints = slice.iter().flat_map(|slice| ending_taints(slice));
            taints.map(|(id, taint)| (id.clone(), taint.clone())).collect::<Vec<_>>()
        };
        let [old, new] = [&change.old, &change.new].map(taints);
        let is_new_generation =
            change.old.as_ref().map(|slice| slice.generation) != change.new.as_ref().map(|slice| slice.generation);
        if old == new && !is_new_generation {
            return;
        }
        let pools: BTreeSet<&PoolId> = change.old.iter().chain(&change.new).map(|slice| &slice.pool).collect();
        let is_affected = |claim: &&Arc<ResourceClaim>| {
            results(claim).iter().any(|one| pools.iter().any(|pool| pool.driver == one.driver && pool.pool == one.pool))
        };
        self.claims.list().iter().filter(is_affected).for_each(|claim| self.add_users(claim));
    }

    fn on_rule(&self, change: &ObjectChange<DeviceTaintRule>) {
        let spec = |rule: &Option<Arc<DeviceTaintRule>>| rule.as_ref().map(|rule| rule.spec.clone());
        if spec(&change.old) == spec(&change.new) {
            return;
        }
        if change.old.iter().chain(&change.new).any(|rule| ends_pods(rule)) {
            self.claims.list().iter().for_each(|claim| self.add_users(claim));
        }
        match &change.new {
            Some(_) => self.queue.add(DeviceEvictionKey::Rule(change.key.name.to_string())),
            None => drop(self.evicted.lock().remove(&uid(change.old.as_deref()))),
        }
    }

    async fn sync_pod(&self, key: ObjectKey) -> SyncResult {
        let Some(pod) = self.pods.get_key(&key).filter(|pod| !pod.is_deleting() && !pod.is_finished()) else {
            self.marked.lock().remove(&key);
            return Ok(None);
        };
        let now = self.context.now();
        let since = self.marked.lock().get(&key).copied().unwrap_or(now);
        let Some(eviction) = self.find(&pod, &self.rules.list(), since) else {
            if self.marked.lock().remove(&key).is_some() {
                self.event(&pod, "Cancelling deletion");
            }
            return Ok(None);
        };
        for rule in &eviction.rules {
            self.queue.add_after(DeviceEvictionKey::Rule(rule.clone()), STATUS_PERIOD);
        }
        if eviction.at > now {
            self.marked.lock().insert(key, since);
            return Ok(Some(Duration::try_from(eviction.at.duration_since(now)).unwrap_or_default()));
        }
        self.event(&pod, "Marking for deletion");
        let message = "Device Taint manager: deleting due to NoExecute taint";
        evict(&self.context, &pod, "DeletionByDeviceTaintManager", message).await?;
        self.marked.lock().remove(&key);
        for rule in eviction.rules.iter().filter_map(|name| self.rules.get("", name)) {
            *self.evicted.lock().entry(uid(Some(&rule))).or_default() += 1;
        }
        Ok(None)
    }

    /// Returns when a pod has to go. One without a node uses nothing yet.
    fn find(&self, pod: &SlimPod, rules: &[Arc<DeviceTaintRule>], since: Timestamp) -> Option<DeviceEviction> {
        let names = claim_names(pod).filter(|_| !pod.node_name.is_empty());
        let claims = names.filter_map(|name| self.claims.get(&pod.namespace, name));
        let slices = |pool: &PoolId| self.slices.get(&pool.to_string());
        let evictions = claims
            .filter(|claim| is_reserved_for(claim, pod))
            .filter_map(|claim| find_eviction(&claim, slices, rules, since, self.context.now()));
        evictions.reduce(|one, other| one.join(Some(other)))
    }

    fn event(&self, pod: &SlimPod, text: &str) {
        self.context.recorder.event(&pod.reference(), EventType::Normal, "DeviceTaintManagerEviction", text);
    }

    async fn sync_rule(&self, name: &str) -> SyncResult {
        let Some(rule) = self.rules.get("", name) else { return Ok(None) };
        let evicted = self.evicted.lock().get(&uid(Some(&rule))).copied().unwrap_or_default();
        rule_status::write(&self.context, &rule, &self.pending(&rule), evicted).await?;
        Ok(None)
    }

    /// The pods that a rule ends, or would end if its effect was NoExecute.
    fn pending(&self, rule: &Arc<DeviceTaintRule>) -> PendingEvictions {
        let mut ending = DeviceTaintRule::clone(rule);
        "NoExecute".clone_into(&mut ending.spec.taint.effect);
        let ending = [Arc::new(ending)];
        let pods = self.pods.list();
        let is_ended = |pod: &&Arc<SlimPod>| {
            let eviction = self.find(pod, &ending, Timestamp::UNIX_EPOCH);
            !pod.is_deleting() && !pod.is_finished() && eviction.is_some_and(|eviction| !eviction.rules.is_empty())
        };
        let ended: Vec<_> = pods.iter().filter(|pod| !pod.device_claims.is_empty()).filter(is_ended).collect();
        let newest = |slice: &Slice| {
            self.slices.get(&slice.pool.to_string()).iter().all(|other| other.generation <= slice.generation)
        };
        let is_selected = |id: &DeviceId| applies(rule, id);
        let slices = self.all_slices.list();
        let published = slices.iter().filter(|slice| newest(slice)).flat_map(|slice| &slice.devices);
        let claims = self.claims.list();
        PendingEvictions {
            pods: ended.len(),
            namespaces: ended.iter().map(|pod| &pod.namespace).collect::<BTreeSet<_>>().len(),
            published: published.filter(|device| is_selected(&device.id)).count(),
            allocated: claims.iter().flat_map(|claim| results(claim)).filter(|one| is_selected(&device(one))).count(),
        }
    }
}

fn uid(rule: Option<&DeviceTaintRule>) -> String {
    rule.and_then(|rule| rule.metadata.uid.clone()).unwrap_or_default()
}

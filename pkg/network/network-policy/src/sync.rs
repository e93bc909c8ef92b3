//! The loop: applies changes of policies, namespaces and pods to the rules of this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use client::{ObjectChange, Store};
use component_base::Shutdown;
use component_helpers::ingress_classes::AbsentController;
use families::Family;
use nft::Error;
use tokio::time::Instant;

use crate::broadcasts::{self, IsolatedPods};
use crate::cluster_policy::{ClusterNetworkPolicy, ClusterPolicy};
use crate::follow::{ClusterPolicies, FollowedInformer, PeerWatches, WatchEvent};
use crate::policy::Policy;
use crate::saved::{self, CurrentPolicies, PolicyFile, SavedPolicies};
use crate::state::EnforcerState;
use crate::takeover::Knowledge;
use crate::types::{NetworkPolicy, Pod};
use crate::{Config, LocalPodAddresses, table};

/// Time to collect further changes after the first. A pod that waits at the gate is not delayed.
const COALESCE: Duration = Duration::from_millis(20);
/// Time for the first complete lists.
const PATIENCE: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_secs(1);
/// Minimum interval between two writes of the file: after a change of policies or of this node's pods, and of other peers.
const SAVE_POLICY_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

pub async fn run(config: Config, shutdown: Shutdown) -> Result<(), Error> {
    let mut policies = FollowedInformer::<NetworkPolicy>::new(&config.informers);
    // The cluster may have had another family before.
    for family in Family::BOTH.into_iter().filter(|family| !config.families.contains(family)) {
        nft::remove(&table::name(family)).await;
    }
    let mut cluster_policies = ClusterPolicies::new(&config.informers);
    let mut peers: Option<PeerWatches> = None;
    let mut enforcer = Enforcer::new(&config);
    let mut tables = nft::RulesetWatch::open(enforcer.tables(&config))?;
    enforcer.has_earlier_rules = !tables.is_missing();
    let mut patience = Instant::now() + PATIENCE;
    let mut due = Some(patience);
    loop {
        let mut delay = COALESCE;
        tokio::select! {
            () = shutdown.triggered() => break,
            () = policies.informer.synced(), if !enforcer.has_policies => enforcer.learn_policies(&policies.informer.store()),
            Some(change) = policies.changes.next() => enforcer.change_policy(&change, &policies.informer.store()),
            all = cluster_policies.next() => enforcer.learn_cluster_policies(all),
            event = PeerWatches::next(&mut peers) => if let Some(peers) = &peers { enforcer.change_peers(&event, peers) },
            () = tables.removed() => {
                enforcer.has_earlier_rules = false;
                enforcer.state.forget_applied();
                enforcer.on_bridge = None;
            }
            () = config.gate.changed() => {
                enforcer.announce();
                delay = Duration::ZERO;
            }
            () = tokio::time::sleep_until(due.unwrap_or(patience)), if due.is_some() => {
                let knowledge = Knowledge {
                    knows_policies: enforcer.has_saved || enforcer.has_policies,
                    has_lists: enforcer.has_policies && peers.as_ref().is_none_or(|peers| peers.is_known),
                    has_cluster_policies: cluster_policies.is_known(),
                    has_addresses: enforcer.state.has_local_addresses(),
                    has_earlier_rules: enforcer.has_earlier_rules,
                    is_awaited: config.gate.is_awaited(),
                    is_late: Instant::now() >= patience,
                };
                let next_attempt = match knowledge.suffices() {
                    true => enforcer.apply().await,
                    false => (!knowledge.is_late).then_some(patience),
                };
                tables.set_places(enforcer.tables(&config));
                let next_save = enforcer.save(&policies, peers.as_ref()).await;
                due = next_attempt.into_iter().chain(next_save).min();
                continue;
            }
        }
        if enforcer.state.has_policies() && peers.is_none() {
            peers = Some(PeerWatches::new(&config.informers));
            // With a part of the peers, the rules would refuse allowed connections.
            patience = Instant::now() + PATIENCE;
        }
        let soon = Instant::now() + delay;
        due = Some(due.map_or(soon, |due| due.min(soon)));
    }

    // The next start may find no server.
    enforcer.saved_at = None;
    enforcer.save(&policies, peers.as_ref()).await;
    Ok(())
}

struct Enforcer {
    state: EnforcerState,
    gate: LocalPodAddresses,
    fault: tokio::sync::watch::Sender<Option<String>>,
    /// The version of the gate's pods that the state has.
    version: u64,
    announced: BTreeSet<String>,
    cluster_policies: Vec<ClusterNetworkPolicy>,
    /// Whether the state has the complete list of NetworkPolicies, instead of the saved ones.
    has_policies: bool,
    /// False if the file was unreadable.
    has_saved: bool,
    /// Whether the kernel still has the rules of an earlier run.
    has_earlier_rules: bool,
    /// The pods in the table for the bridge, if the kernel has that.
    on_bridge: Option<IsolatedPods>,
    /// Pods from the file. Those that the API server does not list are gone.
    restored: BTreeSet<String>,
    file: PolicyFile,
    must_save: bool,
    save_interval: Duration,
    saved_at: Option<Instant>,
}

impl Enforcer {
    fn new(config: &Config) -> Self {
        let mut state = EnforcerState::new(&config.families, &config.node_name, &config.dns);
        let saved = saved::read(&config.file);
        let has_saved = saved.is_some();
        let SavedPolicies { policies, cluster_policies, namespaces, pods, absent_controllers, .. } =
            saved.unwrap_or_default();
        state.set_absent_controllers(absent_controllers);
        policies.iter().for_each(|policy| set_policy(&mut state, policy));
        namespaces.into_iter().for_each(|one| state.set_namespace(&one.metadata.name.clone(), Some(Arc::new(one))));
        let mut restored = BTreeSet::new();
        for pod in pods {
            restored.insert(pod.metadata.uid.clone());
            state.set_listed(&pod.metadata.uid.clone(), Some(Arc::new(pod)));
        }
        let gate = config.gate.clone();
        let file = PolicyFile::new(config.file.clone());
        let mut enforcer = Self {
            state,
            fault: config.fault.clone(),
            gate,
            version: 0,
            announced: BTreeSet::new(),
            cluster_policies: Vec::new(),
            has_policies: false,
            has_saved,
            has_earlier_rules: false,
            on_bridge: None,
            restored,
            file,
            must_save: false,
            save_interval: SAVE_INTERVAL,
            saved_at: None,
        };
        enforcer.learn_cluster_policies(cluster_policies);
        enforcer.must_save = false;
        enforcer.announce();
        enforcer
    }

    /// Replaces the saved policies with the complete list.
    fn learn_policies(&mut self, store: &Store<NetworkPolicy>) {
        self.has_policies = true;
        self.must_save = true;
        self.state.clear_policies();
        store.list().iter().for_each(|policy| set_policy(&mut self.state, policy));
    }

    /// Uses the newest version of the object, which can be newer than the change.
    fn change_policy(&mut self, change: &ObjectChange<NetworkPolicy>, store: &Store<NetworkPolicy>) {
        self.must_save = true;
        self.save_interval = SAVE_POLICY_INTERVAL;
        self.file.changed_policies.insert(change.key.clone());
        match store.get_key(&change.key) {
            Some(policy) => set_policy(&mut self.state, &policy),
            None => self.state.set_policy(&change.key.namespace, &change.key.name, None),
        }
    }

    fn learn_cluster_policies(&mut self, all: Vec<ClusterNetworkPolicy>) {
        self.must_save = true;
        self.save_interval = SAVE_POLICY_INTERVAL;
        let read = all.iter().filter_map(|policy| {
            let read = ClusterPolicy::read(policy);
            read.map_err(|error| {
                tracing::warn!(%error, name = policy.metadata.name, "unreadable subject of a cluster network policy; ignoring it");
            })
            .ok()
        });
        self.state.set_cluster_policies(read.collect());
        self.cluster_policies = all;
    }

    fn change_peers(&mut self, event: &WatchEvent, peers: &PeerWatches) {
        self.must_save = true;
        let pods = peers.pods.informer.store();
        let namespaces = peers.namespaces.informer.store();
        match event {
            WatchEvent::Peers => {
                self.file.start_over();
                for namespace in namespaces.list() {
                    self.state.set_namespace(&namespace.metadata.name, Some(namespace.clone()));
                }
                let mut gone = std::mem::take(&mut self.restored);
                for pod in peers.all_pods() {
                    gone.remove(&pod.metadata.uid);
                    self.state.set_listed(&pod.metadata.uid.clone(), Some(pod));
                }
                gone.iter().for_each(|uid| self.state.set_listed(uid, None));
            }
            WatchEvent::Pod(change) => {
                let current = pods.get_key(&change.key);
                let is_gone = |old: &&Arc<Pod>| current.as_ref().is_none_or(|pod| pod.metadata.uid != old.metadata.uid);
                if let Some(old) = change.old.as_ref().filter(is_gone) {
                    self.state.set_listed(&old.metadata.uid, None);
                }
                if let Some(pod) = current {
                    if self.state.is_local_news(&pod) {
                        self.save_interval = SAVE_POLICY_INTERVAL;
                    }
                    self.state.set_listed(&pod.metadata.uid.clone(), Some(pod));
                }
            }
            WatchEvent::Server(change) => {
                if let Some(old) = &change.old {
                    self.state.set_listed(&Pod::of_gateway(old).metadata.uid, None);
                }
                if let Some(pod) =
                    peers.servers.informer.store().get_key(&change.key).map(|node| Pod::of_gateway(&node))
                {
                    self.state.set_listed(&pod.metadata.uid.clone(), Some(Arc::new(pod)));
                }
            }
            WatchEvent::IngressClass => {
                self.state.set_absent_controllers(AbsentController::find(&peers.classes.informer.store().list()));
            }
            WatchEvent::Namespace(change) => {
                self.file.changed_namespaces.insert(change.key.clone());
                self.state.set_namespace(&change.key.name, namespaces.get_key(&change.key));
            }
        }
    }

    /// Takes over the kubelet's pods.
    fn announce(&mut self) {
        let (pods, version) = self.gate.pods();
        self.version = version;
        for uid in std::mem::take(&mut self.announced).into_iter().filter(|uid| !pods.contains_key(uid)) {
            self.state.set_announced(&uid, None);
        }
        for (uid, pod) in pods {
            self.state.set_announced(&uid, Some(pod));
            self.announced.insert(uid);
        }
    }

    /// Applies all changes. Returns the time of the next attempt if this one fails.
    async fn apply(&mut self) -> Option<Instant> {
        if let Err(error) = self.write_tables().await {
            let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
            if client::should_log("rules of network policies") {
                tracing::error!(%error, cause, "cannot update the rules of network policies on this node; retrying");
            }
            if self.fault.borrow().is_none() {
                self.fault.send_replace(Some(format!("the rules of network policies cannot be updated: {error}")));
            }
            self.state.forget_applied();
            return Some(Instant::now() + RETRY);
        }
        self.fault.send_if_modified(|cause| cause.take().is_some());
        self.has_earlier_rules = false;
        self.gate.set_in_force(self.version);
        None
    }

    async fn write_tables(&mut self) -> Result<(), nft::Error> {
        if let Some(script) = self.state.take_script() {
            nft::apply(&script).await?;
        }
        let Some(isolated) = self.state.isolated().filter(|isolated| self.on_bridge.as_ref() != Some(isolated)) else {
            return Ok(());
        };
        // A kernel may have no rules for bridges. The plugin then lets nothing cross the bridge, and has no table there.
        if let Err(error) = nft::apply(&isolated.script()).await
            && nft::has_rules(nft::POD_BRIDGE_TABLE) == Some(true)
        {
            return Err(error);
        }
        self.on_bridge = Some(isolated.clone());
        Ok(())
    }

    /// The tables that must have rules.
    fn tables(&self, config: &Config) -> Vec<String> {
        let of_bridge = self.on_bridge.is_some() && nft::has_rules(broadcasts::TABLE) == Some(true);
        config
            .families
            .iter()
            .copied()
            .map(table::name)
            .chain(of_bridge.then(|| broadcasts::TABLE.to_owned()))
            .collect()
    }

    /// Saves the policies and their peers, at most every few seconds. Returns the time of the next attempt if something is
    /// left to save.
    async fn save(
        &mut self,
        policies: &FollowedInformer<NetworkPolicy>,
        peers: Option<&PeerWatches>,
    ) -> Option<Instant> {
        let is_known = self.has_policies && peers.is_none_or(|peers| peers.is_known);
        if !self.must_save || !is_known {
            return None;
        }
        if let Some(at) = self.saved_at.filter(|at| at.elapsed() < self.save_interval) {
            return Some(at + self.save_interval);
        }
        self.save_interval = SAVE_INTERVAL;
        let peer_uids = self.state.peers();
        let is_peer = |pod: &Arc<Pod>| peer_uids.contains(pod.metadata.uid.as_str());
        let current = CurrentPolicies {
            policies: policies.informer.store(),
            cluster_policies: self.cluster_policies.clone(),
            absent_controllers: self.state.absent_controllers().to_vec(),
            namespaces: peers.map(|p| p.namespaces.informer.store()),
            pods: peers.map(|p| p.all_pods().filter(is_peer).collect()).unwrap_or_default(),
        };
        match self.file.write(current).await {
            Ok(()) => self.must_save = false,
            Err(_) if !client::should_log(self.file.path()) => {}
            Err(error) => {
                tracing::warn!(%error, file = %self.file.path().display(), "cannot save the network policies")
            }
        }
        let now = Instant::now();
        self.saved_at = Some(now);
        self.must_save.then(|| now + SAVE_INTERVAL)
    }
}

/// A policy that cannot be read isolates its pods without allowing anything.
fn set_policy(state: &mut EnforcerState, policy: &NetworkPolicy) {
    let metadata = &policy.metadata;
    let read = Policy::read(policy).unwrap_or_else(|error| {
        tracing::warn!(%error, namespace = metadata.namespace, name = metadata.name, "unreadable network policy; allowing nothing");
        Policy::closed(&metadata.namespace, &metadata.name)
    });
    state.set_policy(&metadata.namespace, &metadata.name, Some(read));
}

//! Tells whether a NetworkPolicy or a ClusterNetworkPolicy may keep a namespace from the pods of a Service.
//!
//! Of most pods, the gateway knows only the labels that a Service selects. In doubt, the pods count as isolated.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::labels::LabelSelector;
use client::{Cached as _, Handler, Informer, Informers, ListWatchSource, WatchScope};
use component_helpers::crds::CustomResourceDefinition;
use component_helpers::meta::ObjectMeta;
use component_helpers::namespaces::Namespace;
use parking_lot::RwLock;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::changes::{PendingChanges, on_change};

const DEFINITION: &str = "clusternetworkpolicies.policy.networking.k8s.io";
/// The versions that nodes enforce, the newest first.
const VERSIONS: [&str; 2] = ["v1beta1", "v1alpha2"];

pub struct PodIsolation {
    policies: Informer<IsolatingPolicy>,
    definition: Informer<CustomResourceDefinition>,
    /// `None` while the cluster lacks the definition.
    of_cluster: RwLock<Option<ClusterPolicyWatches>>,
    _handlers: (Handler<IsolatingPolicy>, Handler<CustomResourceDefinition>),
}

struct ClusterPolicyWatches {
    version: &'static str,
    policies: Informer<IsolatingClusterPolicy>,
    namespaces: Informer<Namespace>,
    _handlers: (Handler<IsolatingClusterPolicy>, Handler<Namespace>),
}

impl PodIsolation {
    pub fn new(informers: &Informers, pending: &Arc<PendingChanges>) -> Self {
        let policies = informers.get(WatchScope::all());
        let definition = informers.get(WatchScope::object("", DEFINITION));
        let handlers = (
            on_change(&policies, pending, |changes, _| changes.policies = true),
            on_change(&definition, pending, |changes, _| changes.routes = true),
        );
        Self { policies, definition, of_cluster: RwLock::default(), _handlers: handlers }
    }

    /// Waits for the NetworkPolicies, and for the definition of the others.
    pub async fn synced(&self) {
        tokio::join!(self.policies.synced(), self.definition.synced());
    }

    /// Follows the version of ClusterNetworkPolicies that is served now. After a change, it waits for their list.
    pub async fn follow_definition(&self, informers: &Informers, pending: &Arc<PendingChanges>) {
        let served = self.served_version();
        if served == self.of_cluster.read().as_ref().map(|watches| watches.version) {
            return;
        }
        let Some(version) = served else {
            *self.of_cluster.write() = None;
            return;
        };

        let source = ListWatchSource::at(IsolatingClusterPolicy::GROUP, version, IsolatingClusterPolicy::PLURAL, None);
        let policies = informers.get_at(source);
        let namespaces = informers.get(WatchScope::all());
        let handlers = (
            on_change(&policies, pending, |changes, _| changes.routes = true),
            on_change(&namespaces, pending, |changes, _| changes.routes = true),
        );
        *self.of_cluster.write() = Some(ClusterPolicyWatches {
            version,
            policies: policies.clone(),
            namespaces: namespaces.clone(),
            _handlers: handlers,
        });
        tokio::join!(policies.synced(), namespaces.synced());
    }

    fn served_version(&self) -> Option<&'static str> {
        let definition = self.definition.store().get("", DEFINITION)?;
        VERSIONS.into_iter().find(|version| definition.serves(version))
    }

    /// The pods are those of the namespace `owner` that have these labels.
    pub fn may_keep_out(&self, namespace: &str, owner: &str, labels: &BTreeMap<String, String>) -> bool {
        if !self.policies.is_synced() || !self.definition.is_synced() {
            return true;
        }
        let policies = self.policies.store().list_namespace(owner);
        if policies.iter().any(|policy| policy.spec.may_isolate(labels)) {
            return true;
        }

        self.served_version().is_some()
            && self.of_cluster.read().as_ref().is_none_or(|watches| watches.may_deny(namespace, owner, labels))
    }
}

impl ClusterPolicyWatches {
    fn may_deny(&self, namespace: &str, owner: &str, labels: &BTreeMap<String, String>) -> bool {
        let namespaces = self.namespaces.store();
        let Some(client) = namespaces.get("", namespace) else { return true };
        let Some(owner) = namespaces.get("", owner) else { return true };

        let denies = |rule: &ClusterIngressRule| {
            rule.action == "Deny" && rule.from.iter().any(|peers| peers.may_include(&client, &BTreeMap::new()))
        };
        !self.policies.is_synced()
            || self
                .policies
                .store()
                .list()
                .iter()
                .any(|policy| policy.spec.subject.may_include(&owner, labels) && policy.spec.ingress.iter().any(denies))
    }
}

/// The gateway's view of a NetworkPolicy: it only asks whether one may isolate the pods of a Service.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct IsolatingPolicy {
    metadata: ObjectMeta,
    spec: IsolatingSpec,
}

client::cached!(IsolatingPolicy, "networking.k8s.io", "v1", "networkpolicies", at metadata);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct IsolatingSpec {
    #[serde(deserialize_with = "selector")]
    pod_selector: Option<LabelSelector>,
    policy_types: Vec<String>,
    #[serde(deserialize_with = "client::null_as_empty")]
    ingress: Vec<AdmittedPeers>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct AdmittedPeers {
    #[serde(deserialize_with = "client::null_as_empty")]
    from: Vec<IgnoredAny>,
}

fn selector<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<LabelSelector>, D::Error> {
    Ok(LabelSelector::from_value(Some(&Value::deserialize(deserializer)?)).ok())
}

impl IsolatingSpec {
    /// Whether it may tell peers apart for pods that have these labels, and others. Ports need no look: the kernel
    /// closes them to the gateway too.
    fn may_isolate(&self, labels: &BTreeMap<String, String>) -> bool {
        let admits_all = !self.ingress.is_empty() && self.ingress.iter().all(|rule| rule.from.is_empty());
        self.policy_types.iter().any(|kind| kind == "Ingress")
            && !admits_all
            && may_select(self.pod_selector.as_ref(), labels)
    }
}

/// Whether it can match a pod that has these labels, and others.
fn may_select(selector: Option<&LabelSelector>, labels: &BTreeMap<String, String>) -> bool {
    let mut requirements = selector.into_iter().flat_map(LabelSelector::requirements);
    requirements.all(|wanted| labels.get(&wanted.key).is_none_or(|value| wanted.matches_value(Some(value))))
}

/// The gateway's view of a ClusterNetworkPolicy.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct IsolatingClusterPolicy {
    metadata: ObjectMeta,
    spec: IsolatingClusterSpec,
}

client::cached!(IsolatingClusterPolicy, "policy.networking.k8s.io", "v1alpha2", "clusternetworkpolicies", at metadata);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct IsolatingClusterSpec {
    subject: SelectedPods,
    ingress: Vec<ClusterIngressRule>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct ClusterIngressRule {
    action: String,
    from: Vec<SelectedPods>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct SelectedPods {
    #[serde(deserialize_with = "selector")]
    namespaces: Option<LabelSelector>,
    pods: PodSelectors,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodSelectors {
    #[serde(deserialize_with = "selector")]
    namespace_selector: Option<LabelSelector>,
    #[serde(deserialize_with = "selector")]
    pod_selector: Option<LabelSelector>,
}

impl SelectedPods {
    fn may_include(&self, namespace: &Namespace, pod_labels: &BTreeMap<String, String>) -> bool {
        let mut of_namespaces = self.namespaces.iter().chain(&self.pods.namespace_selector);
        of_namespaces.all(|selector| selector.matches(&|key| namespace.metadata.labels.get(key).map(String::as_str)))
            && may_select(self.pods.pod_selector.as_ref(), pod_labels)
    }
}

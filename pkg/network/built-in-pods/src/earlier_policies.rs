//! Up to 0.3.0, a policy under another plugin had to allow the port of the nodes' DNS servers. Pods with such a policy would
//! lose DNS as soon as their queries go to port 53 of a pod. Any team can write one, so the others wait only for a while.

use std::collections::BTreeSet;
use std::time::Duration;

use apimachinery::labels::LabelSelector;
use client::{Cached as _, Client, EventType, Informers, ObjectKey, Recorder, WatchScope, raw};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::DNS_PORT;

pub const WAIT_MINUTES_MAX: u64 = 5;

pub(crate) struct EarlierPolicies<'a> {
    pub informers: &'a Informers,
    pub recorder: &'a Recorder,
    pub node_port: u16,
    /// The policies that hold the pods back.
    pub awaited: &'a watch::Sender<BTreeSet<ObjectKey>>,
}

impl EarlierPolicies<'_> {
    /// Returns when no pod has a policy that allows `node_port` without port 53, or after the limit.
    pub async fn wait_until_adapted(&self) {
        let _ = tokio::time::timeout(Duration::from_mins(WAIT_MINUTES_MAX), self.follow()).await;
        for policy in self.awaited.send_replace(BTreeSet::new()) {
            tracing::warn!(%policy, "DNS gets its pods now, although this policy does not allow port {DNS_PORT}");
        }
    }

    async fn follow(&self) {
        let policies = self.informers.get::<NetworkPolicy>(WatchScope::all());
        let mut changes = policies.subscribe();
        policies.synced().await;

        for policy in policies.store().list() {
            self.judge(ObjectKey::of(&*policy), Some(&policy)).await;
        }
        while !self.awaited.borrow().is_empty() {
            // Only a shutdown ends the changes.
            let Some(change) = changes.next().await else { return std::future::pending().await };
            self.judge(change.key, change.new.as_deref()).await;
        }
    }

    /// An outdated policy gets an Event for its owner.
    async fn judge(&self, key: ObjectKey, policy: Option<&NetworkPolicy>) {
        let node_port = self.node_port;
        let Some(policy) = policy.filter(|policy| allows(policy, node_port) && !allows(policy, DNS_PORT)) else {
            return self.awaited.send_modify(|awaited| _ = awaited.remove(&key));
        };
        if self.awaited.borrow().contains(&key) {
            return;
        }

        let message = format!(
            "This policy allows port {node_port} but not port {DNS_PORT}, so its pods lose DNS within {WAIT_MINUTES_MAX} \
             minutes. Also allow port {DNS_PORT} of the pods k8s-app=kube-dns in kube-system"
        );
        self.recorder.event(&client::recorder::reference(policy), EventType::Warning, "OutdatedDNSPort", &message);
        if may_select_pods(self.informers.client(), policy).await {
            tracing::warn!(policy = %key, "DNS waits with its pods for a policy that does not allow port {DNS_PORT}");
            self.awaited.send_modify(|awaited| _ = awaited.insert(key));
        }
    }
}

fn allows(policy: &NetworkPolicy, port: u16) -> bool {
    let rules = policy.spec.iter().flat_map(|spec| spec.egress.iter().flatten());
    rules.flat_map(|rule| rule.ports.iter().flatten()).any(|entry| entry.port == Some(IntOrString::Int(port.into())))
}

async fn may_select_pods(client: &Client, policy: &NetworkPolicy) -> bool {
    let selector = json!(policy.spec.as_ref().map(|spec| &spec.pod_selector));
    let Ok(selector) = LabelSelector::from_value(Some(&selector).filter(|it| !it.is_null())) else { return true };
    let mut path = format!("/api/v1/namespaces/{}/pods?limit=1&labelSelector=", policy.namespace());
    client::percent_encode(&selector.to_string(), &mut path);

    let Ok(Some(list)) = raw::get_object::<Value>(client, &path).await else { return true };
    list["items"].get(0).is_some() || list["metadata"]["continue"].as_str().is_some_and(|token| !token.is_empty())
}

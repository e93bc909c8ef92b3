//! Up to 0.3.0, a policy under another plugin had to allow the port of the nodes' DNS servers. Pods with such a policy would
//! lose DNS as soon as their queries go to port 53 of a pod.

use client::{EventType, Informers, Recorder, WatchScope};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::DNS_PORT;

/// Returns when no policy allows `node_port` without port 53. Each one that does gets an Event for its owner, and a
/// line in the log for the administrator.
pub async fn wait_until_adapted(informers: &Informers, recorder: &Recorder, node_port: u16) {
    let policies = informers.get::<NetworkPolicy>(WatchScope::all());
    let mut changes = policies.subscribe();
    policies.synced().await;

    let is_outdated = |policy: &NetworkPolicy| allows(policy, node_port) && !allows(policy, DNS_PORT);
    let message = format!(
        "DNS gets no pods while this policy allows port {node_port} but not port {DNS_PORT}. \
         Also allow port {DNS_PORT} of the pods k8s-app=kube-dns in kube-system"
    );
    while policies.store().list().iter().any(|policy| is_outdated(policy)) {
        // Only a shutdown ends the changes.
        let Some(change) = changes.next().await else { return std::future::pending().await };
        if let Some(policy) = change.new.filter(|policy| is_outdated(policy)) {
            tracing::warn!(namespace = policy.metadata.namespace, policy = policy.metadata.name, "{message}");
            recorder.event(&client::recorder::reference(&*policy), EventType::Warning, "OutdatedDNSPort", &message);
        }
    }
}

fn allows(policy: &NetworkPolicy, port: u16) -> bool {
    let rules = policy.spec.iter().flat_map(|spec| spec.egress.iter().flatten());
    rules.flat_map(|rule| rule.ports.iter().flatten()).any(|entry| entry.port == Some(IntOrString::Int(port.into())))
}

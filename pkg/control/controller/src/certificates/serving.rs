//! Serving certificates of kubelets. Upstream leaves their approval to the administrator; here a node automatically
//! gets one for its own name and for the addresses in its Node's status.
//!
//! Nodes write their own status, and the same CA also vouches for API servers. So an address counts only if no
//! other Node and no API server has it. All other requests wait for a person.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::WatchScope;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use pki::{CsrSubject, Sans};

use crate::skeleton::ControllerContext;

const APPROVED: &str = "Auto approving kubelet serving certificate for the node's own name and addresses.";
/// How long a Node may take to report its addresses, and another to give them up. Older requests are left to a person.
const PATIENCE: SignedDuration = SignedDuration::from_mins(1);
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// The result of examining a request.
pub(super) enum ServingCsrVerdict {
    Approve(&'static str),
    /// Not ours to decide.
    Left,
    /// The Nodes may not have reported their new addresses yet.
    Later(Duration),
}

pub(super) async fn decide(
    context: &ControllerContext,
    reserved: &Sans,
    request: &CertificateSigningRequest,
    subject: &CsrSubject,
) -> ServingCsrVerdict {
    let requester = request.spec.username.as_deref().unwrap_or("");
    let Some(name) = requester.strip_prefix("system:node:").filter(|_| requester == subject.common_name) else {
        return ServingCsrVerdict::Left;
    };
    let nodes = context.informers.get::<Node>(WatchScope::all());
    let servers = context.informers.get::<EndpointSlice>(WatchScope::all());
    nodes.synced().await;
    servers.synced().await;
    let mut taken = names(reserved);
    taken.extend(server_addresses(&servers.store().get("default", "kubernetes")));
    match judge(name, &subject.sans, &nodes.store().list(), &taken) {
        AddressOwnership::Own => ServingCsrVerdict::Approve(APPROVED),
        _ if is_young(request, context.now()) => ServingCsrVerdict::Later(LOOK_AGAIN),
        AddressOwnership::Unknown | AddressOwnership::Foreign => ServingCsrVerdict::Left,
    }
}

fn is_young(request: &CertificateSigningRequest, now: Timestamp) -> bool {
    let created = request.metadata.creation_timestamp.as_ref().map(|time| time.0);
    created.is_some_and(|created| now.duration_since(credible(created, now)) < PATIENCE)
}

fn server_addresses(slice: &Option<Arc<EndpointSlice>>) -> impl Iterator<Item = String> {
    slice.iter().flat_map(|slice| slice.endpoints.iter().flatten()).flat_map(|endpoint| endpoint.addresses.clone())
}

fn names(sans: &Sans) -> BTreeSet<String> {
    sans.hostnames.iter().cloned().chain(sans.ips.iter().map(ToString::to_string)).collect()
}

fn addresses(node: &Node) -> impl Iterator<Item = &str> {
    let addresses = node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default();
    addresses.iter().map(|address| address.address.as_str())
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum AddressOwnership {
    Own,
    Unknown,
    Foreign,
}

/// Finds the owner of the names and addresses in `sans`. `taken` are those of API servers.
pub(super) fn judge(name: &str, sans: &Sans, nodes: &[Arc<Node>], taken: &BTreeSet<String>) -> AddressOwnership {
    let is_own = |node: &&Arc<Node>| node.metadata.name.as_deref() == Some(name);
    let own: BTreeSet<&str> = nodes.iter().filter(is_own).flat_map(|node| addresses(node)).chain([name]).collect();
    let others: BTreeSet<&str> = nodes.iter().filter(|node| !is_own(node)).flat_map(|node| addresses(node)).collect();
    let wanted = names(sans);
    // The node's name is the only host name allowed; others could belong to anyone.
    let strange_host = sans.hostnames.iter().any(|host| host != name);
    if strange_host || wanted.iter().any(|text| taken.contains(text) || others.contains(text.as_str())) {
        AddressOwnership::Foreign
    } else if wanted.iter().all(|text| own.contains(text.as_str())) {
        AddressOwnership::Own
    } else {
        AddressOwnership::Unknown
    }
}

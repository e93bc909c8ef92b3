//! Aggregated APIs: group versions that other servers of the cluster serve, registered by APIServices.
//! Follows `k8s.io/kube-aggregator/pkg/apiserver`.
//!
//! `controllers::availability` queries these servers and publishes the results here. Discovery and OpenAPI only read these
//! results, so that an unresponsive server delays no client. `stream::aggregated` forwards requests.

mod discovery;
mod openapi;
mod priorities;

use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::outbound::{HttpsDestination, OutboundClient, ServerTrust};

pub use discovery::{document_key, group, resources_of, with_documents, with_groups, with_items};
pub use openapi::AggregatedOpenApiSpec;
pub use priorities::{CUSTOM_GROUP_PRIORITY, group_priority, version_priority};

/// The API servers behind APIServices.
pub struct AggregatedApis {
    pub outbound: Arc<OutboundClient>,
    remotes: ArcSwap<Vec<Arc<RemoteApi>>>,
    published: watch::Sender<()>,
}

/// A group version behind a Service.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteApi {
    /// The name of the APIService: `v1.example.com`.
    pub name: String,
    pub group: String,
    pub version: String,
    pub group_priority: i64,
    pub version_priority: i64,
    /// `{ namespace, name, port }`.
    pub service: Value,
    pub trust: ServerTrust,
    pub available: bool,
    /// The resources in the form of aggregated discovery; null if they are unknown.
    pub resources: Value,
    /// The URL of its OpenAPI v3 document, with a hash; empty if there is none.
    pub document: String,
    /// The part of its OpenAPI v2 document about this group version.
    pub foreign: Option<Arc<AggregatedOpenApiSpec>>,
}

impl RemoteApi {
    /// Parses an APIService; `None` if it refers to this server.
    pub fn of(object: &Value) -> Option<Self> {
        let spec = object.get("spec")?;
        let service = spec.get("service").filter(|service| !service.is_null())?;
        let trust = if spec.get("insecureSkipTLSVerify").and_then(Value::as_bool) == Some(true) {
            ServerTrust::Anyone
        } else {
            ServerTrust::Authorities(STANDARD.decode(spec.str_at("caBundle")).unwrap_or_default())
        };
        Some(Self {
            name: object.name().to_owned(),
            group: spec.str_at("group").to_owned(),
            version: spec.str_at("version").to_owned(),
            group_priority: spec.i64_at("groupPriorityMinimum").unwrap_or_default(),
            version_priority: spec.i64_at("versionPriority").unwrap_or_default(),
            service: service.clone(),
            trust,
            available: false,
            resources: Value::Null,
            document: String::new(),
            foreign: None,
        })
    }

    /// Whether the status of an APIService says that some API server has reached its server.
    pub fn is_reached_by_any(object: &Value) -> bool {
        apis::conditions::is_true(object.array_at("status/conditions"), "Available") && Self::of(object).is_some()
    }

    /// Whether this server itself responds.
    pub fn is_own(&self) -> bool {
        self.service.is_null()
    }

    pub fn place(&self) -> HttpsDestination {
        HttpsDestination::of_service(&self.service)
    }

    /// The path of its discovery document.
    pub fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }
}

/// The resources of `metrics.k8s.io`: name, kind, and whether they are namespaced.
pub const USAGE_RESOURCES: [(&str, &str, bool); 2] = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)];

/// This server's own `metrics.k8s.io`, until another server registers it.
fn usage() -> RemoteApi {
    let group = "metrics.k8s.io";
    let version = "v1beta1";
    let resources = USAGE_RESOURCES.map(|(name, kind, namespaced)| {
        json!({
            "resource": name, "responseKind": { "group": group, "version": version, "kind": kind },
            "scope": if namespaced { "Namespaced" } else { "Cluster" }, "singularResource": "", "verbs": ["get", "list"],
        })
    });
    RemoteApi {
        name: format!("{version}.{group}"),
        group: group.to_owned(),
        version: version.to_owned(),
        // Those of metrics-server.
        group_priority: 100,
        version_priority: 100,
        service: Value::Null,
        trust: ServerTrust::Anyone,
        available: true,
        resources: resources.into(),
        document: String::new(),
        foreign: None,
    }
}

impl AggregatedApis {
    pub fn new(outbound: Arc<OutboundClient>) -> Self {
        Self { outbound, remotes: ArcSwap::from_pointee(vec![Arc::new(usage())]), published: watch::Sender::default() }
    }

    /// All group versions that are not kinds of this server: those of other servers, and `metrics.k8s.io`.
    pub fn remotes(&self) -> Arc<Vec<Arc<RemoteApi>>> {
        self.remotes.load_full()
    }

    /// Replaces the list.
    pub fn publish(&self, mut remotes: Vec<Arc<RemoteApi>>) {
        let own = usage();
        if !remotes.iter().any(|remote| remote.name == own.name) {
            remotes.push(Arc::new(own));
        }
        self.remotes.store(Arc::new(remotes));
        self.published.send_replace(());
    }

    /// Waits until this server has reached the server of the APIService `name`.
    pub async fn reached(&self, name: &str) {
        let is_reached = |(): &()| self.remotes().iter().any(|remote| remote.name == name && remote.available);
        // It cannot fail, as the sender is here.
        let _ = self.published.subscribe().wait_for(is_reached).await;
    }

    /// The OpenAPI v2 documents of other servers, sorted by group priority.
    pub fn documents(&self) -> Vec<Arc<AggregatedOpenApiSpec>> {
        let remotes = self.remotes();
        let mut known: Vec<(i64, &Arc<AggregatedOpenApiSpec>)> =
            remotes.iter().filter_map(|remote| Some((remote.group_priority, remote.foreign.as_ref()?))).collect();
        known.sort_by_key(|(priority, _)| std::cmp::Reverse(*priority));
        known.into_iter().map(|(_, document)| document.clone()).collect()
    }
}

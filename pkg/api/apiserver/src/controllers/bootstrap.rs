//! The objects of every cluster: system namespaces, priority classes, roles, and the Service and endpoints of the API
//! servers.

use std::collections::BTreeSet;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use pod_rules::priority::{SYSTEM_CLUSTER_CRITICAL, SYSTEM_NODE_CRITICAL};
use registry::{ObjectChange, WriteCall};
use serde_json::{Value, json};

use super::endpoints::{self, SERVICE};
use super::writer::{LoopbackWriter, Pending, all};
use crate::state::{Config, ServerState};

const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// Name, value, description.
const PRIORITY_CLASSES: [((&str, i32), &str); 2] = [
    (SYSTEM_NODE_CRITICAL, "Used for system critical pods that must not be moved from their current node."),
    (
        SYSTEM_CLUSTER_CRITICAL,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
];
const RBAC: &str = "rbac.authorization.k8s.io";

/// Creates missing objects and corrects those that must have a specific content, in the order of their dependencies.
pub async fn write(server: &ServerState) -> ApiResult<()> {
    let writer = LoopbackWriter::of(server);
    writer.namespaces().await?;
    let classes = PRIORITY_CLASSES.map(|((name, value), description)| {
        let object = json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": { "name": name },
            "value": value, "description": description,
        });
        ("scheduling.k8s.io", "priorityclasses", object)
    });
    writer.ensure_all(classes.into_iter()).await?;
    let roles = [
        ("clusterroles", auth::bootstrap::cluster_roles()),
        ("clusterrolebindings", auth::bootstrap::cluster_role_bindings()),
        ("roles", auth::bootstrap::roles()),
        ("rolebindings", auth::bootstrap::role_bindings()),
    ];
    let roles: Vec<Pending<'_>> = roles
        .into_iter()
        .flat_map(|(plural, objects)| objects.into_iter().map(move |object| (plural, object)))
        .map(|(plural, object)| Box::pin(writer.reconcile_role(plural, object)) as Pending<'_>)
        .collect();
    all(roles).await?;
    writer.service_cidr().await?;
    writer.registry.repair_service_addresses().await?;
    writer.client_authorities(&server.config).await?;
    writer.token_tracking().await?;
    writer.way_to_here(&server.config, &endpoints::at_start(server)).await
}

/// Recreates the objects that a running cluster needs: system namespaces, and the Service and endpoints of the API
/// servers.
pub async fn restore(server: &ServerState) -> ApiResult<()> {
    let writer = LoopbackWriter::of(server);
    writer.namespaces().await?;
    writer.client_authorities(&server.config).await?;
    writer.way_to_here(&server.config, &endpoints::at_start(server)).await
}

pub async fn publish_authorities(server: &ServerState) -> ApiResult<()> {
    LoopbackWriter::of(server).client_authorities(&server.config).await
}

impl LoopbackWriter<'_> {
    async fn ensure_all(&self, objects: impl Iterator<Item = (&'static str, &'static str, Value)>) -> ApiResult<()> {
        let writes = objects.map(|(group, plural, object)| Box::pin(self.ensure(group, plural, object)) as Pending<'_>);
        all(writes.collect()).await
    }

    async fn namespaces(&self) -> ApiResult<()> {
        let namespaces = NAMESPACES.map(|namespace| {
            ("", "namespaces", json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": namespace } }))
        });
        self.ensure_all(namespaces.into_iter()).await
    }

    /// Creates a bootstrap role or binding, or adds what is missing.
    async fn reconcile_role(&self, plural: &str, wanted: Value) -> ApiResult<()> {
        let found = self.found(RBAC, plural)?;
        let call = self.call(found, &wanted);
        if self.registry.get(found.resource, call.namespace, call.name).is_err() {
            return self.ensure(RBAC, plural, wanted.clone()).await;
        }
        let mend = |current: Value| Ok(auth::bootstrap::reconcile(&current, &wanted).unwrap_or(current));
        self.registry.update(&call, ObjectChange::Patch(&mend)).await.map(drop)
    }

    /// Publishes the ranges of Service addresses as a ServiceCIDR.
    async fn service_cidr(&self) -> ApiResult<()> {
        let group = "networking.k8s.io";
        let plural = "servicecidrs";
        let ranges: Vec<String> = self.registry.service_options().ranges.iter().map(ToString::to_string).collect();
        let object = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": { "name": SERVICE },
            "spec": { "cidrs": ranges },
        });
        self.ensure(group, plural, object.clone()).await?;
        let found = self.found(group, plural)?;
        let call = self.call(found, &object);
        self.registry.update(&call, ObjectChange::Patch(&|current| Ok(with_second_range(current, &ranges)))).await?;
        let call = WriteCall { subresource: "status", ..self.call(found, &object) };
        let ready = |mut current: Value| {
            if current["spec"]["cidrs"] != json!(ranges) {
                tracing::warn!(
                    flags = ?ranges, current = %current["spec"]["cidrs"],
                    "the ranges of the ServiceCIDR kubernetes stay as they are; change the flags to match, or replace the object"
                );
            } else if current.array_at("status/conditions").is_empty() {
                let now = apimachinery::time::now_rfc3339();
                current["status"]["conditions"] = json!([{
                    "type": "Ready", "status": "True", "reason": "", "lastTransitionTime": now,
                    "message": "Kubernetes default Service CIDR is ready",
                }]);
            }
            Ok(current)
        };
        self.registry.update(&call, ObjectChange::Patch(&ready)).await.map(drop)
    }

    /// Publishes the CAs for clients, so that extension API servers, schedulers and controller managers can
    /// authenticate the same users. Like upstream's, the lists are JSON strings.
    async fn client_authorities(&self, config: &Config) -> ApiResult<()> {
        let authorities = &config.client_authorities;
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": "extension-apiserver-authentication", "namespace": "kube-system" },
            "data": {
                "client-ca-file": authorities.clients.roots().to_pem(),
                "requestheader-client-ca-file": authorities.request_header.to_pem(),
                "requestheader-allowed-names": r#"["system:auth-proxy"]"#,
                "requestheader-username-headers": r#"["X-Remote-User"]"#,
                "requestheader-uid-headers": r#"["X-Remote-Uid"]"#,
                "requestheader-group-headers": r#"["X-Remote-Group"]"#,
                "requestheader-extra-headers-prefix": r#"["X-Remote-Extra-"]"#,
            },
        });
        self.replace("", "configmaps", object).await
    }

    /// Says since when the use of legacy tokens is recorded. The controller that removes unused ones needs to know.
    async fn token_tracking(&self) -> ApiResult<()> {
        let today = Timestamp::now().to_zoned(TimeZone::UTC).date().to_string();
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": "kube-apiserver-legacy-service-account-token-tracking", "namespace": "kube-system" },
            "data": { "since": today },
        });
        self.ensure("", "configmaps", object).await
    }

    /// The `kubernetes` Service and its endpoints.
    async fn way_to_here(&self, config: &Config, addresses: &BTreeSet<String>) -> ApiResult<()> {
        let labels = json!({ "component": "apiserver", "provider": "kubernetes" });
        let address = config.service_address.to_string();
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": SERVICE, "namespace": "default", "labels": labels },
            "spec": {
                "type": "ClusterIP", "clusterIP": address, "clusterIPs": [address], "sessionAffinity": "None",
                "ports": [{ "name": "https", "port": 443, "protocol": "TCP", "targetPort": config.secure_port }],
            },
        });
        self.ensure("", "services", service).await?;
        if config.advertised().is_loopback() {
            // Pods cannot reach a loopback address, and validation refuses it in Endpoints.
            tracing::warn!("this server offers the API on a loopback address: pods cannot reach it");
            return Ok(());
        }
        endpoints::write(self, config, addresses).await
    }
}

/// Adds the secondary range if a cluster gets a second address family. Other changes of a ServiceCIDR are not allowed.
fn with_second_range(mut service_cidr: Value, ranges: &[String]) -> Value {
    let is_first = |current: &[Value]| matches!((current, ranges), ([only], [first, _]) if only == first);
    if is_first(service_cidr.array_at("spec/cidrs")) {
        service_cidr["spec"]["cidrs"] = json!(ranges);
    }
    service_cidr
}

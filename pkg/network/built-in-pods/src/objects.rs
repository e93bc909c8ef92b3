//! The DaemonSet of each part, and the NetworkPolicy that lets it work under a default-deny policy in `kube-system`.
//!
//! Every server creates those that are missing. Users may edit them.

use std::sync::Arc;

use client::{Client, Informers, WatchScope, raw};
use component_helpers::meta::ObjectMeta;
use component_helpers::nodes::CONTROL_PLANE;
use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};

use crate::{BuiltInPart, DNS_PORT, NAMESPACE, PART_LABEL};

const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets";
const POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies";

#[derive(Debug, Deserialize)]
struct DaemonSet {
    metadata: ObjectMeta,
}

#[derive(Debug, Deserialize)]
struct NetworkPolicy {
    metadata: ObjectMeta,
}

client::cached!(DaemonSet, "apps", "v1", "daemonsets", at metadata);
client::cached!(NetworkPolicy, "networking.k8s.io", "v1", "networkpolicies", at metadata);

#[derive(Clone)]
pub struct PartObjects {
    pub informers: Informers,
    pub part: BuiltInPart,
    pub image: &'static str,
    /// `None` leaves the objects alone.
    pub is_wanted: watch::Receiver<Option<bool>>,
}

/// Creates or removes the objects. Returns only with an error.
pub fn maintain(objects: PartObjects) -> BoxFuture<'static, Result<(), kube::Error>> {
    Box::pin(async move {
        let PartObjects { informers, part, image, mut is_wanted } = objects;
        let sets = informers.get::<DaemonSet>(WatchScope::object(NAMESPACE, part.name()));
        let policies = informers.get::<NetworkPolicy>(WatchScope::object(NAMESPACE, part.name()));
        let changed = Arc::new(Notify::new());
        let [of_sets, of_policies] = [changed.clone(), changed.clone()];
        let _handlers =
            (sets.handle(move |_| of_sets.notify_one()), policies.handle(move |_| of_policies.notify_one()));
        tokio::join!(sets.synced(), policies.synced());

        let client = informers.client();
        loop {
            let wish = *is_wanted.borrow_and_update();
            if wish == Some(false) {
                remove(client, part).await?;
            }
            if wish == Some(true) && policies.store().is_empty() {
                write(client, "POST", POLICIES, &policy(part)).await?;
            }
            if wish == Some(true) && sets.store().is_empty() {
                write(client, "POST", DAEMON_SETS, &daemon_set(part, image)).await?;
            }

            tokio::select! {
                () = changed.notified() => {}
                Ok(()) = is_wanted.changed() => {}
            }
        }
    })
}

/// A user's objects of the same name stay.
pub fn remove(client: &Client, part: BuiltInPart) -> BoxFuture<'_, Result<(), kube::Error>> {
    Box::pin(async move {
        for collection in [DAEMON_SETS, POLICIES] {
            let path = format!("{collection}/{}", part.name());
            let object: Option<Value> = raw::get_object(client, &path).await?;
            if object.is_some_and(|object| object["metadata"]["labels"][PART_LABEL] == part.name()) {
                write(client, "DELETE", &path, &json!({})).await?;
            }
        }
        Ok(())
    })
}

async fn write(client: &Client, method: &str, path: &str, body: &Value) -> Result<(), kube::Error> {
    let if_another_was_faster = if method == "DELETE" { 404 } else { 409 };
    match raw::send(client, method, path, body).unread().await {
        Err(kube::Error::Api(status)) if status.code == if_another_was_faster => Ok(()),
        outcome => outcome,
    }
}

fn metadata(part: BuiltInPart) -> Value {
    json!({"name": part.name(), "labels": {PART_LABEL: part.name(), "app.kubernetes.io/managed-by": "coracle"}})
}

fn selector(part: BuiltInPart) -> Value {
    json!({"matchLabels": {PART_LABEL: part.name()}})
}

fn policy(part: BuiltInPart) -> Value {
    let mut spec = match part {
        BuiltInPart::Dns => json!({
            "policyTypes": ["Ingress"],
            "ingress": [{"ports": [{"protocol": "UDP", "port": DNS_PORT}, {"protocol": "TCP", "port": DNS_PORT}]}],
        }),
        BuiltInPart::Gateway => json!({"policyTypes": ["Egress"], "egress": [{}]}),
    };
    spec["podSelector"] = selector(part);
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata(part), "spec": spec})
}

fn daemon_set(part: BuiltInPart, image: &str) -> Value {
    let mut labels = json!({PART_LABEL: part.name()});
    let mut nodes = json!({});
    nodes[part.node_label()] = "true".into();
    let mut container = json!({
        "name": "network",
        "image": image,
        "imagePullPolicy": "Never",
        // The nodes turn away from the pod in this time.
        "lifecycle": {"preStop": {"sleep": {"seconds": 3}}},
        "securityContext": {
            "runAsUser": 65535,
            "runAsNonRoot": true,
            "readOnlyRootFilesystem": true,
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    });

    let mut affinity = Value::Null;
    match part {
        BuiltInPart::Dns => {
            labels["k8s-app"] = "kube-dns".into();
            container["readinessProbe"] = json!({"tcpSocket": {"port": DNS_PORT}, "periodSeconds": 5});
            container["ports"] = json!([
                {"name": "dns", "protocol": "UDP", "containerPort": DNS_PORT},
                {"name": "dns-tcp", "protocol": "TCP", "containerPort": DNS_PORT},
            ]);
        }
        BuiltInPart::Gateway => {
            labels["app.kubernetes.io/name"] = part.name().into();
            // Policies admit this pod, and an agent can give itself the first label but not this one. Its value varies.
            let on_server = json!({"matchExpressions": [{"key": CONTROL_PLANE, "operator": "Exists"}]});
            affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [on_server]}}});
        }
    }

    let pod = json!({
        "containers": [container],
        "nodeSelector": nodes,
        "affinity": affinity,
        "tolerations": [{"operator": "Exists"}],
        "priorityClassName": "system-node-critical",
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "dnsPolicy": "Default",
    });
    let spec = json!({"selector": selector(part), "template": {"metadata": {"labels": labels}, "spec": pod}});
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata(part), "spec": spec})
}

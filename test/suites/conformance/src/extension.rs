//! The program of `test/programs/extension` in a pod: webhooks and an API server behind a Service.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pki::{CertificateAuthority, Sans};
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{CONFIG_MAP, Kind, POD, SECRET, SERVICE};
use crate::must::must_refuse;
use crate::visitor::is_ready;
use crate::wait::eventually;

/// The names of its Service and pod, and of the Secret with its certificate.
const NAME: &str = "extension";

pub struct Extension<'a> {
    cluster: &'a Cluster,
    /// The CA of its certificate, in base64.
    pub ca_bundle: String,
}

/// The objects that a webhook reviews.
pub fn rule(kind: Kind, operations: &[&str]) -> Value {
    let (group, version) = kind.group_version();
    json!({
        "apiGroups": [group], "apiVersions": [version], "resources": [kind.plural], "operations": operations, "scope": "*",
    })
}

impl<'a> Extension<'a> {
    /// Starts the pod in the test's namespace and waits until it is ready.
    pub async fn start(cluster: &'a Cluster) -> anyhow::Result<Self> {
        Self::start_with(cluster, json!([]), json!([]), json!([])).await
    }

    /// Does the same with environment variables and mounted volumes.
    pub async fn start_with(
        cluster: &'a Cluster,
        environment: Value,
        mut volumes: Value,
        mut mounts: Value,
    ) -> anyhow::Result<Self> {
        let authority = CertificateAuthority::generate("extension")?;
        let host = format!("{NAME}.{}.svc", cluster.unique);
        let leaf = authority.issue_server(&host, &[], &Sans { hostnames: vec![host.clone()], ips: Vec::new() })?;
        let certificate = json!({"tls.crt": leaf.cert_pem(), "tls.key": leaf.key_pem()});
        let secret = json!({"metadata": {"name": NAME}, "type": "kubernetes.io/tls", "stringData": certificate});
        cluster.of(SECRET).create(&secret).await?;
        crate::samples::push(&mut volumes, json!({"name": "certs", "secret": {"secretName": NAME}}));
        crate::samples::push(&mut mounts, json!({"name": "certs", "mountPath": "/certs"}));
        let labels = json!({"app": NAME});
        let mut pod = crate::samples::pod_spec(json!({
            "name": NAME, "image": crate::samples::EXTENSION, "env": environment, "volumeMounts": mounts,
            "readinessProbe": {"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 30},
        }));
        pod["volumes"] = volumes;
        cluster.of(POD).create(&json!({"metadata": {"name": NAME, "labels": labels}, "spec": pod})).await?;
        let ports = json!([
            {"name": "https", "port": 443, "targetPort": 8443}, {"name": "http", "port": 80, "targetPort": 8080},
        ]);
        let service = json!({"metadata": {"name": NAME}, "spec": {"selector": labels, "ports": ports}});
        cluster.of(SERVICE).create(&service).await?;
        cluster.of(POD).until(NAME, "the extension MUST be ready", is_ready).await?;
        let extension = Self { cluster, ca_bundle: STANDARD.encode(authority.cert_pem()) };
        eventually(async || extension.seen().await.map(drop)).await?;
        Ok(extension)
    }

    /// Returns the client configuration for one of its paths.
    pub fn client_config(&self, path: &str) -> Value {
        json!({
            "service": {"namespace": self.cluster.unique, "name": NAME, "port": 443, "path": path},
            "caBundle": self.ca_bundle,
        })
    }

    /// Returns the reviews that its webhooks received, oldest first.
    pub async fn seen(&self) -> anyhow::Result<Value> {
        self.cluster
            .raw(&format!("/api/v1/namespaces/{}/services/http:{NAME}:80/proxy/seen", self.cluster.unique))
            .await
    }

    /// Returns a webhook that executes `steps` (see the program) for the test's own namespaces. It has the longest
    /// timeout that the API allows.
    pub fn webhook(&self, name: &str, steps: &str, rules: Value) -> Value {
        json!({
            "name": format!("{name}.conformance.example.com"), "rules": rules,
            "clientConfig": self.client_config(&format!("/admit/{steps}")),
            "namespaceSelector": {"matchLabels": self.cluster.labels()},
            "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 30,
        })
    }

    /// Returns a webhook configuration with an additional webhook that refuses the requests of
    /// [`Self::until_effective`].
    pub fn configuration(&self, name: &str, mut webhooks: Vec<Value>) -> Value {
        let name = format!("{}-{name}", self.cluster.unique);
        let mut marker = self.webhook("marker", "deny", json!([rule(CONFIG_MAP, &["CREATE"])]));
        marker["objectSelector"] = json!({"matchLabels": {"marker": name}});
        webhooks.push(marker);
        json!({"metadata": {"name": name, "labels": self.cluster.labels()}, "webhooks": webhooks})
    }

    /// Creates a configuration and waits until it is in effect.
    pub async fn register(&self, kind: Kind, name: &str, webhooks: Vec<Value>) -> anyhow::Result<Value> {
        let created = self.cluster.of(kind).create(&self.configuration(name, webhooks)).await?;
        self.until_effective(created["metadata"]["name"].as_str().unwrap_or_default()).await?;
        Ok(created)
    }

    /// Waits until the webhooks of a configuration are called.
    pub async fn until_effective(&self, configuration: &str) -> anyhow::Result<()> {
        let marker = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "marker", "labels": {"marker": configuration}},
        });
        let path = format!("{}?dryRun=All", self.cluster.of(CONFIG_MAP).path());
        eventually(async || {
            let headers = [("content-type", "application/json")];
            let outcome = self.cluster.request("POST", &path, &headers, marker.to_string().into()).await;
            must_refuse(outcome, 403, "a registered webhook MUST be called").map(drop)
        })
        .await
    }
}

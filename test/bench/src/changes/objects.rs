//! The objects of the scenes.

use pki::{CertificateAuthority, Sans};
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::{Value, json};

const IMAGE: &str = "coracle.invalid/web:v1";

/// An object with these fields beside its metadata. `kind` begins with its API version, as in `apps/v1/Deployment`.
pub fn object(kind: &str, name: &str, mut fields: Value) -> Value {
    let (version, kind) = kind.rsplit_once('/').unwrap_or(("v1", kind));
    fields["apiVersion"] = version.into();
    fields["kind"] = kind.into();
    fields["metadata"]["name"] = name.into();
    fields
}

pub fn named(kind: &str, name: &str) -> Value {
    object(kind, name, json!({}))
}

pub fn within(namespace: &str, mut object: Value) -> Value {
    object["metadata"]["namespace"] = namespace.into();
    object
}

fn selecting(app: &str) -> Value {
    json!({"matchLabels": {"app": app}})
}

/// For the hollow nodes.
fn template(app: &str) -> Value {
    let container = json!({"name": "web", "image": IMAGE, "resources": {"requests": {"cpu": "10m"}}});
    json!({"metadata": {"labels": {"app": app}}, "spec": {"nodeSelector": {"bench": "true"}, "containers": [container]}})
}

pub fn pod(name: &str, app: &str) -> Value {
    object("Pod", name, template(app))
}

pub fn real_pod(name: &str, node: &str) -> Value {
    let spec = json!({"nodeName": node, "containers": [{"name": "web", "image": IMAGE}]});
    object("Pod", name, json!({"metadata": {"labels": {"app": name}}, "spec": spec}))
}

/// A Deployment, a StatefulSet or a DaemonSet. Another version rolls it.
pub fn workload(kind: &str, app: &str, replicas: Option<usize>, version: usize) -> Value {
    let mut spec = json!({"replicas": replicas, "selector": selecting(app), "template": template(app)});
    spec["template"]["metadata"]["annotations"] = json!({"version": version.to_string()});
    spec.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
    object(&format!("apps/v1/{kind}"), app, json!({"spec": spec}))
}

fn job_spec(name: &str) -> Value {
    let mut template = template(name);
    template["spec"]["restartPolicy"] = "Never".into();
    json!({"template": template})
}

pub fn job(name: &str) -> Value {
    object("batch/v1/Job", name, json!({"spec": job_spec(name)}))
}

/// It is never due.
pub fn cron_job(name: &str) -> Value {
    object(
        "batch/v1/CronJob",
        name,
        json!({"spec": {"schedule": "0 0 31 2 *", "jobTemplate": {"spec": job_spec(name)}}}),
    )
}

pub fn autoscaler(app: &str) -> Value {
    let spec =
        json!({"maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": app}});
    object("autoscaling/v2/HorizontalPodAutoscaler", app, json!({"spec": spec}))
}

pub fn budget(app: &str) -> Value {
    object("policy/v1/PodDisruptionBudget", app, json!({"spec": {"selector": selecting(app), "maxUnavailable": 1}}))
}

pub fn service(name: &str, app: &str) -> Value {
    object("Service", name, json!({"spec": {"selector": {"app": app}, "ports": [{"port": 80}]}}))
}

pub fn headless_service(name: &str, app: &str) -> Value {
    let mut service = service(name, app);
    service["spec"]["clusterIP"] = "None".into();
    service
}

pub fn load_balancer(name: &str, port: usize) -> Value {
    let spec = json!({"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": port}]});
    object("Service", name, json!({"spec": spec}))
}

pub fn config_map(name: &str, version: usize) -> Value {
    object("ConfigMap", name, json!({"data": {"version": version.to_string()}}))
}

pub fn large_secret(name: &str) -> Value {
    object("Secret", name, json!({"data": {"release": Alphanumeric.sample_string(&mut rand::rng(), 100_000)}}))
}

pub fn certificate(name: &str) -> Value {
    let names = Sans { hostnames: vec![format!("{name}.example")], ..Sans::default() };
    let issue = || CertificateAuthority::generate("bench")?.issue_server(name, &[], &names);
    let leaf = issue().expect("a certificate for a plain name");
    let data = json!({"tls.crt": leaf.cert_pem(), "tls.key": leaf.key_pem()});
    object("Secret", name, json!({"type": "kubernetes.io/tls", "stringData": data}))
}

pub fn quota(resource: &str) -> Value {
    object("ResourceQuota", "all", json!({"spec": {"hard": {resource: "100000"}}}))
}

pub fn ingress(name: &str) -> Value {
    let (host, backend) = (format!("{name}.example"), json!({"service": {"name": "web", "port": {"number": 80}}}));
    let rule = json!({"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
    let spec = json!({"rules": [rule], "tls": [{"hosts": [host], "secretName": name}]});
    object("networking.k8s.io/v1/Ingress", name, json!({"spec": spec}))
}

pub fn gateway() -> Value {
    let spec = json!({"gatewayClassName": "coracle", "listeners": [{"name": "web", "protocol": "HTTP", "port": 80}]});
    object("gateway.networking.k8s.io/v1/Gateway", "web", json!({"spec": spec}))
}

pub fn route(name: &str) -> Value {
    let rules = json!([{"backendRefs": [{"name": name, "port": 80}]}]);
    let spec = json!({"parentRefs": [{"name": "web"}], "hostnames": [format!("{name}.example")], "rules": rules});
    object("gateway.networking.k8s.io/v1/HTTPRoute", name, json!({"spec": spec}))
}

/// Admits the pods whose label `app` is, or is not, `peer`.
pub fn policy(name: &str, app: &str, operator: &str, peer: &[&str]) -> Value {
    let peers = json!({"matchExpressions": [{"key": "app", "operator": operator, "values": peer}]});
    let spec = json!({"podSelector": selecting(app), "ingress": [{"from": [{"podSelector": peers}]}]});
    object("networking.k8s.io/v1/NetworkPolicy", name, json!({"spec": spec}))
}

/// As in public projects, about ten kinds share a group.
pub fn definition(number: usize) -> Value {
    let schema = json!({"type": "object", "properties": {"spec": {"type": "string"}}});
    let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]);
    let (group, plural) = (format!("group-{}.example", number / 10), format!("thing{number}s"));
    let names = json!({"kind": format!("Thing{number}"), "plural": plural});
    let spec = json!({"group": group, "scope": "Namespaced", "names": names, "versions": versions});
    object("apiextensions.k8s.io/v1/CustomResourceDefinition", &format!("{plural}.{group}"), json!({"spec": spec}))
}

/// Kubernetes adds its rule to the roles `view`, `edit` and `admin`.
pub fn aggregated_role(name: &str) -> Value {
    let labels = json!({"rbac.authorization.k8s.io/aggregate-to-view": "true"});
    let rules = json!([{"apiGroups": [format!("{name}.example")], "resources": ["things"], "verbs": ["get", "list"]}]);
    object("rbac.authorization.k8s.io/v1/ClusterRole", name, json!({"metadata": {"labels": labels}, "rules": rules}))
}

pub fn binding(name: &str) -> Value {
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"});
    let fields = json!({"roleRef": role, "subjects": [{"kind": "User", "name": name}]});
    object("rbac.authorization.k8s.io/v1/RoleBinding", name, fields)
}

pub fn admission_policy(name: &str) -> [Value; 2] {
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["podtemplates"]});
    let validations = json!([{"expression": format!("object.metadata.name != '{name}'")}]);
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": validations});
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    [("Policy", policy), ("PolicyBinding", binding)].map(|(kind, spec)| {
        object(&format!("admissionregistration.k8s.io/v1/ValidatingAdmission{kind}"), name, json!({"spec": spec}))
    })
}

/// A PersistentVolume, and a claim that fits it.
pub fn volume(name: &str) -> [Value; 2] {
    let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Gi"}));
    let volume =
        json!({"storageClassName": "static", "accessModes": modes, "capacity": size, "hostPath": {"path": "/tmp"}});
    let claim = json!({"storageClassName": "static", "accessModes": modes, "resources": {"requests": size}});
    [("PersistentVolume", volume), ("PersistentVolumeClaim", claim)]
        .map(|(kind, spec)| object(kind, name, json!({"spec": spec})))
}

pub fn event(name: &str) -> Value {
    let about = json!({"kind": "Pod", "namespace": "default", "name": name});
    object("Event", name, json!({"involvedObject": about, "reason": "Pulled", "message": "The image is present"}))
}

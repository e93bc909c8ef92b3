//! Finds the imported objects that need one which the import leaves out.
//!
//! It goes by the names of fields and not by their places, because custom kinds use the same names.

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use component_base::manual::ManualPage;
use serde_json::{Value, json};

use crate::cluster::describe;
use crate::inventory::Inventory;
use crate::problems::{ADD_ONS_PAGE, ImportProblem, real_traefik};
use crate::selection::{ObjectSelection, SYSTEM};
use crate::volumes::{has_labels, pod_labels};

/// Coracle has its own version of these. The gateway serves the class `traefik` of Ingresses.
const REPLACED: [(&str, &str); 5] = [
    ("ConfigMap", "extension-apiserver-authentication"),
    ("ConfigMap", "local-path-config"),
    ("IngressClass", "traefik"),
    ("Service", "kube-dns"),
    ("StorageClass", "local-path"),
];

/// A problem that is gone if the new cluster has the object at `path`.
pub struct UnmetNeed {
    pub path: String,
    pub problem: ImportProblem,
}

pub fn find(old: &Inventory, selection: &ObjectSelection<'_>, imported: &[&Value]) -> Vec<UnmetNeed> {
    let is_lost =
        |object: &Value| !selection.is_made_again(object) && !REPLACED.contains(&(object.kind(), object.name()));
    let lost: Vec<_> =
        old.all().filter(|(resource, object)| is_lost(object) && !selection.is_imported(resource, object)).collect();

    let mut needs = Vec::new();
    for object in imported {
        let mentions = Mentions::of(object);
        for (resource, target) in &lost {
            let verb = match mentions.includes(target) {
                true => "names",
                false if selects(object, target) && !selects_dns(object) => "selects",
                false => continue,
            };
            let problem = format!("it {verb} the {}, which is left out", describe(target));
            needs.push(UnmetNeed {
                path: resource.path(target),
                problem: ImportProblem::of(object, problem, remedy(target)),
            });
        }

        if selects_dns(object) && !imported.iter().any(|workload| selects(object, workload)) {
            let problem = "it selects the pods of CoreDNS, and Coracle's DNS has no pods";
            let remedy = format!("install CoreDNS as {ADD_ONS_PAGE} shows, or use the Service kube-dns");
            let path = format!("/apis/apps/v1/namespaces/{SYSTEM}/deployments/coredns");
            needs.push(UnmetNeed { path, problem: ImportProblem::of(object, problem, remedy) });
        }
    }
    needs
}

fn remedy(target: &Value) -> String {
    match target.kind() {
        _ if target.is_deleting() => "that object is being deleted; create it again, or name another".to_owned(),
        "GatewayClass" | "Gateway" => format!("use a Gateway of the class coracle, or {}", real_traefik()),
        "RuntimeClass" => {
            format!("give the new nodes that runtime and its class, as {} shows", ManualPage("docs/reference/nodes.md"))
        }
        _ if target.name().contains("traefik") => format!("change it to use Coracle's gateway, or {}", real_traefik()),
        _ => "create that object in the new cluster, or change this one".to_owned(),
    }
}

fn selects(object: &Value, target: &Value) -> bool {
    let selector = &object["spec"]["selector"];
    match object.kind() {
        "Service" => object.namespace() == target.namespace() && has_labels(pod_labels(target), selector),
        "PodMonitor" => has_labels(pod_labels(target), &selector["matchLabels"]),
        "ServiceMonitor" => {
            target.kind() == "Service" && has_labels(&target["metadata"]["labels"], &selector["matchLabels"])
        }
        _ => false,
    }
}

fn selects_dns(object: &Value) -> bool {
    (object.kind(), object.namespace()) == ("Service", SYSTEM)
        && object["spec"]["selector"] == json!({"k8s-app": "kube-dns"})
}

/// The kind that a field refers to, with a name or with an object that has one.
fn kind_of_field(field: &str) -> &'static str {
    match field {
        "claimName" => "PersistentVolumeClaim",
        "configMap" | "configMapRef" | "configMapKeyRef" | "configMapName" => "ConfigMap",
        "gatewayClassName" => "GatewayClass",
        "middlewares" => "Middleware",
        "parentRefs" => "Gateway",
        "priorityClassName" => "PriorityClass",
        "runtimeClassName" => "RuntimeClass",
        "secret" | "secretName" | "secretRef" | "secretKeyRef" | "imagePullSecrets" | "certificateRefs" => "Secret",
        "service" | "services" | "serviceName" | "backendRef" | "backendRefs" => "Service",
        "serviceAccountName" | "serviceAccountRef" => "ServiceAccount",
        "storageClass" | "storageClassName" => "StorageClass",
        "volumeName" => "PersistentVolume",
        _ if field.ends_with("SecretRef") => "Secret",
        _ => "",
    }
}

/// Everything in an object that may stand for another one.
#[derive(Default)]
struct Mentions<'a> {
    /// Kind, namespace and name.
    references: Vec<[&'a str; 3]>,
    /// They may contain the DNS name of a Service.
    texts: Vec<&'a str>,
}

impl<'a> Mentions<'a> {
    fn of(object: &'a Value) -> Self {
        let mut mentions = Self::default();
        for (field, value) in object.as_object().into_iter().flatten() {
            if field != "metadata" && field != "status" {
                mentions.collect(field, value, object.namespace());
            }
        }
        mentions
    }

    fn collect(&mut self, field: &str, value: &'a Value, namespace: &'a str) {
        let kind = value["kind"].as_str().unwrap_or(kind_of_field(field));
        if !kind.is_empty() {
            let name = value.as_str().unwrap_or(text(&value["name"]));
            self.references.push([kind, value["namespace"].as_str().unwrap_or(namespace), name]);
        }

        match value {
            Value::String(text) if text.contains('.') => self.texts.push(text),
            Value::Array(items) => {
                for item in items {
                    self.collect(field, item, namespace);
                }
            }
            Value::Object(fields) if field != "openAPIV3Schema" => {
                for (field, value) in fields {
                    self.collect(field, value, namespace);
                }
            }
            _ => {}
        }
    }

    fn includes(&self, target: &Value) -> bool {
        let is_target = |[kind, namespace, name]: &[&str; 3]| {
            (*kind, *name) == (target.kind(), target.name()) && ["", namespace].contains(&target.namespace())
        };
        self.references.iter().any(is_target) || target.kind() == "Service" && self.has_host_of(target)
    }

    fn has_host_of(&self, service: &Value) -> bool {
        let host = format!("{}.{}", service.name(), service.namespace());
        let texts = self.texts.iter().filter(|text| text.contains(&host));
        let mut words = texts.flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '.'));
        words.any(|word| word.strip_prefix(&host).is_some_and(|rest| rest.is_empty() || rest.starts_with(".svc")))
    }
}

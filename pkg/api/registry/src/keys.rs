//! The keys of objects: `/registry/<group or core>/<plural>/[<namespace>/]<name>`.

use model::Resource;
use storage::Urgency;

fn group(resource: &Resource) -> &'static str {
    if resource.storage_group.is_empty() { "core" } else { resource.storage_group }
}

pub fn object(resource: &Resource, namespace: &str, name: &str) -> String {
    let group = group(resource);
    let mut key = String::with_capacity(14 + group.len() + resource.plural.len() + namespace.len() + name.len());
    push_root(&mut key, group, resource.plural);
    if resource.namespaced {
        key.push_str(namespace);
        key.push('/');
    }
    key.push_str(name);
    key
}

/// The common prefix of all objects of a resource, or of those in `namespace`.
pub fn prefix(resource: &Resource, namespace: Option<&str>) -> String {
    let mut key = String::with_capacity(64);
    push_root(&mut key, group(resource), resource.plural);
    if let Some(namespace) = namespace.filter(|_| resource.namespaced) {
        key.push_str(namespace);
        key.push('/');
    }
    key
}

/// Splits a key into namespace (empty for cluster-scoped resources) and name.
pub fn split<'k>(resource: &Resource, key: &'k str) -> (&'k str, &'k str) {
    let mut parts = key.rsplitn(3, '/');
    let name = parts.next().unwrap_or("");
    let namespace = if resource.namespaced { parts.next().unwrap_or("") } else { "" };
    (namespace, name)
}

/// The key in upstream's store, which some error messages contain.
pub fn shown(resource: &Resource, namespace: &str, name: &str) -> String {
    let custom = format!("{}/{}", resource.group, resource.plural);
    let place = match (resource.group, resource.plural) {
        _ if resource.form.is_some() => custom.as_str(),
        ("", "endpoints") => "services/endpoints",
        ("", "nodes") => "minions",
        ("", "replicationcontrollers") => "controllers",
        ("", "services") => "services/specs",
        ("networking.k8s.io", "ingresses") => "ingress",
        ("apiextensions.k8s.io", _) => "apiextensions.k8s.io/customresourcedefinitions",
        ("apiregistration.k8s.io", _) => "apiregistration.k8s.io/apiservices",
        (_, plural) => plural,
    };
    let namespace = if resource.namespaced { format!("{namespace}/") } else { String::new() };
    format!("/registry/{place}/{namespace}{name}")
}

/// Says what can still be written when the store is full. Without Leases and Nodes the cluster would stop, and without what
/// controllers create, existing workloads would neither fail over nor roll out. Events tell of it, and make their own room.
pub fn urgency(key: &[u8], body: &[u8]) -> Urgency {
    let is_controlled = || String::from_utf8_lossy(body).contains(r#""controller":true"#);
    match String::from_utf8_lossy(key).split('/').collect::<Vec<_>>()[..] {
        [_, _, "coordination.k8s.io", "leases", ..] | [_, _, "core", "nodes", ..] => Urgency::Cluster,
        [_, _, "core", "events", ..] | [_, _, "storage.k8s.io", "volumeattachments", ..] => Urgency::Workload,
        [_, _, "core", "pods", ..]
        | [_, _, "apps", "replicasets" | "controllerrevisions", ..]
        | [_, _, "discovery.k8s.io", "endpointslices", ..]
        | [_, _, "resource.k8s.io", "resourceclaims", ..]
            if is_controlled() =>
        {
            Urgency::Workload
        }
        _ => Urgency::None,
    }
}

/// Whether the key is that of a Lease or an Event, whose content is soon out of date.
pub fn expires(key: &[u8]) -> bool {
    key.starts_with(b"/registry/coordination.k8s.io/leases/") || key.starts_with(b"/registry/core/events/")
}

/// Names the objects of a directory of keys, such as `deployments.apps in shop`.
pub fn describe_directory(directory: &str) -> Option<String> {
    let mut parts = directory.strip_prefix("/registry/")?.split('/');
    let (group, plural) = (parts.next()?, parts.next()?);
    let resource = if group == "core" { plural.to_owned() } else { format!("{plural}.{group}") };
    Some(parts.next().map_or_else(|| resource.clone(), |namespace| format!("{resource} in {namespace}")))
}

/// The start of the keys of Secrets.
pub const SECRETS: &str = "/registry/core/secrets/";

fn push_root(key: &mut String, group: &str, plural: &str) {
    key.push_str("/registry/");
    key.push_str(group);
    key.push('/');
    key.push_str(plural);
    key.push('/');
}

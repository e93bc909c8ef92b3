//! The description of a request for webhooks and expressions.

use apimachinery::{GroupVersionKind, GroupVersionResource};
use serde_json::{Map, Value, json};

use crate::Attributes;
use crate::versions::ServedEndpoint;

/// The `request` of an AdmissionReview, without UID and objects. `served` is the requested resource. Like upstream,
/// omits empty strings, which expressions can observe.
pub fn describe(a: &Attributes<'_>, served: &ServedEndpoint) -> Map<String, Value> {
    let asked = a.served();
    let mut request = Map::new();
    let mut put = |name: &str, value: Value| drop(request.insert(name.to_owned(), value));
    put("kind", kind(&served.kind));
    put("resource", resource(&served.resource));
    put("requestKind", kind(&asked.kind));
    put("requestResource", resource(&asked.resource));
    put("operation", a.operation.name().into());
    put("userInfo", a.user.to_value());
    put("dryRun", a.dry_run.into());
    put("options", (a.options)());
    let texts = [
        ("subResource", a.subresource),
        ("requestSubResource", a.subresource),
        ("name", a.name),
        ("namespace", a.namespace),
    ];
    for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
        put(name, text.into());
    }
    request
}

fn kind(kind: &GroupVersionKind) -> Value {
    json!({"group": kind.group, "version": kind.version, "kind": kind.kind})
}

fn resource(resource: &GroupVersionResource) -> Value {
    json!({"group": resource.group, "version": resource.version, "resource": resource.resource})
}

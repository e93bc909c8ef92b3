//! The API `metrics.k8s.io`, for `kubectl top` and autoscalers. Kubelets measure; nothing is stored.
//!
//! The API behaves like one of another server, so an installed metrics-server takes its place with its APIService.

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, GroupResource, duration};
use http::{Method, StatusCode};
use jiff::Timestamp;
use registry::{ListError, ListQuery, SelectionPredicate, StoredObject};
use serde_json::{Value, json};

use crate::catalogue::aggregation::USAGE_RESOURCES;
use crate::http::respond::{self, Response};
use crate::outbound::usage::{ClusterUsage, ResourceUsage};
use crate::state::{RequestContext, method_not_allowed};

const API_VERSION: &str = "metrics.k8s.io/v1beta1";

pub async fn serve(context: &RequestContext<'_>) -> ApiResult<Response> {
    if !matches!(context.parts.method, Method::GET | Method::HEAD) {
        return Err(method_not_allowed());
    }
    let info = &context.info;
    if info.path.starts_with("/openapi/") {
        return Ok(respond::no_page());
    }
    if !info.is_resource {
        return Ok(respond::json(StatusCode::OK, &resource_list()));
    }
    let (kind, describe): (&str, Describe) = match (info.resource, info.subresource) {
        ("nodes", "") if info.namespace.is_empty() => ("NodeMetrics", node),
        ("pods", "") if info.name.is_empty() || !info.namespace.is_empty() => ("PodMetrics", pod),
        _ => return Err(ApiError::page_not_found()),
    };
    if !matches!(info.verb, "get" | "list") {
        return Err(method_not_allowed());
    }
    let nodes: Vec<Value> = context.registry().read_all("", "nodes", "").iter().map(StoredObject::decode).collect();
    let usages = context.server.usage.usages(&context.server.config.kubelets, &nodes).await;
    let described = |object: &Value| {
        let mut described = describe(object, &usages)?;
        described["kind"] = kind.into();
        described["apiVersion"] = API_VERSION.into();
        Some(described)
    };
    if info.verb == "get" {
        let object = context.registry().read("", info.resource, &info.namespace, &info.name);
        let missing = || ApiError::not_found(&GroupResource::new("metrics.k8s.io", info.resource), &info.name);
        return Ok(respond::json(StatusCode::OK, &object.as_ref().and_then(described).ok_or_else(missing)?));
    }
    let items: Vec<Value> = selected(context)?.iter().filter_map(|stored| described(&stored.decode())).collect();
    let list = json!({ "kind": format!("{kind}List"), "apiVersion": API_VERSION, "metadata": {}, "items": items });
    Ok(respond::json(StatusCode::OK, &list))
}

/// The discovery document of the group version.
fn resource_list() -> Value {
    let resources = USAGE_RESOURCES.map(|(name, kind, namespaced)| {
        json!({ "name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get", "list"] })
    });
    json!({ "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": API_VERSION, "resources": resources })
}

/// The nodes or pods that the request selects.
fn selected(context: &RequestContext<'_>) -> ApiResult<Vec<StoredObject>> {
    let info = &context.info;
    let query = &context.query;
    let found = context.registry().built_in().newest("", info.resource).ok_or_else(ApiError::page_not_found)?;
    let selection = SelectionPredicate::parse(found.resource, query.get("labelSelector"), query.get("fieldSelector"))?;
    let query = ListQuery { selection, ..ListQuery::default() };
    let namespace = Some(&*info.namespace).filter(|namespace| !namespace.is_empty());
    match context.registry().list(found.resource, namespace, &query) {
        Ok(page) => Ok(page.items),
        Err(ListError::Api(error) | ListError::ExpiredToken(error, _)) => Err(error),
    }
}

/// Describes the usage of an object, if it is known.
type Describe = fn(&Value, &ClusterUsage) -> Option<Value>;

fn node(node: &Value, usages: &ClusterUsage) -> Option<Value> {
    let used = usages.nodes.get(node.name())?;
    let mut described = measured(node, used);
    described["usage"] = quantities(used);
    Some(described)
}

fn pod(pod: &Value, usages: &ClusterUsage) -> Option<Value> {
    let containers = usages.pods.get(&(pod.namespace().to_owned(), pod.name().to_owned()))?;
    let mut described = measured(pod, &containers.first()?.1);
    described["containers"] =
        containers.iter().map(|(name, used)| json!({ "name": name, "usage": quantities(used) })).collect();
    Some(described)
}

/// The fields that nodes and pods share.
fn measured(object: &Value, used: &ResourceUsage) -> Value {
    let mut metadata = json!({ "name": object.name(), "creationTimestamp": apimachinery::time::now_rfc3339() });
    if !object.namespace().is_empty() {
        metadata["namespace"] = object.namespace().into();
    }
    if let Some(labels) = object.pointer("/metadata/labels") {
        metadata["labels"] = labels.clone();
    }
    let at = Timestamp::from_millisecond(used.at).unwrap_or_default();
    let span = i64::try_from(used.span.as_nanos()).unwrap_or(i64::MAX);
    json!({
        "metadata": metadata, "timestamp": apimachinery::time::format(at), "window": duration::format_go_duration(span),
    })
}

fn quantities(used: &ResourceUsage) -> Value {
    json!({ "cpu": format!("{}n", used.nanocores), "memory": format!("{}Ki", used.memory / 1024) })
}

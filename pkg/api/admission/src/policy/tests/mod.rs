//! Policies applied to requests for a ConfigMap. Expected errors were recorded from kube-apiserver 1.34.3.

mod mutating;
mod validating;

use std::sync::Arc;

use apimachinery::managed::OverlayError;
use apimachinery::managed::overlay;
use apimachinery::patch::{MergeField, MergeSchema, TypeId};
use apimachinery::{ApiResult, GroupResource, GroupVersionKind};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::KindResolver;
use crate::testing::{Allow, World, ask};
use crate::{Attributes, Operation};

/// ConfigMaps and Namespaces can be parameters.
struct TwoKinds;

impl KindResolver for TwoKinds {
    fn resource_of(&self, kind: &GroupVersionKind) -> Option<(GroupResource, bool)> {
        match kind.kind.as_str() {
            "ConfigMap" => Some((GroupResource::new("", "configmaps"), true)),
            "Namespace" => Some((GroupResource::new("", "namespaces"), false)),
            _ => None,
        }
    }

    fn overlay(&self, _: &GroupVersionKind, object: &Value, configuration: &Value) -> Result<Value, OverlayError> {
        overlay(&NoTypes, None, object, configuration)
    }
}

/// Types are deduced from the values.
struct NoTypes;

impl MergeSchema for NoTypes {
    fn field(&self, _: TypeId, _: &str) -> Option<MergeField<'_>> {
        None
    }

    fn type_name(&self, _: TypeId) -> &str {
        ""
    }
}

fn config_map() -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "a", "namespace": "ns", "labels": { "app": "x" } },
        "data": { "x": "1" }
    })
}

/// A policy for ConfigMaps and its binding, both named `p`.
fn world(kind: &str, policy: &Value, binding: &Value) -> Arc<World> {
    let with = |mut fields: Value, more: &Value| {
        for (name, value) in more.as_object().into_iter().flatten() {
            fields[name] = value.clone();
        }
        fields
    };
    let rules = json!([{ "apiGroups": [""], "apiVersions": ["*"], "operations": ["*"], "resources": ["configmaps"] }]);
    let spec = json!({ "failurePolicy": "Fail", "matchConstraints": { "resourceRules": rules } });
    let bound = json!({ "policyName": "p", "validationActions": ["Deny"] });
    World::new([
        json!({ "kind": "Namespace", "metadata": { "name": "ns", "labels": { "env": "test" } } }),
        json!({ "kind": "ConfigMap", "metadata": { "name": "one", "namespace": "ns", "labels": { "is": "param" } }, "data": { "x": "1" } }),
        json!({ "kind": "ConfigMap", "metadata": { "name": "two", "namespace": "ns", "labels": { "is": "param" } }, "data": { "x": "2" } }),
        json!({ "kind": kind, "metadata": { "name": "p" }, "spec": with(spec, policy) }),
        json!({ "kind": format!("{kind}Binding"), "metadata": { "name": "p" }, "spec": with(bound, binding) }),
    ])
}

/// Runs `then` with a request and returns its result and the warnings.
fn requested<T>(then: impl FnOnce(&Attributes<'_>) -> T) -> (T, Vec<String>) {
    let warnings = Mutex::new(Vec::new());
    let ask = ask(Operation::Create, "", "configmaps").named("a");
    let warn = |text: String| warnings.lock().push(text);
    let a = Attributes { warn: &warn, ..ask.attributes() };
    let result = then(&a);
    (result, warnings.into_inner())
}

fn allow() -> Arc<Allow> {
    Arc::new(Allow(&["create configmaps/a"]))
}

/// The error as clients see it: code, reason and message.
fn told<T>(result: ApiResult<T>) -> Result<T, String> {
    result.map_err(|error| format!("{} {}: {}", error.code(), error.reason(), error.message()))
}

//! Warns the writer of `coredns-custom` about keys that DNS cannot use, and keeps their last good rules.

use admission::{Attributes, Plugin};
use apimachinery::ApiResult;
use dns::{custom, last_good};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value;

struct CustomDnsRules;

pub fn plugin() -> Box<dyn Plugin> {
    Box::new(CustomDnsRules)
}

/// `None` for all other objects.
fn read(request: &Attributes<'_>, object: &Value) -> Option<ConfigMap> {
    if request.name != custom::NAME || request.namespace != custom::NAMESPACE || !request.is("", "configmaps") {
        return None;
    }
    apimachinery::json::from_value(object).ok()
}

impl Plugin for CustomDnsRules {
    fn name(&self) -> &'static str {
        "CustomDNSRules"
    }

    fn mutate(&self, request: &Attributes<'_>, object: &mut Value, old: Option<&Value>) -> ApiResult<()> {
        let Some(new) = read(request, object) else { return Ok(()) };
        let old = old.and_then(|old| read(request, old));

        // A ConfigMap that is created from a backup brings its own annotation.
        if let Some(kept) = last_good::annotation(&new, old.as_ref().unwrap_or(&new)) {
            object["metadata"]["annotations"][last_good::ANNOTATION] = kept.into();
        } else if let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") {
            annotations.remove(last_good::ANNOTATION);
        }
        Ok(())
    }

    fn validate(&self, request: &Attributes<'_>, object: Option<&Value>, _: Option<&Value>) -> ApiResult<()> {
        if let Some(map) = object.and_then(|object| read(request, object)) {
            for problem in last_good::rules(&map).1 {
                (request.warn)(problem);
            }
        }
        Ok(())
    }
}

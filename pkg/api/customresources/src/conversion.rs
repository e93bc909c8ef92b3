//! Conversion between the versions of a custom kind.
//! See <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definition-versioning/>.

use std::sync::Arc;

use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::validation::{is_qualified_name, is_valid_label_value};
use apimachinery::{ApiError, ApiResult, Object};
use serde_json::Value;

/// Why a conversion webhook converted nothing, in upstream's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConversionError {
    /// The webhook gave no answer.
    #[error("{0}")]
    Call(String),
    /// The answer is a refusal, or not a ConversionReview for this request.
    #[error("{0}")]
    Answer(String),
}

/// Calls a definition's conversion webhook. The call blocks, so it must run on a thread that may wait.
pub trait WebhookConverter: Send + Sync {
    /// `webhook` is `spec.conversion.webhook`. Returns one object for each given one, in the same order.
    fn convert(&self, webhook: &Value, objects: Vec<Object>, api_version: &str)
    -> Result<Vec<Object>, ConversionError>;
}

/// The conversion strategy of a definition.
pub(crate) enum ConversionStrategy {
    /// Only `apiVersion` changes.
    None,
    Webhook {
        kind: String,
        webhook: Value,
        converter: Arc<dyn WebhookConverter>,
    },
}

impl ConversionStrategy {
    pub fn of(definition: &Value, converter: &Arc<dyn WebhookConverter>) -> Self {
        if definition.str_at("spec/conversion/strategy") != "Webhook" {
            return Self::None;
        }
        Self::Webhook {
            kind: definition.str_at("spec/names/kind").to_owned(),
            webhook: definition.at("spec/conversion/webhook").cloned().unwrap_or_default(),
            converter: converter.clone(),
        }
    }

    pub fn convert(&self, object: &mut Object, api_version: &str) -> ApiResult<()> {
        let Self::Webhook { kind, webhook, converter } = self else {
            object_mut(object).insert("apiVersion".to_owned(), api_version.into());
            return Ok(());
        };
        let refused = |what: String| {
            ApiError::new(500, "", format!("conversion webhook for {}, Kind={kind} {what}", object.api_version()))
        };
        let converted = converter.convert(webhook, vec![object.clone()], api_version);
        let converted = converted.map_err(|why| refused(format!("failed: {why}")))?;
        let count = converted.len();
        let Ok([mut new]) = <[Object; 1]>::try_from(converted) else {
            return Err(refused(format!("returned {count} objects, expected 1")));
        };
        check_type(&new, object, api_version).map_err(|why| refused(format!("returned invalid object: {why}")))?;
        keep_identity(&mut new, object).map_err(|why| refused(format!("returned invalid metadata: {why}")))?;
        *object = new;
        Ok(())
    }
}

fn check_type(new: &Object, old: &Object, api_version: &str) -> Result<(), String> {
    if new.api_version() != api_version {
        return Err(format!("invalid groupVersion (expected {api_version}, received {})", new.api_version()));
    }
    if new.kind() != old.kind() {
        return Err(format!("invalid kind (expected {}, received {})", old.kind(), new.kind()));
    }
    Ok(())
}

/// Checks the labels or annotations that a webhook has changed.
fn check_texts(field: &str, texts: &Value) -> Result<(), String> {
    let Some(map) = texts.as_object() else { return Err(format!("invalid metadata.{field} in converted object")) };
    if let Some((key, _)) = map.iter().find(|(_, value)| !value.is_string()) {
        return Err(format!("metadata.{field}[{key}] must be a string"));
    }
    let is_label = field == "labels";
    for (key, value) in map {
        let mut faults = is_qualified_name(&if is_label { key.clone() } else { key.to_lowercase() });
        faults.extend(value.as_str().filter(|_| is_label).map(is_valid_label_value).unwrap_or_default());
        if let Some(why) = faults.first() {
            return Err(format!("metadata.{field}: Invalid value: {key:?}: {why}"));
        }
    }
    Ok(())
}

/// Restores the metadata, except for labels and annotations, which a webhook may change.
fn keep_identity(new: &mut Object, old: &Object) -> Result<(), String> {
    for field in ["name", "namespace", "uid"] {
        if new.meta_str(field) != old.meta_str(field) {
            return Err(format!("must have the same {field}: {} != {}", new.meta_str(field), old.meta_str(field)));
        }
    }
    let changed: Vec<(&str, Option<Value>)> = ["labels", "annotations"]
        .map(|field| (field, new.at("metadata").and_then(|metadata| metadata.get(field)).cloned()))
        .into();
    let mut metadata = old.at("metadata").cloned().unwrap_or_default();
    for (field, value) in changed {
        match value.filter(|value| !value.is_null()) {
            Some(value) if metadata.get(field) == Some(&value) => None,
            Some(value) => {
                check_texts(field, &value)?;
                object_mut(&mut metadata).insert(field.to_owned(), value)
            }
            None => object_mut(&mut metadata).remove(field),
        };
    }
    object_mut(new).insert("metadata".to_owned(), metadata);
    Ok(())
}

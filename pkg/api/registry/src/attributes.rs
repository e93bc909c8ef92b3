//! Labels and selectable fields: extracted from an object when it is written, and matched when objects are selected.

use apimachinery::fields::FieldSelector;
use apimachinery::labels::LabelSelector;
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult};
use model::Resource;
use serde_json::Value;
use storage::{SelectorAttributes, StoredObject};

use crate::keys;

/// The field that holds the form of a stored object: see [`Resource::form`] for custom kinds.
pub const FORM: &str = "";

/// The attributes to store beside the body of `object`, which is in the storage version.
pub fn of(resource: &Resource, object: &Value) -> SelectorAttributes {
    let labels = object.labels().map(|labels| {
        labels.iter().filter_map(|(key, value)| Some((key.as_str().into(), value.as_str()?.into()))).collect()
    });
    if let Some(form) = &resource.form {
        // The selectable fields of a custom kind can change with its definition, so they are read from the object on
        // demand.
        return SelectorAttributes { labels: labels.unwrap_or_default(), fields: [(FORM.into(), form.into())].into() };
    }
    // Empty values are not stored: an absent field reads as empty.
    let fields = resource.selectable.iter().filter_map(|(field, read)| {
        let text = read(object);
        (!text.is_empty()).then(|| ((*field).into(), text.into()))
    });
    SelectorAttributes { labels: labels.unwrap_or_default(), fields: fields.collect() }
}

/// The label and field selectors of a list, watch or deletecollection request.
#[derive(Clone, Debug, Default)]
pub struct SelectionPredicate {
    labels: Option<LabelSelector>,
    fields: Option<FieldSelector>,
    /// The version that fields are read in, for kinds whose versions differ.
    version: Option<&'static str>,
}

impl SelectionPredicate {
    /// Parses both selectors. Refuses fields that the resource does not support.
    pub fn parse(resource: &Resource, labels: &str, fields: &str) -> ApiResult<Self> {
        let labels = (!labels.is_empty()).then(|| LabelSelector::parse(labels)).transpose();
        let labels = labels.map_err(|e| ApiError::bad_request(e.to_string()))?;
        let fields = (!fields.is_empty()).then(|| FieldSelector::parse(fields)).transpose();
        let fields = fields.map_err(|e| ApiError::bad_request(e.to_string()))?;
        for requirement in fields.iter().flat_map(FieldSelector::requirements) {
            check_field(resource, &requirement.field)?;
        }
        Ok(Self { labels, fields, version: None })
    }

    /// Reads fields in `version`, as its clients expect.
    #[must_use]
    pub fn in_version(self, version: &'static str) -> Self {
        Self { version: Some(version), ..self }
    }

    pub fn is_everything(&self) -> bool {
        self.labels.is_none() && self.fields.is_none()
    }

    /// The name in `metadata.name=<name>`.
    pub fn single_name(&self) -> Option<&str> {
        self.exact("metadata.name")
    }

    /// The namespace in `metadata.namespace=<namespace>`.
    pub fn single_namespace(&self) -> Option<&str> {
        self.exact("metadata.namespace")
    }

    /// A stored field with the only value that is selected, as in `spec.nodeName=<node>`.
    pub fn single_field(&self, resource: &Resource) -> Option<(&'static str, &str)> {
        if resource.form.is_some() {
            return None;
        }
        resource.selectable.iter().find_map(|(field, _)| Some((*field, self.exact(field)?)))
    }

    fn exact(&self, field: &str) -> Option<&str> {
        self.fields.as_ref()?.exact(field)
    }

    pub fn matches(&self, resource: &Resource, object: &StoredObject) -> bool {
        let attributes = object.attributes();
        let labels = self.labels.as_ref().is_none_or(|selector| selector.matches(&|key: &str| attributes.label(key)));
        if !labels {
            return false;
        }
        let Some(fields) = &self.fields else { return true };
        let (namespace, name) = keys::split(resource, object.key());
        let read = self.read(resource, object);
        fields.matches(|field: &str| {
            Some(match field {
                "metadata.name" => name,
                "metadata.namespace" => namespace,
                other if resource.form.is_some() => {
                    read.iter().find(|(label, _)| *label == other).map_or("", |(_, text)| text.as_str())
                }
                other => attributes.field(stored_field(resource, other)).unwrap_or(""),
            })
        })
    }

    /// The values of the selected fields of a custom object.
    fn read(&self, resource: &Resource, object: &StoredObject) -> Vec<(&'static str, String)> {
        let named = |label: &str| {
            self.fields.iter().flat_map(FieldSelector::requirements).any(|requirement| requirement.field == label)
        };
        if resource.form.is_none() || !resource.selectable.iter().any(|(label, _)| named(label)) {
            return Vec::new();
        }
        let mut tree = object.decode();
        if let Some(version) = self.version
            && let Err(error) = resource.to_version(&mut tree, version)
        {
            tracing::warn!(key = object.key(), version, %error, "cannot convert an object to match its fields");
            return Vec::new();
        }
        resource
            .selectable
            .iter()
            .filter(|(label, _)| named(label))
            .map(|(label, read)| (*label, read(&tree)))
            .collect()
    }
}

/// The label that a selectable field is stored under.
fn stored_field<'a>(resource: &Resource, field: &'a str) -> &'a str {
    resource.selector_aliases.iter().find(|(alias, _)| *alias == field).map_or(field, |(_, label)| label)
}

fn check_field(resource: &Resource, field: &str) -> ApiResult<()> {
    // A group with its own names does not accept the stored ones, unless it lists them as aliases of themselves.
    let aliases = resource.selector_aliases;
    let renamed = aliases.iter().any(|(_, label)| *label == field) && !aliases.iter().any(|(alias, _)| *alias == field);
    let known = match stored_field(resource, field) {
        "metadata.name" => true,
        // Kinds without selectable fields accept both names, even if they are cluster-scoped.
        "metadata.namespace" => resource.namespaced || (resource.selectable.is_empty() && resource.form.is_none()),
        stored => resource.selectable.iter().any(|(label, _)| *label == stored) && !renamed,
    };
    if known { Ok(()) } else { Err(ApiError::bad_request(unsupported_field(resource, field))) }
}

/// Upstream's message differs by kind.
fn unsupported_field(resource: &Resource, field: &str) -> String {
    match resource.kind {
        _ if resource.form.is_some() => format!("field label not supported: {field}"),
        _ if resource.selectable.is_empty() => {
            format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"")
        }
        "Job" => format!("field label {field:?} not supported for Job"),
        "ResourceSlice" => {
            let kind = format!("{}/{}, Kind=ResourceSlice", resource.group, resource.storage_version);
            format!("field label not supported for {kind}: {field}")
        }
        _ => format!("field label not supported: {field}"),
    }
}

//! Builds the resource for a definition.

use std::cmp::Reverse;
use std::sync::Arc;

use apiextensions::is_true;
use apimachinery::Object;
use apimachinery::jsonpath::JsonPath;
use apimachinery::managed::OwnershipFilter;
use apimachinery::meta::ObjectExt as _;
use model::{ReadField, Resource, ScalePaths, ServedVersion, Subresource, Verbs, name};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use structural::CrdSchemas;

use crate::columns::columns;
use crate::conversion::{ConversionStrategy, WebhookConverter};
use crate::strategy::{CustomResourceStrategy, VersionDetails};
use crate::warnings;

const STATUS: OwnershipFilter = OwnershipFilter::Without(&[&["status"]]);
const STATUS_ALONE: OwnershipFilter = OwnershipFilter::Only(&[&["status"]]);

/// Returns the resource that a definition describes; `None` until it is established, or if it serves no version.
pub fn resource(definition: &Value, converter: &Arc<dyn WebhookConverter>) -> Option<Resource> {
    if !is_true(definition, "Established") {
        return None;
    }
    let spec = definition.get("spec")?;
    let names = definition.at("status/acceptedNames")?;
    let schemas = CrdSchemas::new(spec);
    let mut declared: Vec<&Value> = spec.array_at("versions").iter().collect();
    declared.sort_by_key(|version| Reverse(model::priority(version.str_at("name"))));
    let storing = declared.iter().find(|version| is_flag(version, "storage"))?;
    let mut versions = Vec::new();
    let mut details = Vec::new();
    for version in &declared {
        let (served, detail) = of_version(definition, version, &schemas);
        details.push(detail);
        versions.extend(served);
    }
    let texts = |field: &str| names.array_at(field).iter().filter_map(Value::as_str).map(name).collect();
    let group = name(spec.str_at("group"));
    let has_status = declared.iter().any(|version| version.at("subresources/status").is_some());
    (!versions.is_empty()).then(|| Resource {
        group,
        plural: name(names.str_at("plural")),
        singular: name(names.str_at("singular")),
        kind: name(names.str_at("kind")),
        list_kind: name(names.str_at("listKind")),
        short_names: texts("shortNames"),
        categories: texts("categories"),
        namespaced: spec.str_at("scope") == "Namespaced",
        versions,
        storage_version: name(storing.str_at("name")),
        storage_group: group,
        verbs: Verbs::ALL,
        is_terminating: definition.is_deleting(),
        selectable: selectable(&declared),
        selector_aliases: &[],
        virtual_resource: false,
        answers_deleted: false,
        owned: if has_status { STATUS } else { OwnershipFilter::NONE },
        form: Some(form(storing)),
        strategy: Box::new(CustomResourceStrategy {
            schemas,
            conversion: ConversionStrategy::of(definition, converter),
            versions: details,
        }),
    })
}

/// Returns true if two states of a definition describe the same resource. Outlines are sufficient: `spec` is compared
/// by its generation.
pub fn defines_the_same(a: &Value, b: &Value) -> bool {
    let state =
        |definition: &Value| (definition.generation(), is_true(definition, "Established"), definition.is_deleting());
    a.uid() == b.uid() && state(a) == state(b) && a.at("status/acceptedNames") == b.at("status/acceptedNames")
}

fn is_flag(value: &Value, field: &str) -> bool {
    value.get(field).and_then(Value::as_bool) == Some(true)
}

/// One version, if it is served, and the details that the strategy needs even if it is not.
fn of_version(definition: &Value, version: &Value, schemas: &CrdSchemas) -> (Option<ServedVersion>, VersionDetails) {
    let label = name(version.str_at("name"));
    let has_status = version.at("subresources/status").is_some();
    let scale = version.at("subresources/scale").map(scale_of);
    let (columns, cells) = columns(version);
    let mut subresources = Vec::new();
    if scale.is_some() {
        subresources.push(Subresource::SCALE);
    }
    if has_status {
        subresources.push(Subresource { owned: Some(STATUS_ALONE), ..Subresource::STATUS });
    }
    let served = is_flag(version, "served").then(|| ServedVersion {
        name: label,
        root: schemas.version(label).and_then(structural::VersionSchema::root),
        subresources,
        scale: scale.unwrap_or_default(),
        columns,
        deprecation: warnings::of_version(definition.get("spec").unwrap_or(&Value::Null), version),
    });
    let has_rules = warnings::has_rules(version.get("schema").unwrap_or(&Value::Null));
    (served, VersionDetails { name: label, has_status, has_rules, cells })
}

/// Converts `.spec.replicas` to a path of fields.
fn fields(path: &str) -> String {
    path.trim_start_matches('.').replace('.', "/")
}

fn scale_of(scale: &Value) -> ScalePaths {
    let selector = scale.str_at("labelSelectorPath");
    ScalePaths {
        replicas: fields(scale.str_at("specReplicasPath")),
        status_replicas: fields(scale.str_at("statusReplicasPath")),
        selector: (!selector.is_empty()).then(|| fields(selector)),
    }
}

/// The selectable fields of all versions.
fn selectable(versions: &[&Value]) -> Vec<(&'static str, ReadField)> {
    let mut all: Vec<(&'static str, ReadField)> = Vec::new();
    for field in versions.iter().flat_map(|version| version.array_at("selectableFields")) {
        let path = field.str_at("jsonPath");
        let label = name(path.trim_start_matches('.'));
        let Ok(path) = JsonPath::parse(path) else { continue };
        if !all.iter().any(|(known, _)| *known == label) {
            all.push((label, Box::new(move |object: &Object| path.find(object).map_or_else(String::new, text_of))));
        }
    }
    all
}

fn text_of(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// A hash of the storage version and its schema: see [`Resource::form`].
fn form(storing: &Value) -> String {
    let text = format!("{} {}", storing.str_at("name"), storing.get("schema").unwrap_or(&Value::Null));
    hex::encode(&Sha256::digest(text.as_bytes())[..8])
}

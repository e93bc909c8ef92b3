//! `api/schema/types.tsv`: every type, field and root kind in one table. `apis` embeds it.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::definitions::{Definitions, Root};
use crate::facts::{Facts, GoField, Omitted, ProtobufField};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
const REF: &str = "#/components/schemas/";

const DISCOVERY: &str = "io.k8s.api.apidiscovery.v2";
/// Types that the typed library lacks. Their fields come from upstream's Go types.
const MESSAGES: &[(&str, &[&str])] = &[
    (
        META,
        &[
            "ListOptions",
            "GetOptions",
            "CreateOptions",
            "UpdateOptions",
            "PatchOptions",
            "PartialObjectMetadata",
            "PartialObjectMetadataList",
            "GroupVersionKind",
        ],
    ),
    ("io.k8s.apimachinery.pkg.apis.meta.v1beta1", &["PartialObjectMetadataList"]),
    (
        DISCOVERY,
        &[
            "APIGroupDiscovery",
            "APIGroupDiscoveryList",
            "APIResourceDiscovery",
            "APISubresourceDiscovery",
            "APIVersionDiscovery",
        ],
    ),
];
/// Kinds of responses that are not resources: group, version, kind, definition.
const ANSWERS: &[(&str, &str, &str, &str)] = &[
    ("", "v1", "APIGroupList", "io.k8s.apimachinery.pkg.apis.meta.v1.APIGroupList"),
    ("", "v1", "APIResourceList", "io.k8s.apimachinery.pkg.apis.meta.v1.APIResourceList"),
    ("apidiscovery.k8s.io", "v2", "APIGroupDiscoveryList", "io.k8s.api.apidiscovery.v2.APIGroupDiscoveryList"),
    ("meta.k8s.io", "v1", "PartialObjectMetadata", "io.k8s.apimachinery.pkg.apis.meta.v1.PartialObjectMetadata"),
    (
        "meta.k8s.io",
        "v1",
        "PartialObjectMetadataList",
        "io.k8s.apimachinery.pkg.apis.meta.v1.PartialObjectMetadataList",
    ),
    ("meta.k8s.io", "v1beta1", "PartialObjectMetadata", "io.k8s.apimachinery.pkg.apis.meta.v1.PartialObjectMetadata"),
    (
        "meta.k8s.io",
        "v1beta1",
        "PartialObjectMetadataList",
        "io.k8s.apimachinery.pkg.apis.meta.v1beta1.PartialObjectMetadataList",
    ),
];

/// Kinds without a list.
pub const UNLISTED: &[&str] = &[
    "Binding",
    "Scale",
    "Status",
    "APIGroup",
    "APIVersions",
    "TokenRequest",
    "TokenReview",
    "SelfSubjectReview",
    "LocalSubjectAccessReview",
    "SelfSubjectAccessReview",
    "SelfSubjectRulesReview",
    "SubjectAccessReview",
];

/// Returns whether a kind has a list kind. `policy/v1` `Eviction` can only be posted.
pub fn is_listed(root: &Root) -> bool {
    let posted_only = root.group == "policy" && root.kind == "Eviction";
    !posted_only && !UNLISTED.contains(&&*root.kind)
}

/// Returns the definition that a `$ref` or `allOf` references.
pub fn reference(schema: &Value) -> Option<&str> {
    let direct = schema.get("$ref");
    let wrapped = || schema.get("allOf")?.get(0)?.get("$ref");
    direct.or_else(wrapped)?.as_str()?.strip_prefix(REF)
}

fn base_shape(name: &str) -> String {
    match name.rsplit('.').next().unwrap_or(name) {
        "Time" if name.starts_with(META) => "time".to_owned(),
        "MicroTime" if name.starts_with(META) => "microtime".to_owned(),
        "Quantity" => "quantity".to_owned(),
        "IntOrString" => "intorstring".to_owned(),
        "RawExtension" | "FieldsV1" | "JSON" | "Patch" => "any".to_owned(),
        "JSONSchemaPropsOrArray" => "orlist".to_owned(),
        "JSONSchemaPropsOrBool" => "orbool".to_owned(),
        "JSONSchemaPropsOrStringArray" => "orstrings".to_owned(),
        _ => format!("@{name}"),
    }
}

/// Returns the shape of a property in the table's notation: `[]` list, `{}` map, `@` struct, otherwise a scalar.
pub fn shape(schema: &Value) -> String {
    if let Some(name) = reference(schema) {
        return base_shape(name);
    }
    let text = |key: &str| schema.get(key).and_then(Value::as_str).unwrap_or_default();
    match (text("type"), text("format")) {
        ("array", _) => format!("[]{}", schema.get("items").map_or_else(|| "any".to_owned(), shape)),
        ("object", _) => match schema.get("additionalProperties") {
            Some(values @ Value::Object(_)) => format!("{{}}{}", shape(values)),
            _ => "any".to_owned(),
        },
        ("string", "byte") => "bytes".to_owned(),
        ("string", _) => "string".to_owned(),
        ("integer", "int32") => "int32".to_owned(),
        ("integer", _) => "int64".to_owned(),
        ("number", _) => "double".to_owned(),
        ("boolean", _) => "bool".to_owned(),
        _ => "any".to_owned(),
    }
}

fn properties(schema: &Map<String, Value>) -> Map<String, Value> {
    schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Returns whether a definition has a special form and therefore no fields.
fn is_special(name: &str) -> bool {
    !base_shape(name).starts_with('@')
}

/// Renders the whole table.
pub fn render(definitions: &Definitions, facts: &Facts) -> String {
    let mut out = String::from(
        "# Generated by `cargo run -p openapi -F generate`. The types of the API: T type, its fields F, and root kinds R.\n\
         # T name atomic|-\n\
         # F name shape wire(numbers, outermost first) required listType listMapKeys mapType patchStrategy \
         patchMergeKey unset(z zero vanishes, a always written, n null pointer) default\n\
         # R group version kind type\n",
    );
    let mut types: BTreeMap<&str, String> = BTreeMap::new();
    for (name, schema) in definitions.schemas.iter().filter(|(name, _)| !is_special(name)) {
        let is_root = definitions.roots.iter().any(|r| &r.definition == name);
        types.insert(name, render_type(name, schema, is_root, facts));
    }
    let lists = definitions.roots.iter().filter(|r| is_listed(r)).map(|r| format!("{}List", r.definition));
    let messages = MESSAGES.iter().flat_map(|(package, names)| names.iter().map(move |n| format!("{package}.{n}")));
    let untyped: Vec<String> = lists.chain(messages).collect();
    for name in &untyped {
        types.insert(name, render_untyped(name, facts));
    }
    out.extend(types.values().map(String::as_str));
    for line in render_roots(&definitions.roots) {
        out.push_str(&line);
    }
    out
}

fn render_type(name: &str, schema: &Map<String, Value>, is_root: bool, facts: &Facts) -> String {
    let properties = properties(schema);
    let places = facts.places(name);
    let required = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
    let atomic = if facts.atomic_types.iter().any(|t| t == name) { "atomic" } else { "-" };
    let mut out = format!("T\t{name}\t{atomic}\n");
    for (field, property) in &properties {
        let place = places.get(field);
        // The typed library marks metadata as required; upstream does not.
        let required = required.iter().any(|r| r == field.as_str()) && !(is_root && field == "metadata");
        let owned = place.and_then(|place| facts.rule(&place.owner, field));
        let rule = facts.rule(name, field).or(owned).cloned().unwrap_or_default();
        let map_type = if rule.map_type.is_empty() { &rule.struct_type } else { &rule.map_type };
        let cells: [&str; 11] = [
            field,
            &shape(property),
            &place.map_or_else(String::new, wire),
            if required { "r" } else { "" },
            &rule.list_type,
            &rule.list_map_keys,
            map_type,
            &rule.patch_strategy,
            &rule.patch_merge_key,
            place.map_or("", |place| unset(&place.field)),
            &rule.default,
        ];
        out.push_str(&line(cells));
    }
    out
}

fn line(cells: [&str; 11]) -> String {
    format!("F\t{}\n", cells.map(|c| if c.is_empty() { "-" } else { c }).join("\t"))
}

/// Joins field numbers with dots.
fn wire(place: &ProtobufField) -> String {
    place.numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(".")
}

/// Returns the value that Go writes for an unset field.
fn unset(field: &GoField) -> &'static str {
    let shape = go_shape(&field.type_);
    match field.omitted {
        Omitted::Never if field.type_.starts_with('*') => "n",
        _ if field.type_.starts_with('*') => "",
        // Only `targetPort`, whose zero gives way to a default.
        Omitted::Empty if shape == "intorstring" => "z",
        // `omitempty` applies to everything except structs, which include times and quantities.
        Omitted::Never | Omitted::Empty if field.type_.starts_with('@') => "a",
        _ if field.type_.starts_with('@') => "",
        Omitted::Never => "a",
        Omitted::Empty | Omitted::Zero => "z",
    }
}

/// Returns a Go type in the table's notation.
pub fn go_shape(type_: &str) -> String {
    let type_ = type_.trim_start_matches('*');
    if let Some(items) = type_.strip_prefix("[]").or_else(|| type_.strip_prefix("()")) {
        return format!("[]{}", go_shape(items));
    }
    match (type_.strip_prefix("{}"), type_.strip_prefix('@')) {
        (Some(values), _) => format!("{{}}{}", go_shape(values)),
        (_, Some(name)) => base_shape(name),
        _ => type_.to_owned(),
    }
}

/// A list, or a type that exists only on the wire.
fn render_untyped(name: &str, facts: &Facts) -> String {
    let mut out = format!("T\t{name}\t-\n");
    for (field, place) in facts.places(name) {
        let required = if field == "items" { "r" } else { "" };
        let shape = go_shape(&place.field.type_);
        let wire = wire(&place);
        let unset = unset(&place.field);
        out.push_str(&line([&field, &shape, &wire, required, "", "", "", "", "", unset, ""]));
    }
    out
}

fn render_roots(roots: &[Root]) -> Vec<String> {
    let row = |group: &str, version: &str, kind: &str, type_: &str| {
        format!("R\t{}\t{version}\t{kind}\t{type_}\n", if group.is_empty() { "-" } else { group })
    };
    let mut rows: Vec<String> = Vec::new();
    for root in roots {
        rows.push(row(&root.group, &root.version, &root.kind, &root.definition));
        if is_listed(root) {
            let kind = format!("{}List", root.kind);
            let type_ = format!("{}List", root.definition);
            rows.push(row(&root.group, &root.version, &kind, &type_));
        }
    }
    for options in ["DeleteOptions", "ListOptions", "GetOptions", "CreateOptions", "UpdateOptions", "PatchOptions"] {
        rows.push(row("meta.k8s.io", "v1", options, &format!("{META}.{options}")));
    }
    rows.extend(ANSWERS.iter().map(|(group, version, kind, type_)| row(group, version, kind, type_)));
    rows.sort();
    rows
}

//! OpenAPI documents of custom kinds, which `kubectl explain` and client generators read.
//!
//! [`v3`] builds the document of a group version, [`v2`] the part of custom kinds in the common document. Both match
//! upstream's, with the descriptions from the documents of built-in kinds, which are passed in as [`SharedOpenApiParts`].

mod paths;
mod schemas;
pub mod v2_form;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use apimachinery::tree::JsonFields;
use serde_json::{Map, Value, json};

use schemas::OpenApiVersion;

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// Parts of the built-in kinds' documents that custom kinds reuse: schemas such as that of metadata, and request
/// parameters.
#[derive(Debug)]
pub struct SharedOpenApiParts {
    schemas: Map<String, Value>,
    parameters: BTreeMap<String, Value>,
    /// `apiVersion`, `kind` and `metadata` of an object and of a list.
    object: Map<String, Value>,
    list: Map<String, Value>,
}

impl SharedOpenApiParts {
    /// Extracts them from the v3 document of `apps/v1`.
    pub fn new(apps: &Value) -> Self {
        let schemas = apps.field("components").field("schemas");
        let identity = |kind: &str| {
            let properties = schemas.field(&format!("io.k8s.api.apps.v1.{kind}")).field("properties");
            crate::META.iter().map(|name| ((*name).to_owned(), properties.field(name).clone())).collect()
        };
        let mut parameters = BTreeMap::new();
        for (_, item) in apps.entries("paths") {
            let operations = item.as_object().into_iter().flat_map(Map::values);
            for parameter in item.list("parameters").iter().chain(operations.flat_map(|of| of.list("parameters"))) {
                parameters.entry(parameter.text("name").to_owned()).or_insert_with(|| parameter.clone());
            }
        }
        Self {
            object: identity("Deployment"),
            list: identity("DeploymentList"),
            schemas: schemas.as_object().cloned().unwrap_or_default(),
            parameters,
        }
    }
}

/// One served version of a custom kind.
#[derive(Clone, Copy)]
struct PublishedKind<'a> {
    group: &'a str,
    version: &'a str,
    spec: &'a Value,
    own: &'a Value,
}

impl<'a> PublishedKind<'a> {
    /// The kind of a definition in one version, if that is served.
    fn new(spec: &'a Value, version: &'a str) -> Option<Self> {
        let own = spec.list("versions").iter().find(|own| own.text("name") == version && own.flag("served"))?;
        Some(Self { group: spec.text("group"), version, spec, own })
    }

    fn name(&self, field: &str) -> &'a str {
        self.spec.field("names").text(field)
    }

    /// The name of a schema, with the group reversed: `io.example.v1.Foo`.
    fn definition(&self, kind: &str) -> String {
        let group: Vec<&str> = self.group.rsplit('.').collect();
        format!("{}.{}.{kind}", group.join("."), self.version)
    }

    /// The schemas of an object and of a list of them.
    fn schemas(&self, shared: &SharedOpenApiParts, form: OpenApiVersion) -> [(String, Value); 2] {
        let kind = self.name("kind");
        let list_kind = self.name("listKind");
        let gvk = |kind: &str| json!([{ "group": self.group, "version": self.version, "kind": kind }]);
        let schema = self.own.field("schema").field("openAPIV3Schema");
        let mut object = schemas::of_object(schema, shared, form);
        object.insert("x-kubernetes-group-version-kind".to_owned(), gvk(kind));
        let plural = self.name("plural");
        let about = "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md";
        let mut properties = form.of_shared(&shared.list);
        let items = json!({
            "type": "array", "items": { "$ref": format!("{}{}", form.prefix(), self.definition(kind)) },
            "description": format!("List of {plural}. More info: {about}"),
        });
        properties.insert("items".to_owned(), items);
        let list = json!({
            "type": "object", "description": format!("{list_kind} is a list of {kind}"), "required": ["items"],
            "properties": properties, "x-kubernetes-group-version-kind": gvk(list_kind),
        });
        [(self.definition(kind), Value::Object(object)), (self.definition(list_kind), list)]
    }
}

/// The v3 document of a group version with all custom kinds served in it. `specs` has the `spec` of each definition in
/// the group.
pub fn v3(shared: &SharedOpenApiParts, specs: &[&Value], version: &str) -> Value {
    let mut paths = Map::new();
    let mut schemas = Map::new();
    for kind in specs.iter().filter_map(|spec| PublishedKind::new(spec, version)) {
        paths.extend(kind.paths(shared));
        schemas.extend(kind.schemas(shared, OpenApiVersion::V3));
    }
    let mut document = json!({
        "openapi": "3.0.0", "info": { "title": "Kubernetes CRD Swagger", "version": "v0.1.0" },
        "paths": paths, "components": { "schemas": schemas },
    });
    add_referenced(shared, &mut document);
    document
}

/// Adds the shared schemas that a document refers to, directly or indirectly.
fn add_referenced(shared: &SharedOpenApiParts, document: &mut Value) {
    let mut missing = Vec::new();
    references(document, &mut missing);
    let mut added = Map::new();
    while let Some(name) = missing.pop() {
        let Some(schema) = shared.schemas.get(&name).filter(|_| !added.contains_key(&name)) else { continue };
        references(schema, &mut missing);
        added.insert(name, schema.clone());
    }
    if let Some(Value::Object(schemas)) = document.pointer_mut("/components/schemas") {
        schemas.extend(added);
    }
}

fn references(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            if let Some(name) = fields.text("$ref").strip_prefix(OpenApiVersion::V3.prefix()) {
                found.push(name.to_owned());
            }
            fields.values().for_each(|value| references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|item| references(item, found)),
        _ => {}
    }
}

/// The `definitions` and `paths` of custom kinds in the common v2 document.
pub fn v2(shared: &SharedOpenApiParts, specs: &[&Value]) -> Value {
    let mut paths = Map::new();
    let mut definitions = Map::new();
    for spec in specs {
        let versions = spec.list("versions").iter().map(|version| version.text("name"));
        for kind in versions.filter_map(|version| PublishedKind::new(spec, version)) {
            paths.extend(kind.paths(shared).into_iter().map(|(path, item)| (path, v2_form::of_path(&item))));
            definitions.extend(kind.schemas(shared, OpenApiVersion::V2));
        }
    }
    json!({ "paths": paths, "definitions": definitions })
}

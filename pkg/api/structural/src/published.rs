//! Reads the schemas in published OpenAPI documents (v3) to get types for expressions. Works for custom and built-in
//! kinds, and for those of other servers.

use apimachinery::GroupVersionKind;
use apimachinery::tree::JsonFields;
use cel::{Environment, Type};
use serde_json::Value;

use crate::read::{SchemaPosition, SchemaReader};
use crate::table::{SchemaId, SchemaTable};
use crate::types::declare;

/// Limit of a schema's parts; larger ones get no types. Each part has its own type, named by its path, and components
/// that refer to each other can lead to endlessly many paths. Pods have 3,000.
const PARTS_MAX: usize = 100_000;

/// The schema of one kind.
#[derive(Debug)]
pub struct PublishedSchema {
    table: SchemaTable,
    root: SchemaId,
}

impl PublishedSchema {
    /// Finds a kind in the `components.schemas` of its version's document.
    #[must_use]
    pub fn find(schemas: &Value, kind: &GroupVersionKind) -> Option<Self> {
        let is_meant = |known: &Value| {
            (known.text("group"), known.text("version"), known.text("kind")) == (&kind.group, &kind.version, &kind.kind)
        };
        let all = schemas.as_object()?;
        let (name, _) =
            all.iter().find(|(_, schema)| schema.list("x-kubernetes-group-version-kind").iter().any(is_meant))?;
        let mut reader = SchemaReader::of_components(schemas);
        let root = reader.component(schemas, name, SchemaPosition { is_root: true, is_open: false });
        let table = reader.finish();
        (table.parts(root) <= PARTS_MAX).then_some(Self { table, root })
    }

    /// Adds the types of the kind's objects and of all their parts, with names below `name`. Returns the objects' type.
    pub fn declare(&self, environment: &mut Environment, name: &str) -> Type {
        declare(environment, name, &self.table, self.root).map_or(Type::Dyn, |declared| declared.of)
    }
}

impl SchemaTable {
    /// Number of a schema's parts, where repeated parts count each time.
    fn parts(&self, root: SchemaId) -> usize {
        let mut counts: Vec<usize> = Vec::with_capacity(self.nodes.len());
        // Parts come before the schemas that contain them.
        for node in &self.nodes {
            let parts = node.properties.iter().map(|(_, id)| *id).chain(node.items).chain(node.values.schema());
            let count = |id: SchemaId| counts.get(id.index()).copied().unwrap_or(1);
            counts.push(parts.map(count).fold(1, usize::saturating_add));
        }
        counts.get(root.index()).copied().unwrap_or(1)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const CORE: &str = include_str!("../../../../api/openapi-spec/v3/api__v1_openapi.json");

    fn kind(name: &str) -> GroupVersionKind {
        GroupVersionKind::new("", "v1", name)
    }

    /// The type of an expression about `object`.
    fn type_of(schema: &PublishedSchema, expression: &str) -> String {
        let mut environment = cel::kubernetes::policy_types();
        let object = schema.declare(&mut environment, "It");
        environment.set("object", object);
        environment.compile(expression).map_or_else(|issues| issues.to_string(), |of| of.to_string())
    }

    #[test]
    fn parts_of_built_in_kinds_have_types() {
        let document: Value = serde_json::from_str(CORE).expect("a document");
        let schemas = document.field("components").field("schemas");
        let pod = PublishedSchema::find(schemas, &kind("Pod")).expect("a kind");
        for (expression, want) in [
            ("object", "It"),
            ("object.metadata.creationTimestamp", "timestamp"),
            ("object.metadata.labels", "map(string, string)"),
            ("object.spec.containers[0].ports", "list(It.spec.containers.@idx.ports.@idx)"),
            ("object.spec.containers[0].livenessProbe.httpGet.port", "dyn"),
            ("object.spec.terminationGracePeriodSeconds", "int"),
        ] {
            assert_eq!(type_of(&pod, expression), want, "{expression}");
        }
        assert!((1_000..PARTS_MAX / 10).contains(&pod.table.parts(pod.root)), "{}", pod.table.parts(pod.root));
        assert!(PublishedSchema::find(schemas, &kind("Nothing")).is_none());
    }

    #[test]
    fn components_that_name_each_other_come_to_an_end() {
        let of = json!([{ "group": "", "version": "v1", "kind": "Node" }]);
        let to = |name: String| json!({ "allOf": [{ "$ref": format!("#/components/schemas/{name}") }] });
        let schemas = json!({ "Node": { "type": "object", "x-kubernetes-group-version-kind": of, "properties": {
            "next": to("Node".to_owned()), "size": { "type": "integer" }, "lost": to("Missing".to_owned()),
        } } });
        let node = PublishedSchema::find(&schemas, &kind("Node")).expect("a kind");
        assert_eq!(type_of(&node, "object.next"), "It.next");
        for field in ["object.next.size", "object.lost"] {
            assert!(type_of(&node, field).contains("undefined field"), "{field}");
        }

        // Either each component refers to the next one twice, or the chain is longer than in any real kind.
        for (count, fields) in [(40, &["a", "b"][..]), (5_000, &["a"])] {
            let component = |i: usize| {
                let properties: Value =
                    fields.iter().map(|name| ((*name).to_owned(), to(format!("c{}", i + 1)))).collect();
                let of = if i == 0 { of.clone() } else { Value::Null };
                (
                    format!("c{i}"),
                    json!({ "type": "object", "properties": properties, "x-kubernetes-group-version-kind": of }),
                )
            };
            let schemas: Value = (0..count).map(component).collect();
            let found = PublishedSchema::find(&schemas, &kind("Node"));
            assert_eq!(found.is_none(), fields.len() > 1);
        }
    }
}

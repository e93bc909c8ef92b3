//! Schemas of custom kinds in the OpenAPI document, and their use by kubectl.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::Cluster;
use crate::custom::{anything, define, definition, name, named, object, version};
use crate::kinds::{DEFINITION, Kind};
use crate::must::must;
use crate::wait::eventually;

tests!(published_schemas:
    with_a_schema, without_a_schema, any_field_at_the_root, any_field_in_an_object, several_groups, several_versions,
    several_kinds, a_renamed_version, a_version_that_is_not_served,
);

const FOO: Kind = Kind::namespaced("schema-foo.example.com/v1", "Foo", "foos");
const EMPTY: Kind = Kind::namespaced("schema-empty.example.com/v1", "Void", "voids");
const ROOT: Kind = Kind::namespaced("schema-root.example.com/v1", "Root", "roots");
const NESTED: Kind = Kind::namespaced("schema-nested.example.com/v1", "Nest", "nests");
const GROUPS: [Kind; 2] = [
    Kind::namespaced("schema-one.example.com/v1", "Foo", "foos"),
    Kind::namespaced("schema-two.example.com/v1beta1", "Waldo", "waldos"),
];
const VERSIONS: [Kind; 2] = [
    Kind::namespaced("schema-versions.example.com/v4", "Foo", "foos"),
    Kind::namespaced("schema-versions.example.com/v5", "Waldo", "waldos"),
];
const KINDS: [Kind; 2] = [
    Kind::namespaced("schema-kinds.example.com/v6", "Foo", "foos"),
    Kind::namespaced("schema-kinds.example.com/v6", "Waldo", "waldos"),
];
const RENAMED: Kind = Kind::namespaced("schema-renamed.example.com/v2", "Foo", "foos");
const UNSERVED: Kind = Kind::namespaced("schema-unserved.example.com/v5", "Foo", "foos");

fn foo() -> Value {
    let bar = json!({
        "type": "object", "required": ["name"],
        "properties": {
            "name": {"type": "string", "description": "Name of Bar."},
            "age": {"type": "string", "description": "Age of Bar."},
            "feeling": {"type": "string", "description": "Whether Bar is feeling great.", "enum": ["Great", "Down"]},
            "bazs": {"type": "array", "description": "List of Bazs.", "items": {"type": "string"}},
        },
    });
    let bars = json!({"type": "array", "description": "List of Bars and their specs.", "items": bar});
    let mut spec = object(json!({"bars": bars}));
    spec["description"] = json!("Specification of Foo");
    let mut schema = object(json!({"spec": spec}));
    schema["description"] = json!("Foo CRD for Testing");
    schema
}

fn waldo() -> Value {
    let mut waldo =
        object(json!({"spec": object(json!({"dummy": {"type": "string", "description": "Dummy property."}}))}));
    waldo["description"] = json!("Waldo CRD for Testing");
    waldo
}

/// Returns the name of a published schema: `com.example.group.v1.Kind`.
fn published(kind: Kind, version: &str) -> String {
    let group: Vec<&str> = kind.group_version().0.rsplit('.').collect();
    format!("{}.{version}.{}", group.join("."), kind.kind)
}

/// Waits until the document has this schema for a version of a kind, or none.
async fn until_published(cluster: &Cluster, kind: Kind, version: &str, schema: Option<&Value>) -> anyhow::Result<()> {
    let name = published(kind, version);
    eventually(async || {
        let mut document = cluster.raw("/openapi/v2").await?;
        let mut found = document["definitions"][&name].take();
        let Some(schema) = schema else {
            return must(found.is_null(), &format!("{name} MUST NOT be published any more"), &found);
        };
        // The server adds the standard fields of every object.
        if let Some(found) = found.as_object_mut() {
            found.remove("x-kubernetes-group-version-kind");
            if let Some(properties) = found.get_mut("properties").and_then(Value::as_object_mut) {
                properties.retain(|field, _| !["apiVersion", "kind", "metadata"].contains(&field.as_str()));
            }
            if found.get("properties").is_some_and(|properties| *properties == json!({})) {
                found.remove("properties");
            }
        }
        must(found == *schema, &format!("{name} MUST be published with its schema"), &found)
    })
    .await
}

/// Creates an object with kubectl and deletes it, then does the same with apply.
async fn accepted(cluster: &Cluster, kind: Kind, fields: Value) -> anyhow::Result<()> {
    let mut object = named("one", fields);
    object["apiVersion"] = json!(kind.api_version);
    object["kind"] = json!(kind.kind);
    for verb in ["create", "apply"] {
        cluster.feed(&format!("{verb} -f -"), &object).await?;
        cluster.kubectl(&format!("delete {} one", name(kind))).await?;
    }
    Ok(())
}

/// Checks that kubectl refuses to create and to apply an object, with this message.
async fn refused(cluster: &Cluster, kind: Kind, fields: Value, expected: &str) -> anyhow::Result<()> {
    let mut object = named("one", fields);
    object["apiVersion"] = json!(kind.api_version);
    object["kind"] = json!(kind.kind);
    for verb in ["create", "apply"] {
        let Err(error) = cluster.feed(&format!("{verb} -f -"), &object).await else {
            anyhow::bail!("kubectl {verb} MUST be refused: {object}");
        };
        ensure!(format!("{error:#}").contains(expected), "kubectl {verb} MUST say {expected:?}: {error:#}");
    }
    Ok(())
}

/// Checks that `kubectl explain` prints these texts in this order.
async fn explained(cluster: &Cluster, path: &str, expected: &[&str]) -> anyhow::Result<()> {
    eventually(async || {
        let said = cluster.kubectl(&format!("explain {path}")).await?;
        let mut rest = said.as_str();
        for text in expected {
            let found = rest.split_once(text);
            rest = found.ok_or_else(|| anyhow::anyhow!("kubectl explain {path} MUST say {text:?} next: {said}"))?.1;
        }
        Ok(())
    })
    .await
}

async fn with_a_schema(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, FOO, &definition(cluster, FOO, &foo())).await?;
    until_published(cluster, FOO, "v1", Some(&foo())).await?;
    accepted(cluster, FOO, json!({"spec": {"bars": [{"name": "test-bar"}]}})).await?;
    for (spec, expected) in [
        (json!({"bars": [{"name": "bar", "feeling": "Other"}]}), r#"Unsupported value: "Other""#),
        (json!({"foo": true}), r#"unknown field "spec.foo""#),
        (json!({"bars": [{"age": "10"}]}), "spec.bars[0].name: Required value"),
    ] {
        refused(cluster, FOO, json!({"spec": spec}), expected).await?;
    }
    let plural = name(FOO);
    let whole = [
        "DESCRIPTION:",
        "Foo CRD for Testing",
        "FIELDS:",
        "apiVersion",
        "<string>",
        "spec",
        "<Object>",
        "Specification of Foo",
    ];
    explained(cluster, &plural, &whole).await?;
    let metadata = ["DESCRIPTION:", "Standard object's metadata", "FIELDS:", "creationTimestamp", "<string>"];
    explained(cluster, &format!("{plural}.metadata"), &metadata).await?;
    let bars =
        ["<[]Object>", "DESCRIPTION:", "List of Bars and their specs", "FIELDS:", "bazs", "<[]string>", "List of Bazs"];
    explained(cluster, &format!("{plural}.spec.bars"), &bars).await?;
    let missing = cluster.blocking(&format!("explain {plural}.spec.bars2"), |k, line| k.refused(line)).await?;
    ensure!(missing.contains(r#"field "bars2" does not exist"#), "an unknown field MUST be named: {missing}");
    Ok(())
}

async fn without_a_schema(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, EMPTY, &definition(cluster, EMPTY, &anything())).await?;
    until_published(cluster, EMPTY, "v1", Some(&json!({"type": "object"}))).await?;
    accepted(cluster, EMPTY, json!({"a": {"b": [{"c": "d"}]}})).await?;
    explained(cluster, &name(EMPTY), &["DESCRIPTION:", "<empty>"]).await
}

async fn any_field_at_the_root(cluster: &Cluster) -> anyhow::Result<()> {
    let mut schema = waldo();
    schema["x-kubernetes-preserve-unknown-fields"] = json!(true);
    define(cluster, ROOT, &definition(cluster, ROOT, &schema)).await?;
    // OpenAPI v2 cannot express this, and clients would refuse unknown fields, so the schema omits it.
    until_published(cluster, ROOT, "v1", Some(&json!({"type": "object"}))).await?;
    accepted(cluster, ROOT, json!({"a": {"b": [{"c": "d"}]}})).await?;
    explained(cluster, &name(ROOT), &["KIND:", ROOT.kind]).await
}

async fn any_field_in_an_object(cluster: &Cluster) -> anyhow::Result<()> {
    let mut schema = object(json!({"spec": anything()}));
    schema["description"] = json!("preserve-unknown-properties in nested field for Testing");
    define(cluster, NESTED, &definition(cluster, NESTED, &schema)).await?;
    // The type is omitted for the same reason.
    schema["properties"]["spec"] = json!({"x-kubernetes-preserve-unknown-fields": true});
    until_published(cluster, NESTED, "v1", Some(&schema)).await?;
    accepted(cluster, NESTED, json!({"spec": {"a": null, "b": [{"c": "d"}]}})).await?;
    explained(cluster, &name(NESTED), &["DESCRIPTION:", "preserve-unknown-properties in nested field"]).await
}

/// Defines both kinds and checks that their schemas appear and later disappear.
async fn both(cluster: &Cluster, kinds: [Kind; 2]) -> anyhow::Result<()> {
    let kinds = [(kinds[0], foo()), (kinds[1], waldo())];
    for (kind, schema) in &kinds {
        define(cluster, *kind, &definition(cluster, *kind, schema)).await?;
    }
    for (kind, schema) in &kinds {
        until_published(cluster, *kind, kind.group_version().1, Some(schema)).await?;
    }
    for (kind, _) in &kinds {
        cluster.of(DEFINITION).delete(&name(*kind)).await?;
        until_published(cluster, *kind, kind.group_version().1, None).await?;
    }
    Ok(())
}

async fn several_groups(cluster: &Cluster) -> anyhow::Result<()> {
    both(cluster, GROUPS).await
}

async fn several_versions(cluster: &Cluster) -> anyhow::Result<()> {
    both(cluster, VERSIONS).await
}

async fn several_kinds(cluster: &Cluster) -> anyhow::Result<()> {
    both(cluster, KINDS).await
}

/// Defines a kind with a second version and waits until both schemas are published.
async fn define_two(cluster: &Cluster, kind: Kind, second: &str) -> anyhow::Result<()> {
    let mut definition = definition(cluster, kind, &foo());
    crate::samples::push(&mut definition["spec"]["versions"], version(second, &foo()));
    define(cluster, kind, &definition).await?;
    for version in [kind.group_version().1, second] {
        until_published(cluster, kind, version, Some(&foo())).await?;
    }
    Ok(())
}

async fn a_renamed_version(cluster: &Cluster) -> anyhow::Result<()> {
    define_two(cluster, RENAMED, "v3").await?;
    let patch = json!([
        {"op": "test", "path": "/spec/versions/1/name", "value": "v3"},
        {"op": "replace", "path": "/spec/versions/1/name", "value": "v4"},
    ]);
    cluster.of(DEFINITION).patch_by(&name(RENAMED), patch).await?;
    until_published(cluster, RENAMED, "v4", Some(&foo())).await?;
    until_published(cluster, RENAMED, "v3", None).await?;
    until_published(cluster, RENAMED, "v2", Some(&foo())).await
}

async fn a_version_that_is_not_served(cluster: &Cluster) -> anyhow::Result<()> {
    define_two(cluster, UNSERVED, "v6alpha1").await?;
    let unserve = |definition: &mut Value| definition["spec"]["versions"][1]["served"] = json!(false);
    cluster.of(DEFINITION).change(&name(UNSERVED), unserve).await?;
    until_published(cluster, UNSERVED, "v6alpha1", None).await?;
    until_published(cluster, UNSERVED, "v5", Some(&foo())).await
}

//! Strict field validation of custom objects.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::Cluster;
use crate::custom::{anything, define, definition, object};
use crate::kinds::Kind;
use crate::must::{must_cover, must_refuse};

tests!(custom_fields: valid, no_schema, unknown_fields, unknown_metadata, duplicates);

const VALID: Kind = Kind::cluster("valid.example.com/v1beta1", "Cron", "crons");
const NO_SCHEMA: Kind = Kind::cluster("no-schema.example.com/v1beta1", "Cron", "crons");
const UNKNOWN: Kind = Kind::cluster("unknown.example.com/v1beta1", "Cron", "crons");
const METADATA: Kind = Kind::cluster("metadata.example.com/v1beta1", "Cron", "crons");
const DUPLICATES: Kind = Kind::cluster("duplicates.example.com/v1beta1", "Cron", "crons");

fn schema() -> Value {
    let port = json!({
        "type": "object", "required": ["containerPort", "protocol"],
        "properties": {
            "containerPort": {"type": "integer", "format": "int32"}, "protocol": {"type": "string"}, "name": {"type": "string"},
        },
    });
    let ports = json!({
        "type": "array", "items": port,
        "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["containerPort", "protocol"],
    });
    let cron = json!({"type": "string", "pattern": r"^(\d+|\*)(/\d+)?(\s+(\d+|\*)(/\d+)?){4}$"});
    object(json!({"spec": object(json!({"foo": {"type": "string"}, "cronSpec": cron, "ports": ports}))}))
}

/// The fields of all objects, with placeholders for more.
const CRON: &str = r#"metadata:
  name: one{metadata}
{root}spec:
  foo: foo1
  cronSpec: "* * * * */5"
  ports:
  - name: x
    containerPort: 80
    protocol: TCP{spec}
"#;

/// Applies such an object with `fieldValidation=Strict`.
async fn apply(cluster: &Cluster, kind: Kind, metadata: &str, root: &str, spec: &str) -> anyhow::Result<Value> {
    let rest = CRON.replace("{metadata}", metadata).replace("{root}", root).replace("{spec}", spec);
    let body = format!("apiVersion: {}\nkind: {}\n{rest}", kind.api_version, kind.kind);
    let path = format!("{}/one?fieldManager=conformance&fieldValidation=Strict", cluster.of(kind).path());
    cluster.request("PATCH", &path, &[("content-type", "application/apply-patch+yaml")], body.into()).await
}

async fn valid(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, VALID, &definition(cluster, VALID, &schema())).await?;
    let applied = apply(cluster, VALID, "", "", "").await?;
    must_cover(&applied, &json!({"spec": {"foo": "foo1", "ports": [{"name": "x"}]}}), "a valid object MUST be applied")
}

async fn no_schema(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, NO_SCHEMA, &definition(cluster, NO_SCHEMA, &anything())).await?;
    let applied = apply(cluster, NO_SCHEMA, "", "", "\n  unknown: uk1").await?;
    must_cover(&applied, &json!({"spec": {"unknown": "uk1"}}), "an object of any fields MUST be applied")
}

async fn unknown_fields(cluster: &Cluster) -> anyhow::Result<()> {
    define(cluster, UNKNOWN, &definition(cluster, UNKNOWN, &schema())).await?;
    let refusal =
        must_refuse(apply(cluster, UNKNOWN, "", "unknownField: unknown\n", "").await, 500, "an unknown field")?;
    let expected = ".unknownField: field not declared in schema";
    ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    Ok(())
}

async fn unknown_metadata(cluster: &Cluster) -> anyhow::Result<()> {
    let mut schema = schema();
    let spec = &mut schema["properties"]["spec"];
    spec["x-kubernetes-preserve-unknown-fields"] = json!(true);
    let metadata = object(json!({"name": {"type": "string"}}));
    let mut template = object(json!({"metadata": metadata, "spec": {"type": "object"}}));
    template["x-kubernetes-embedded-resource"] = json!(true);
    spec["properties"]["template"] = template;
    define(cluster, METADATA, &definition(cluster, METADATA, &schema)).await?;
    let template = "\n  template:\n    apiVersion: foo/v1\n    kind: Sub\n    metadata:\n      unknownSubMeta: unknown\n      name: sub";
    for (metadata, spec, expected) in [
        ("\n  unknownMeta: unknown", "", ".metadata.unknownMeta: field not declared in schema"),
        ("", template, ".spec.template.metadata.unknownSubMeta: field not declared in schema"),
    ] {
        let refusal = must_refuse(apply(cluster, METADATA, metadata, "", spec).await, 500, "unknown metadata")?;
        ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    }
    Ok(())
}

async fn duplicates(cluster: &Cluster) -> anyhow::Result<()> {
    let mut schema = schema();
    schema["properties"]["spec"]["x-kubernetes-preserve-unknown-fields"] = json!(true);
    define(cluster, DUPLICATES, &definition(cluster, DUPLICATES, &schema)).await?;
    let refusal = must_refuse(apply(cluster, DUPLICATES, "", "", "\n  foo: foo2").await, 400, "a duplicate field")?;
    let expected = r#"key "foo" already set in map"#;
    ensure!(refusal.message.contains(expected), "the refusal MUST say {expected:?}: {}", refusal.message);
    Ok(())
}

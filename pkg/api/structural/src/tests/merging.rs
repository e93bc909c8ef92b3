//! Field ownership in server-side apply of custom resources, compared with upstream's server.

use apimachinery::decode::decode_yaml_documents;
use apimachinery::gvk::GroupVersionKind;
use apimachinery::managed::{
    AppliedConfiguration, FieldManagers, ManagedFieldsUpdater, ManagerOperation, OwnershipFilter, VersionConverter,
    WritingManager, apply, track_create, track_update,
};
use apimachinery::meta::ObjectExt as _;
use apimachinery::patch::{MergeSchema, TypeId};
use apimachinery::tree::JsonFields;
use serde_json::{Map, Value, json};

use super::{metadata, schemas, without_identity};
use crate::CrdSchemas;

const CASES: &str = include_str!("merging.yaml");
const API_VERSION: &str = "example.com/v1";

struct Kind(CrdSchemas);

impl VersionConverter for Kind {
    fn schema(&self) -> &dyn MergeSchema {
        &self.0
    }

    fn root(&self, api_version: &str) -> Option<Option<TypeId>> {
        (api_version == API_VERSION).then(|| self.0.version("v1").and_then(crate::VersionSchema::root))
    }

    fn convert(&self, object: &Value, _: &str) -> Value {
        object.clone()
    }

    fn filter(&self) -> OwnershipFilter {
        OwnershipFilter::NONE
    }
}

#[test]
fn fields_have_the_owners_that_upstream_gives_them() {
    let mut failures = Vec::new();
    for document in decode_yaml_documents(CASES).expect("a table") {
        let kind = Kind(schemas(document.field("schema"), &Value::Null));
        for case in document.list("cases") {
            failures.extend(run(&kind, case).into_iter().map(|why| format!("{case}:\n{why}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Differences from the expected result of a case. Each step is an `apply` or an `update` by a manager, and may end in
/// `conflicts` or an `error`. The final `object` and the `owners` of its fields are compared.
fn run(kind: &Kind, case: &Value) -> Vec<String> {
    let mut failures = Vec::new();
    let mut differ = |what: &str, got: &Value, want: &Value| {
        if got != want {
            failures.push(format!("{what}:\n  is     {got}\n  not as {want}"));
        }
    };
    let mut live: Option<Value> = None;
    for step in case.list("steps") {
        let outcome = take(kind, live.as_ref(), step);
        let (name, got) = match outcome {
            Ok(object) => {
                live = Some(object);
                ("error", Value::Null)
            }
            Err((name, got)) => (name, got),
        };
        differ(name, &got, step.field(name));
    }
    let Some(live) = live else { return failures };
    differ("object", &without_identity(live.clone()), case.field("object"));
    differ("owners", &owners(&live), case.field("owners"));
    failures
}

/// The object after a step, or the kind of error and its details.
fn take(kind: &Kind, live: Option<&Value>, step: &Value) -> Result<Value, (&'static str, Value)> {
    let version = kind.0.version("v1").expect("a version");
    let mut sent = json!({ "apiVersion": API_VERSION, "kind": "Foo", "metadata": { "name": "foo" } });
    for (name, value) in step.entries("with") {
        match (name, value) {
            ("metadata", Value::Object(more)) => sent.metadata_mut().extend(more.clone()),
            _ => drop(sent.as_object_mut().expect("an object").insert(name.to_owned(), value.clone())),
        }
    }
    let now = "2026-01-01T00:00:00Z";
    let writer = |manager| WritingManager { manager, api_version: API_VERSION, subresource: "", now };
    let complete = |object: &mut Value| {
        version.prune(object, &metadata).expect("an object");
        version.default(object);
        let errors: Vec<String> = version.validate(object, live).iter().map(ToString::to_string).collect();
        if errors.is_empty() { Ok(()) } else { Err(("error", errors.join(", ").into())) }
    };
    let updater = ManagedFieldsUpdater::new(kind);
    if step.has("apply") {
        let gvk = GroupVersionKind::new("example.com", "v1", "Foo");
        let applied = AppliedConfiguration {
            config: &sent,
            kind: &gvk,
            writer: writer(step.text("apply")),
            force: step.flag("force"),
        };
        let mut object = apply(updater, live, applied).map_err(|error| match error.code() {
            409 => {
                let causes = error.details().map(|details| details.causes.as_slice()).unwrap_or_default();
                let text = |message: &str, field: &str| format!("{} {field}", message.replace("conflict with ", ""));
                let mut texts: Vec<String> = causes.iter().map(|cause| text(&cause.message, &cause.field)).collect();
                texts.sort();
                ("conflicts", texts.into())
            }
            _ => ("error", error.message().split_once("): ").map_or(error.message(), |(_, why)| why).into()),
        })?;
        complete(&mut object)?;
        return Ok(object);
    }
    complete(&mut sent)?;
    let writer = writer(step.text("update"));
    let list = match live {
        Some(live) => track_update(updater, live, &sent, writer),
        None => track_create(updater, &sent, writer).encode(),
    };
    sent.metadata_mut().extend(list.map(|list| ("managedFields".to_owned(), list)));
    Ok(sent)
}

/// Maps `manager Operation` to the paths of its fields.
fn owners(object: &Value) -> Value {
    let managers = FieldManagers::decode(object.at("metadata/managedFields")).expect("a list");
    let entry = |entry: apimachinery::managed::ManagerEntry| {
        let operation = if entry.operation == ManagerOperation::Apply { "Apply" } else { "Update" };
        let mut paths: Vec<String> = entry.fields.paths().iter().map(ToString::to_string).collect();
        paths.sort();
        (format!("{} {operation}", entry.manager), paths.into())
    };
    Value::Object(managers.0.into_iter().map(entry).collect::<Map<String, Value>>())
}

//! Fields that Go writes even if nobody set them: structs and times held by value, and everything without `omitempty`.
//! Clients without types index them, and would fail on a missing key. They are also visible in `managedFields`: the
//! field already exists, so whoever fills it first owns only its contents.

use std::sync::{LazyLock, OnceLock};

use apimachinery::patch::{TypeId, UnsetFieldForm};
use serde_json::{Map, Value};

use crate::table::{BaseType, Field, Type, TypeContainer};
use crate::walk::walk_mut;

type Fields = Box<[(&'static str, UnsetFieldForm)]>;

/// The fields that a type always has, ordered by name.
pub(super) fn always_present(of: TypeId) -> &'static [(&'static str, UnsetFieldForm)] {
    static TABLE: OnceLock<Box<[Fields]>> = OnceLock::new();
    let table = TABLE.get_or_init(|| Type::all().map(fields).collect());
    table.get(of.0 as usize).map_or(&[], |fields| fields)
}

fn fields(of: Type) -> Fields {
    of.fields().filter_map(|field| Some((field.name(), present(field)?))).collect()
}

fn present(field: Field) -> Option<UnsetFieldForm> {
    field.is_always_written().then(|| match field.base() {
        _ if field.is_null_pointer() || field.container() != TypeContainer::One => UnsetFieldForm::Null,
        BaseType::Struct => UnsetFieldForm::Empty,
        BaseType::Bytes | BaseType::Time | BaseType::MicroTime | BaseType::Any => UnsetFieldForm::Null,
        scalar => UnsetFieldForm::Zero(zero(scalar)),
    })
}

/// Go's zero value, which is also its result for a null item or map value.
pub(super) fn zero(base: BaseType) -> &'static Value {
    static ZEROS: LazyLock<[Value; 4]> = LazyLock::new(|| ["".into(), 0.into(), "0".into(), Map::new().into()]);
    let [text, number, quantity, structure] = &*ZEROS;
    match base {
        BaseType::String | BaseType::Bytes => text,
        BaseType::Bool => &Value::Bool(false),
        BaseType::Int32 | BaseType::Int64 | BaseType::Double | BaseType::IntOrString => number,
        BaseType::Quantity => quantity,
        BaseType::Struct => structure,
        BaseType::Any | BaseType::Time | BaseType::MicroTime => &Value::Null,
        BaseType::SchemaOrList | BaseType::SchemaOrBool | BaseType::SchemaOrStrings => &Value::Null,
    }
}

/// Whether `omitempty` drops this scalar.
pub(super) fn is_zero(value: &Value) -> bool {
    match value {
        Value::String(text) => text.is_empty(),
        Value::Bool(truth) => !truth,
        Value::Number(number) => number.as_f64() == Some(0.0),
        _ => false,
    }
}

/// The initial value of a struct field that Go holds by value; `None` for other fields. For `status` of a ReplicaSet it
/// is `{"replicas": 0}`.
pub fn zero_struct(of: Type, field: &str) -> Option<Value> {
    let field = of.field(field).filter(|field| present(*field) == Some(UnsetFieldForm::Empty))?;
    let mut zero = Map::new();
    add_unset(field.target()?, &mut zero);
    Some(zero.into())
}

/// Adds the fields that Go always writes to one struct. Some clients omit them and others cannot; without this, each
/// would seem to change the other's objects. An empty list becomes `null`, as it does in upstream's store.
pub(super) fn add_unset(of: Type, map: &mut Map<String, Value>) {
    for (name, present) in always_present(of.id()) {
        let is_settled = |value: &Value| match value {
            Value::Null => *present == UnsetFieldForm::Null,
            Value::Array(items) if items.is_empty() => {
                of.field(name).is_some_and(|f| f.container() == TypeContainer::One)
            }
            _ => true,
        };
        if map.get(*name).is_some_and(is_settled) {
            continue;
        }
        let unset = match present {
            UnsetFieldForm::Null => Value::Null,
            UnsetFieldForm::Zero(zero) => (*zero).clone(),
            UnsetFieldForm::Empty => zero_struct(of, name).unwrap_or_default(),
        };
        map.insert((*name).to_owned(), unset);
    }
}

/// Adds the fields that Go always writes to an object that was not decoded from a request.
pub fn complete(type_: Type, object: &mut Value) {
    if let Value::Object(map) = object {
        walk_mut(type_, map, &mut add_unset);
    }
}

/// Like [`complete`] for an object that comes from another version, where other fields may lack `omitempty`.
pub fn complete_converted(type_: Type, object: &mut Value) {
    if let Value::Object(map) = object {
        walk_mut(type_, map, &mut |of, map| {
            map.retain(|name, value| {
                !((value.is_null() || is_zero(value)) && of.field(name).is_some_and(Field::vanishes))
            });
            add_unset(of, map);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(type_name: &str) -> Vec<&'static str> {
        let of = Type::by_name(type_name).expect("a type of the table");
        always_present(of.id()).iter().map(|(name, _)| *name).collect()
    }

    #[test]
    fn what_is_always_there() {
        assert_eq!(names("io.k8s.api.apps.v1.Deployment"), ["metadata", "spec", "status"]);
        assert_eq!(names("io.k8s.api.apps.v1.DeploymentSpec"), ["selector", "strategy", "template"]);
        assert_eq!(names("io.k8s.api.core.v1.PodSpec"), ["containers"]);
        assert_eq!(names("io.k8s.api.core.v1.Container"), ["name", "resources"]);
        assert_eq!(names("io.k8s.api.core.v1.ConfigMap"), ["metadata"]);
        assert!(names("io.k8s.api.core.v1.ReplicationControllerSpec").is_empty());
    }

    #[test]
    fn unset_fields_are_written_as_by_go() {
        for (name, given, written) in [
            ("core.v1.ContainerStateTerminated", "{}", r#"{"exitCode":0,"finishedAt":null,"startedAt":null}"#),
            ("core.v1.ContainerStateRunning", r#"{"startedAt":"0001-01-01T00:00:00Z"}"#, r#"{"startedAt":null}"#),
            ("core.v1.TypedLocalObjectReference", r#"{"kind":"K"}"#, r#"{"apiGroup":null,"kind":"K","name":""}"#),
            ("core.v1.HTTPHeader", r#"{"name":"a","value":null}"#, r#"{"name":"a","value":""}"#),
            ("core.v1.ContainerImage", r#"{"names":[]}"#, r#"{"names":null}"#),
            ("apps.v1.StatefulSetStatus", r#"{"replicas":1}"#, r#"{"availableReplicas":0,"replicas":1}"#),
            ("resource.v1.Counter", "{}", r#"{"value":"0"}"#),
            ("resource.v1.OpaqueDeviceConfiguration", r#"{"parameters":{}}"#, r#"{"driver":"","parameters":{}}"#),
        ] {
            let mut object: Value = given.parse().unwrap();
            crate::conform_to(Type::by_name(&format!("io.k8s.api.{name}")).unwrap(), &mut object).unwrap();
            assert_eq!(object.to_string(), written, "{name}");
        }
    }
}

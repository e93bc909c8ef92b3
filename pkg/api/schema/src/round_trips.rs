//! For every kind in the table: canonical objects survive protobuf unchanged, and canonical form is stable.
//!
//! `ROUNDTRIP=1000` generates that many objects per kind, `SEED=n` different ones.

use apimachinery::GroupVersionKind;
use serde_json::Value;

use crate::fill::{FillShape, ObjectGenerator};
use crate::{Type, conform_to, protobuf, roots};

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Calls `check` with random objects of every kind.
fn for_every_kind(shape: FillShape, check: impl Fn(&GroupVersionKind, Type, Value)) {
    let seed = testkit::seed(20_261_128);
    let count = setting("ROUNDTRIP", 50);
    println!("ROUNDTRIP={count}");
    for (i, (group, version, kind, type_)) in roots().enumerate() {
        let gvk = GroupVersionKind::new(group, version, kind);
        // Each kind has its own seed, so that a new kind does not change the others' objects.
        let mut filler = ObjectGenerator::new(seed ^ (i as u64) << 32, shape);
        // A list consists of several objects.
        let count = if kind.ends_with("List") { count.div_ceil(5) } else { count };
        for _ in 0..count {
            check(&gvk, type_, filler.object(group, version, kind, type_));
        }
    }
}

fn through_protobuf(gvk: &GroupVersionKind, object: &Value) -> Value {
    let body = protobuf::encode(object).unwrap_or_else(|| panic!("{gvk} has no message"));
    protobuf::decode(&body, gvk).unwrap_or_else(|(_, error)| panic!("{gvk}: {error}: {object}"))
}

/// protobuf has no empty lists and maps, and no null.
fn without_empty(value: &mut Value) {
    let keep = |value: &mut Value| {
        without_empty(value);
        value != &serde_json::json!([]) && value != &serde_json::json!({}) && !value.is_null()
    };
    match value {
        Value::Array(items) => items.iter_mut().for_each(without_empty),
        Value::Object(map) => map.retain(|_, value| keep(value)),
        _ => {}
    }
}

/// Fails with the positions of differences, because whole objects are too long to read.
#[track_caller]
fn same(gvk: &GroupVersionKind, left: &Value, right: &Value) {
    let mut differences = String::new();
    apimachinery::diff::describe(&mut differences, "", left, right);
    assert!(left == right, "{gvk}: {differences}");
}

#[test]
fn canonical_objects_come_through_protobuf_as_they_were() {
    for_every_kind(FillShape::Canonical, |gvk, type_, object| {
        let mut canonical = object.clone();
        let unknown = conform_to(type_, &mut canonical).unwrap_or_else(|error| panic!("{gvk}: {error}: {object}"));
        let of_root = unknown.iter().all(|path| path == "apiVersion" || path == "kind");
        assert!(of_root, "{gvk}: {unknown:?}");
        for name in ["apiVersion", "kind"] {
            canonical[name] = object[name].clone();
        }
        same(gvk, &canonical, &object);
        same(gvk, &through_protobuf(gvk, &object), &object);
    });
}

#[test]
fn canonical_form_is_final_and_both_encodings_agree_on_it() {
    for_every_kind(FillShape::Wild, |gvk, type_, object| {
        let mut canonical = object.clone();
        conform_to(type_, &mut canonical).unwrap_or_else(|error| panic!("{gvk}: {error}: {object}"));
        for name in ["apiVersion", "kind"] {
            canonical[name] = object[name].clone();
        }
        let mut again = canonical.clone();
        conform_to(type_, &mut again).unwrap_or_else(|error| panic!("{gvk}: {error}: {canonical}"));
        for name in ["apiVersion", "kind"] {
            again[name] = object[name].clone();
        }
        same(gvk, &again, &canonical);
        let mut read = through_protobuf(gvk, &canonical);
        let mut written = canonical;
        without_empty(&mut read);
        without_empty(&mut written);
        same(gvk, &read, &written);
    });
}

/// protobuf loses fields without a field number.
#[test]
fn every_field_has_a_place_on_the_wire() {
    for (_, _, kind, root) in roots() {
        let mut open = vec![root];
        let mut seen = Vec::new();
        while let Some(type_) = open.pop() {
            if seen.contains(&type_.name()) {
                continue;
            }
            seen.push(type_.name());
            for field in type_.fields() {
                let name = format!("{}.{}", type_.short_name(), field.name());
                let of_root = matches!(field.name(), "apiVersion" | "kind");
                assert!(!field.wire().is_empty() || of_root, "{kind}: {name}");
                open.extend(field.target().into_iter().chain(field.schema_alternative()));
            }
        }
    }
}

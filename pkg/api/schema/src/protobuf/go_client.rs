//! An independent client that reads and writes objects by upstream's Go types and their tags, like generated code,
//! without using the type table. Its messages must be understood, and messages for it must equal its own.
//!
//! The types come from `api/schema/go-types.tsv`. Two objects of every kind are tested: one with every field set, and
//! one with none, which in Go still has texts, numbers and structs.

use std::collections::HashMap;

use apimachinery::GroupVersionKind;
use serde_json::{Map, Value, json};

use super::{MAGIC, decode, encode};
use crate::{Type, conform_to, roots};

const TYPES: &str = include_str!("../../../../../api/schema/go-types.tsv");

#[derive(Clone, Copy, PartialEq, Eq)]
enum Set {
    Everything,
    Nothing,
}

struct Field {
    /// Empty if JSON inlines the fields of this one.
    name: &'static str,
    number: u64,
    type_: String,
    omit_empty: bool,
}

/// One value of a field on the wire. Lists and maps have several.
enum Part {
    Number(u64),
    Double(f64),
    Bytes(Vec<u8>),
}

struct Client {
    types: HashMap<&'static str, Vec<Field>>,
    set: Set,
    /// Makes values differ.
    count: u32,
    /// Types around the current one, because schemas contain schemas.
    open: Vec<String>,
}

fn varint(mut value: u64, out: &mut Vec<u8>) {
    while value > 127 {
        out.push((value % 128 + 128) as u8);
        value /= 128;
    }
    out.push(value as u8);
}

fn message(parts: impl IntoIterator<Item = (u64, Part)>) -> Vec<u8> {
    let mut out = Vec::new();
    for (number, part) in parts {
        match part {
            Part::Number(value) => {
                varint(number * 8, &mut out);
                varint(value, &mut out);
            }
            Part::Double(value) => {
                varint(number * 8 + 1, &mut out);
                out.extend(value.to_le_bytes());
            }
            Part::Bytes(bytes) => {
                varint(number * 8 + 2, &mut out);
                varint(bytes.len() as u64, &mut out);
                out.extend(bytes);
            }
        }
    }
    out
}

fn text(text: &str) -> Part {
    Part::Bytes(text.as_bytes().to_vec())
}

impl Client {
    fn new(set: Set) -> Self {
        let mut types: HashMap<&str, Vec<Field>> = HashMap::new();
        let mut current = "";
        for line in TYPES.lines() {
            match line.split('\t').collect::<Vec<_>>()[..] {
                ["T", name] => {
                    current = name;
                    types.insert(name, Vec::new());
                }
                // Fields without a number are the apiVersion and kind of a root, which are in the envelope.
                ["F", name, number, type_, omitted] if number != "-" => {
                    let package = current.rsplit_once('.').unwrap().0;
                    let type_ = match type_.split_once('@') {
                        Some((around, name)) if !name.contains('.') => format!("{around}@{package}.{name}"),
                        _ => type_.to_owned(),
                    };
                    let name = if name == "-" { "" } else { name };
                    let number = number.parse().unwrap();
                    types.get_mut(current).unwrap().push(Field { name, number, type_, omit_empty: omitted != "-" });
                }
                _ => {}
            }
        }
        Self { types, set, count: 0, open: Vec::new() }
    }

    /// A struct as JSON and as a message. Fields are ordered by number.
    fn structure(&mut self, name: &str) -> (Map<String, Value>, Vec<u8>) {
        let fields = self.types.remove_entry(name);
        let (key, fields) = fields.unwrap_or_else(|| panic!("{name} is not a type, or contains itself"));
        let mut object = Map::new();
        let mut parts = Vec::new();
        self.open.push(name.to_owned());
        for field in &fields {
            if field.name.is_empty() {
                let (inner, message) = self.structure(field.type_.trim_start_matches('@'));
                object.extend(inner);
                parts.push((field.number, Part::Bytes(message)));
                continue;
            }
            let (value, of_field) = self.value(&field.type_);
            let is_empty =
                matches!(&value, Value::Null | Value::Bool(false)) || value == json!("") || value == json!(0);
            // Where a pointer must be written, no valid object has a null pointer.
            if !(is_empty && (field.omit_empty || field.type_.starts_with('*'))) {
                object.insert(field.name.to_owned(), value);
            }
            parts.extend(of_field.into_iter().map(|part| (field.number, part)));
        }
        self.open.pop();
        self.types.insert(key, fields);
        parts.sort_by_key(|(number, _)| *number);
        (object, message(parts))
    }

    fn value(&mut self, type_: &str) -> (Value, Vec<Part>) {
        let target = type_.split_once('@').map_or("", |(_, name)| name);
        let is_void = self.set == Set::Nothing || self.open.iter().any(|open| open == target);
        let one = |(value, part): (Value, Part)| (value, vec![part]);
        match type_.as_bytes() {
            [b'*' | b'[' | b'{' | b'(', ..] if is_void => (Value::Null, Vec::new()),
            b"bytes" if is_void => (Value::Null, Vec::new()),
            [b'*', ..] => self.value(&type_[1..]),
            [b'[', ..] => {
                let items = [self.single(&type_[2..]), self.single(&type_[2..])];
                let (values, parts): (Vec<_>, Vec<_>) = items.into_iter().unzip();
                (values.into(), parts)
            }
            [b'{', ..] => {
                let (value, part) = self.single(&type_[2..]);
                let entry = message([(1, text("key")), (2, part)]);
                (json!({ "key": value }), vec![Part::Bytes(entry)])
            }
            _ => one(self.single(type_)),
        }
    }

    fn single(&mut self, type_: &str) -> (Value, Part) {
        self.count += 1;
        let void = self.set == Set::Nothing;
        let n = if void { 0 } else { i64::from(self.count) };
        match type_ {
            "string" if void => ("".into(), text("")),
            "string" => (format!("text {n}").into(), text(&format!("text {n}"))),
            "bool" => ((!void).into(), Part::Number(u64::from(!void))),
            // Negative numbers take all ten bytes.
            "int32" | "int64" => ((-n).into(), Part::Number((-n).cast_unsigned())),
            "double" => (json!(n as f64 + 0.5), Part::Double(n as f64 + 0.5)),
            "bytes" => ("/+8=".into(), Part::Bytes(vec![0xff, 0xef])),
            _ if type_.starts_with("()") => {
                let (value, part) = self.single(&type_[2..]);
                (json!([value]), Part::Bytes(message([(1, part)])))
            }
            _ => {
                let name = type_.strip_prefix('@').unwrap_or_else(|| panic!("{type_}"));
                let (value, message) = self.special(name).unwrap_or_else(|| {
                    let (object, message) = self.structure(name);
                    (object.into(), message)
                });
                (value, Part::Bytes(message))
            }
        }
    }

    /// Types with their own encoding.
    fn special(&self, name: &str) -> Option<(Value, Vec<u8>)> {
        let void = self.set == Set::Nothing;
        let time = |nanos| message([(1, Part::Number(1_234_567_890)), (2, Part::Number(nanos))]);
        // A schema that says `type: string`.
        let schema = || (json!({ "type": "string" }), Part::Bytes(message([(5, text("string"))])));
        Some(match name.rsplit('.').next()? {
            "Time" | "MicroTime" | "RawExtension" | "JSON" if void => (Value::Null, Vec::new()),
            "Time" => ("2009-02-13T23:31:30Z".into(), time(0)),
            "MicroTime" => ("2009-02-13T23:31:30.123456Z".into(), time(123_456_000)),
            "Quantity" => {
                let amount = if void { "0".to_owned() } else { format!("{}m", 2 * self.count + 1) };
                let message = message([(1, text(&amount))]);
                (amount.into(), message)
            }
            "IntOrString" if self.count.is_multiple_of(2) && !void => {
                ("http".into(), message([(1, Part::Number(1)), (2, Part::Number(0)), (3, text("http"))]))
            }
            "IntOrString" => {
                let n = if void { 0 } else { self.count };
                (n.into(), message([(1, Part::Number(0)), (2, Part::Number(n.into())), (3, text(""))]))
            }
            "RawExtension" | "FieldsV1" | "JSON" => (json!({ "f:a": [1] }), message([(1, text(r#"{"f:a":[1]}"#))])),
            "JSONSchemaPropsOrArray" => (json!([schema().0]), message([(2, schema().1)])),
            "JSONSchemaPropsOrBool" => (schema().0, message([(1, Part::Number(1)), (2, schema().1)])),
            "JSONSchemaPropsOrStringArray" => (json!(["a", "b"]), message([(2, text("a")), (2, text("b"))])),
            _ => return None,
        })
    }

    /// An object of a root kind, and the body sent for it.
    fn object(&mut self, gvk: &GroupVersionKind, type_name: &str) -> (Value, Vec<u8>) {
        let (mut object, message_) = self.structure(type_name);
        let api_version = gvk.group_version().to_string();
        let meta = message([(1, text(&api_version)), (2, text(&gvk.kind))]);
        let parts = [(1, Part::Bytes(meta)), (3, text("")), (4, text("")), (2, Part::Bytes(message_))];
        object.insert("apiVersion".to_owned(), api_version.into());
        object.insert("kind".to_owned(), gvk.kind.clone().into());
        (object.into(), [MAGIC.to_vec(), message(parts)].concat())
    }
}

/// Tests an object of every kind, and fails with all differences.
fn with_every_kind(set: Set, compare: impl Fn(&GroupVersionKind, Type, Value, Vec<u8>) -> String) {
    let mut client = Client::new(set);
    let mut differences = String::new();
    for (group, version, kind, type_) in roots() {
        let gvk = GroupVersionKind::new(group, version, kind);
        let (object, body) = client.object(&gvk, type_.name());
        differences.extend([compare(&gvk, type_, object, body)]);
    }
    assert!(differences.is_empty(), "ours and theirs:\n{differences}");
}

fn difference(gvk: &GroupVersionKind, ours: &Value, theirs: &Value) -> String {
    let mut lines = String::new();
    apimachinery::diff::describe(&mut lines, &gvk.to_string(), ours, theirs);
    lines
}

#[test]
fn every_field_of_every_kind_is_read_and_written_as_go_does() {
    with_every_kind(Set::Everything, |gvk, type_, object, body| {
        let read = decode(&body, gvk).unwrap_or_else(|(_, error)| panic!("{gvk}: {error}"));
        let mut canonical = read.clone();
        conform_to(type_, &mut canonical).unwrap();
        let bytes = if encode(&object).unwrap() == body { "" } else { "other bytes\n" };
        difference(gvk, &read, &object) + &difference(gvk, &canonical, &object) + bytes
    });
}

#[test]
fn stored_json_gives_the_same_message_as_its_tree() {
    for set in [Set::Everything, Set::Nothing] {
        with_every_kind(set, |gvk, type_, object, _| {
            let direct = super::message_of_json(type_, object.to_string().as_bytes());
            if direct == Some(super::message(type_, &object)) { String::new() } else { format!("{gvk}\n") }
        });
    }
}

/// Removes values that Go writes as `null` and this version omits: unset times, and lists that older nodes cannot read.
fn without_unsaid(value: &mut Value) {
    if let Value::Object(map) = value {
        let is_unsaid = |name: &str| name.ends_with("Time") || name.ends_with("Timestamp") || name == "time";
        let is_unread = |name: &str| name == "endpoints" || name == "ports";
        map.retain(|name, value| !(value.is_null() && (is_unsaid(name) || is_unread(name))));
        map.values_mut().for_each(without_unsaid);
    }
}

#[test]
fn an_object_in_which_nothing_is_set_is_what_go_makes_of_it() {
    with_every_kind(Set::Nothing, |gvk, type_, mut object, body| {
        let mut read = decode(&body, gvk).unwrap_or_else(|(_, error)| panic!("{gvk}: {error}"));
        conform_to(type_, &mut read).unwrap();
        without_unsaid(&mut object);
        difference(gvk, &read, &object)
    });
}

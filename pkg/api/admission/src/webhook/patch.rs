//! Applies the JSON patches of webhooks like upstream's library, which is more lenient than the standard: it accepts a
//! `replace` of a missing key and a path without its leading slash, and published webhooks rely on both. The code for
//! PATCH requests is strict. Errors have upstream's texts.

use apimachinery::decode::{DEPTH_MAX, go_kind};
use apimachinery::meta::ObjectExt as _;
use apimachinery::patch::depth;
use serde_json::Value;

/// The total size that `copy` operations may add, in bytes of JSON.
const COPIED_MAX: usize = 3 << 20;

const FAILED_TEST: &str = ": test failed";

/// The operations, in order.
#[derive(Debug, Default)]
pub struct Patch(Vec<Value>);

impl Patch {
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        let wrong = |found: &Value, type_: &str| {
            Err(format!("json: cannot unmarshal {} into Go value of type jsonpatch.{type_}", go_kind(found)))
        };
        match serde_json::from_slice(bytes).map_err(|error| error.to_string())? {
            Value::Null => Ok(Self::default()),
            Value::Array(operations) => match operations.iter().find(|operation| !operation.is_object()) {
                Some(other) => wrong(other, "Operation"),
                None => Ok(Self(operations)),
            },
            other => wrong(&other, "Patch"),
        }
    }

    pub fn new(operations: Vec<Value>) -> Self {
        Self(operations)
    }

    /// Returns true if the error is a failed `test`, not an invalid patch.
    pub fn is_failed_test(why: &str) -> bool {
        why.ends_with(FAILED_TEST)
    }

    pub fn operations(&self) -> &[Value] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies the operations. After an error the object must be discarded.
    pub fn apply(&self, object: &mut Value) -> Result<(), String> {
        let mut copied = 0;
        for operation in &self.0 {
            apply(operation, object, &mut copied)?;
        }
        Ok(())
    }
}

fn apply(operation: &Value, object: &mut Value, copied: &mut usize) -> Result<(), String> {
    let name = operation.str_at("op");
    let text = |field: &str| {
        let given = operation.get(field).filter(|value| !value.is_null());
        let why = match (name, field, given) {
            (_, _, Some(Value::String(text))) => return Ok(text.as_str()),
            // Upstream's errors for these have no details.
            ("add" | "remove" | "copy", "path", _) => "missing value".to_owned(),
            (_, "from", None) => "operation, missing from field: missing value".to_owned(),
            (_, _, None) => "operation missing path field: missing value".to_owned(),
            (_, _, Some(other)) => format!("json: cannot unmarshal {} into Go value of type string", go_kind(other)),
        };
        Err(format!("{name} operation failed to decode {field}: {why}"))
    };
    let value = || operation.get("value").cloned().unwrap_or_default();
    match name {
        "add" => {
            let path = text("path")?;
            let missing = || format!("add operation does not apply: doc is missing path: {path:?}: missing value");
            add(object, path, value(), missing, |why| format!("error in add for path: '{path}': {why}"))
        }
        "remove" => {
            let path = text("path")?;
            let missing = || format!("remove operation does not apply: doc is missing path: {path:?}: missing value");
            let (owner, key) = find(object, path).ok_or_else(missing)?;
            remove(owner, &key).map(drop).map_err(|why| format!("error in remove for path: '{path}': {why}"))
        }
        "replace" => replace(object, text("path")?, value()),
        "move" => {
            let (from, path) = (text("from")?, text("path")?);
            let missing = || format!("move operation does not apply: doc is missing from path: {from}: missing value");
            let (owner, key) = find(object, from).ok_or_else(missing)?;
            let moved = remove(owner, &key).map_err(|why| format!("error in move for path: '{key}': {why}"))?;
            let failed = |why| format!("error in move for path: '{path}': {why}");
            add(object, path, moved, || no_destination("move", path), failed)
        }
        "copy" => {
            let (from, path) = (text("from")?, text("path")?);
            let missing = || format!("copy operation does not apply: doc is missing from path: {from}: missing value");
            let (owner, key) = find(object, from).ok_or_else(missing)?;
            let value = get(owner, &key).map_err(|why| format!("error in copy for from: '{from}': {why}"))?;
            let value = value.cloned().unwrap_or_default();
            *copied += value.to_string().len();
            if *copied > COPIED_MAX {
                return Err(format!(
                    "unable to complete the copy, the accumulated size increase of copy is {copied}, exceeding the limit \
                     {COPIED_MAX}"
                ));
            }
            let failed = |why| format!("error while adding value during copy: {why}");
            add(object, path, value, || no_destination("copy", path), failed)
        }
        "test" => test(object, text("path")?, &value()),
        other => {
            let is_text = operation.get("op").is_some_and(Value::is_string);
            Err(format!("Unexpected kind: {}", if is_text { other } else { "unknown" }))
        }
    }
}

fn no_destination(name: &str, path: &str) -> String {
    format!("{name} operation does not apply: doc is missing destination path: {path}: missing value")
}

/// `missing` is the error for a path that does not exist, `failed` wraps other errors.
fn add(
    object: &mut Value,
    path: &str,
    value: Value,
    missing: impl Fn() -> String,
    failed: impl Fn(String) -> String,
) -> Result<(), String> {
    if path.split('/').count() + depth(&value, DEPTH_MAX) > DEPTH_MAX {
        return Err(failed("too deep".to_owned()));
    }
    let (owner, key) = find(object, path).ok_or_else(&missing)?;
    match owner {
        Value::Array(items) if key == "-" => items.push(value),
        Value::Array(items) => {
            let number: i64 = match key.parse() {
                Ok(number) => number,
                Err(_) => {
                    return Err(failed(format!("value was not a proper array index: '{key}': {}", no_number(&key))));
                }
            };
            // The index after the last element is valid: it appends.
            match place(number, items.len() + 1) {
                Some(at) => items.insert(at, value),
                None => return Err(failed(no_place(number))),
            }
        }
        Value::Object(map) => drop(map.insert(key, value)),
        _ => return Err(missing()),
    }
    Ok(())
}

fn replace(object: &mut Value, path: &str, value: Value) -> Result<(), String> {
    if path.split('/').count() + depth(&value, DEPTH_MAX) > DEPTH_MAX {
        return Err(format!("error in replace for path: '{path}': too deep"));
    }
    if path.is_empty() {
        if !value.is_object() && !value.is_array() {
            return Err("replace operation value must be object or array".to_owned());
        }
        *object = value;
        return Ok(());
    }
    let missing =
        |what: &str| format!("replace operation does not apply: doc is missing {what}: {path}: missing value");
    let (owner, key) = find(object, path).ok_or_else(|| missing("path"))?;
    match owner {
        Value::Array(items) => {
            let at = key.parse().ok().and_then(|number| place(number, items.len()));
            let at = at.ok_or_else(|| missing("key"))?;
            items[at] = value;
        }
        Value::Object(map) => drop(map.insert(key, value)),
        _ => return Err(missing("path")),
    }
    Ok(())
}

fn test(object: &mut Value, path: &str, value: &Value) -> Result<(), String> {
    let failed = || format!("testing value {path} failed{FAILED_TEST}");
    if path.is_empty() {
        return if object == value { Ok(()) } else { Err(failed()) };
    }
    let missing = || format!("test operation does not apply: is missing path: {path}: missing value");
    let (owner, key) = find(object, path).ok_or_else(missing)?;
    let found = get(owner, &key).map_err(|why| format!("error in test for path: '{path}': {why}"))?;
    if found.unwrap_or(&Value::Null) == value { Ok(()) } else { Err(failed()) }
}

/// Returns the list or map that contains the last part of the path, and that part.
fn find<'o>(object: &'o mut Value, path: &str) -> Option<(&'o mut Value, String)> {
    let (steps, last) = path.rsplit_once('/')?;
    let unescaped = |part: &str| part.replace("~1", "/").replace("~0", "~");
    let mut owner = object;
    // Anything before the first slash is ignored.
    for step in steps.split('/').skip(1) {
        owner = match owner {
            Value::Array(items) => {
                let at = place(step.parse().ok()?, items.len())?;
                &mut items[at]
            }
            Value::Object(map) => map.get_mut(&unescaped(step))?,
            _ => return None,
        };
    }
    (owner.is_array() || owner.is_object()).then(|| (owner, unescaped(last)))
}

fn get<'o>(owner: &'o Value, key: &str) -> Result<Option<&'o Value>, String> {
    let Value::Array(items) = owner else { return Ok(owner.get(key)) };
    let number = key.parse().map_err(|_| no_number(key))?;
    place(number, items.len()).map(|at| items.get(at)).ok_or_else(|| no_place(number))
}

fn remove(owner: &mut Value, key: &str) -> Result<Value, String> {
    match owner {
        Value::Array(items) => {
            let number = key.parse().map_err(|_| no_number(key))?;
            place(number, items.len()).map(|at| items.remove(at)).ok_or_else(|| no_place(number))
        }
        Value::Object(map) => {
            map.remove(key).ok_or_else(|| format!("Unable to remove nonexistent key: {key}: missing value"))
        }
        _ => Err("missing value".to_owned()),
    }
}

/// Converts an index to a position below `end`; negative ones count from the end.
fn place(number: i64, end: usize) -> Option<usize> {
    let from_end = || end.checked_sub(usize::try_from(number.unsigned_abs()).ok()?);
    let at = if number < 0 { from_end() } else { usize::try_from(number).ok() };
    at.filter(|at| *at < end)
}

fn no_place(number: i64) -> String {
    format!("Unable to access invalid index: {number}: invalid index referenced")
}

fn no_number(key: &str) -> String {
    format!("strconv.Atoi: parsing {key:?}: invalid syntax")
}

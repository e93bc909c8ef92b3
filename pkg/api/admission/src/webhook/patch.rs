//! Applies the JSON patches of webhooks like upstream's library, which is more lenient than the standard: it accepts a
//! `replace` of a missing key and a path without its leading slash, and published webhooks rely on both. The code for
//! PATCH requests is strict. Errors have upstream's texts.
//! See <https://www.rfc-editor.org/rfc/rfc6902>.

use apimachinery::decode::{DEPTH_MAX, go_kind};
use apimachinery::meta::ObjectExt as _;
use apimachinery::patch::depth;
use serde_json::Value;

/// Why a patch cannot be read or applied.
#[derive(Debug, thiserror::Error)]
pub enum JsonPatchError {
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    #[error("json: cannot unmarshal {found} into Go value of type jsonpatch.{wanted}")]
    Type { found: &'static str, wanted: &'static str },
    #[error("Unexpected kind: {0}")]
    UnknownOperation(String),
    #[error("{operation} operation failed to decode {field}: {why}")]
    Field { operation: String, field: &'static str, why: String },
    #[error("{0} operation does not apply: doc is missing {1}: {2}: missing value")]
    Missing(&'static str, &'static str, String),
    #[error("error in {0} for path: '{1}': {2}")]
    Element(&'static str, String, ElementError),
    #[error("replace operation value must be object or array")]
    ScalarRoot,
    #[error("error in copy for from: '{0}': {1}")]
    CopySource(String, ElementError),
    #[error("error while adding value during copy: {0}")]
    CopyDestination(ElementError),
    #[error(
        "unable to complete the copy, the accumulated size increase of copy is {0}, exceeding the limit {COPIED_MAX}"
    )]
    CopyLimit(usize),
    #[error("test operation does not apply: is missing path: {0}: missing value")]
    TestPath(String),
    #[error("testing value {path} failed: test failed")]
    TestFailed { path: String },
}

/// Why the last part of a path cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum ElementError {
    #[error("too deep")]
    TooDeep,
    #[error("strconv.Atoi: parsing {0:?}: invalid syntax")]
    NotNumber(String),
    #[error("value was not a proper array index: '{0}': strconv.Atoi: parsing {0:?}: invalid syntax")]
    InsertIndex(String),
    #[error("Unable to access invalid index: {0}: invalid index referenced")]
    OutOfRange(i64),
    #[error("Unable to remove nonexistent key: {0}: missing value")]
    NoKey(String),
    #[error("missing value")]
    NoValue,
}

/// The total size that `copy` operations may add, in bytes of JSON.
const COPIED_MAX: usize = 3 << 20;

/// The operations, in order.
#[derive(Debug, Default)]
pub struct WebhookPatch(Vec<Value>);

impl WebhookPatch {
    pub fn parse(bytes: &[u8]) -> Result<Self, JsonPatchError> {
        let wrong = |found: &Value, wanted| Err(JsonPatchError::Type { found: go_kind(found), wanted });
        match apimachinery::tree::parse(bytes)? {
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

    pub fn operations(&self) -> &[Value] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies the operations. After an error the object must be discarded.
    pub fn apply(&self, object: &mut Value) -> Result<(), JsonPatchError> {
        let mut copied = 0;
        for operation in &self.0 {
            apply(operation, object, &mut copied)?;
        }
        Ok(())
    }
}

fn apply(operation: &Value, object: &mut Value, copied: &mut usize) -> Result<(), JsonPatchError> {
    let name = operation.str_at("op");
    let text = |field: &'static str| {
        let given = operation.get(field).filter(|value| !value.is_null());
        let why = match (name, field, given) {
            (_, _, Some(Value::String(text))) => return Ok(text.as_str()),
            // Upstream's errors for these have no details.
            ("add" | "remove" | "copy", "path", _) => "missing value".to_owned(),
            (_, "from", None) => "operation, missing from field: missing value".to_owned(),
            (_, _, None) => "operation missing path field: missing value".to_owned(),
            (_, _, Some(other)) => format!("json: cannot unmarshal {} into Go value of type string", go_kind(other)),
        };
        Err(JsonPatchError::Field { operation: name.to_owned(), field, why })
    };
    let value = || operation.get("value").cloned().unwrap_or_default();
    match name {
        "add" => {
            let path = text("path")?;
            let missing = || JsonPatchError::Missing("add", "path", format!("{path:?}"));
            add(object, path, value(), missing, |why| JsonPatchError::Element("add", path.to_owned(), why))
        }
        "remove" => {
            let path = text("path")?;
            let missing = || JsonPatchError::Missing("remove", "path", format!("{path:?}"));
            let (owner, key) = find(object, path).ok_or_else(missing)?;
            remove(owner, &key).map(drop).map_err(|why| JsonPatchError::Element("remove", path.to_owned(), why))
        }
        "replace" => replace(object, text("path")?, value()),
        "move" => {
            let from = text("from")?;
            let path = text("path")?;
            let missing = || JsonPatchError::Missing("move", "from path", from.to_owned());
            let (owner, key) = find(object, from).ok_or_else(missing)?;
            let moved = remove(owner, &key).map_err(|why| JsonPatchError::Element("move", key, why))?;
            let failed = |why| JsonPatchError::Element("move", path.to_owned(), why);
            add(object, path, moved, || JsonPatchError::Missing("move", "destination path", path.to_owned()), failed)
        }
        "copy" => {
            let from = text("from")?;
            let path = text("path")?;
            let missing = || JsonPatchError::Missing("copy", "from path", from.to_owned());
            let (owner, key) = find(object, from).ok_or_else(missing)?;
            let value = get(owner, &key).map_err(|why| JsonPatchError::CopySource(from.to_owned(), why))?;
            let value = value.cloned().unwrap_or_default();
            *copied += value.to_string().len();
            if *copied > COPIED_MAX {
                return Err(JsonPatchError::CopyLimit(*copied));
            }
            add(
                object,
                path,
                value,
                || JsonPatchError::Missing("copy", "destination path", path.to_owned()),
                JsonPatchError::CopyDestination,
            )
        }
        "test" => test(object, text("path")?, &value()),
        _ => Err(JsonPatchError::UnknownOperation(operation["op"].as_str().unwrap_or("unknown").to_owned())),
    }
}

/// `missing` is the error for a path that does not exist, `failed` wraps other errors.
fn add(
    object: &mut Value,
    path: &str,
    value: Value,
    missing: impl Fn() -> JsonPatchError,
    failed: impl Fn(ElementError) -> JsonPatchError,
) -> Result<(), JsonPatchError> {
    if path.split('/').count() + depth(&value, DEPTH_MAX) > DEPTH_MAX {
        return Err(failed(ElementError::TooDeep));
    }
    let (owner, key) = find(object, path).ok_or_else(&missing)?;
    match owner {
        Value::Array(items) if key == "-" => items.push(value),
        Value::Array(items) => {
            let number = key.parse().map_err(|_| failed(ElementError::InsertIndex(key)))?;
            // The index after the last element is valid: it appends.
            match place(number, items.len() + 1) {
                Some(at) => items.insert(at, value),
                None => return Err(failed(ElementError::OutOfRange(number))),
            }
        }
        Value::Object(map) => drop(map.insert(key, value)),
        _ => return Err(missing()),
    }
    Ok(())
}

fn replace(object: &mut Value, path: &str, value: Value) -> Result<(), JsonPatchError> {
    if path.split('/').count() + depth(&value, DEPTH_MAX) > DEPTH_MAX {
        return Err(JsonPatchError::Element("replace", path.to_owned(), ElementError::TooDeep));
    }
    if path.is_empty() {
        if !value.is_object() && !value.is_array() {
            return Err(JsonPatchError::ScalarRoot);
        }
        *object = value;
        return Ok(());
    }
    let missing = |what| JsonPatchError::Missing("replace", what, path.to_owned());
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

fn test(object: &mut Value, path: &str, value: &Value) -> Result<(), JsonPatchError> {
    let failed = || JsonPatchError::TestFailed { path: path.to_owned() };
    if path.is_empty() {
        return if object == value { Ok(()) } else { Err(failed()) };
    }
    let missing = || JsonPatchError::TestPath(path.to_owned());
    let (owner, key) = find(object, path).ok_or_else(missing)?;
    let found = get(owner, &key).map_err(|why| JsonPatchError::Element("test", path.to_owned(), why))?;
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

fn get<'o>(owner: &'o Value, key: &str) -> Result<Option<&'o Value>, ElementError> {
    let Value::Array(items) = owner else { return Ok(owner.get(key)) };
    let number = key.parse().map_err(|_| ElementError::NotNumber(key.to_owned()))?;
    place(number, items.len()).map(|at| items.get(at)).ok_or(ElementError::OutOfRange(number))
}

fn remove(owner: &mut Value, key: &str) -> Result<Value, ElementError> {
    match owner {
        Value::Array(items) => {
            let number = key.parse().map_err(|_| ElementError::NotNumber(key.to_owned()))?;
            place(number, items.len()).map(|at| items.remove(at)).ok_or(ElementError::OutOfRange(number))
        }
        Value::Object(map) => map.remove(key).ok_or_else(|| ElementError::NoKey(key.to_owned())),
        _ => Err(ElementError::NoValue),
    }
}

/// Converts an index to a position below `end`; negative ones count from the end.
fn place(number: i64, end: usize) -> Option<usize> {
    let from_end = || end.checked_sub(usize::try_from(number.unsigned_abs()).ok()?);
    let at = if number < 0 { from_end() } else { usize::try_from(number).ok() };
    at.filter(|at| *at < end)
}

//! Decodes request bodies from JSON and YAML, reports every duplicate key and keeps to the limits of [`size`].
//! Whoever reads the body limits its length.

use std::cell::{Cell, RefCell};
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::map::Entry;
use serde_json::{Map, Number, Value};

use crate::size::{self, SizeBudget, TooLarge};
use crate::status::{ApiError, ApiResult};

/// A value does not have the type that its kind declares. The text is that of Go's decoder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TypeError(pub String);

pub use crate::size::DEPTH_MAX;
/// Further strict errors are not reported.
pub const STRICT_ERRORS_MAX: usize = 100;

/// The format of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentType {
    Json,
    Yaml,
}

/// A decoded body, with the duplicates that strict field validation reports.
#[derive(Debug, PartialEq)]
pub struct DecodedBody {
    pub object: Value,
    /// Paths of duplicate keys, such as `spec.containers[0].image`. The last value was used.
    pub duplicates: Vec<String>,
}

/// What the values of one body share while they are decoded.
#[derive(Default)]
struct DecodeState {
    duplicates: RefCell<Vec<String>>,
    allowance: Cell<SizeBudget>,
}

impl DecodeState {
    fn spend<E: serde::de::Error>(&self, weight: usize) -> Result<(), E> {
        let mut allowance = self.allowance.get();
        let outcome = allowance.spend(weight);
        self.allowance.set(allowance);
        outcome.map_err(E::custom)
    }

    fn finish(self, object: ApiResult<Value>) -> ApiResult<DecodedBody> {
        if self.allowance.get().is_exceeded() {
            return Err(TooLarge::Weight.into());
        }
        Ok(DecodedBody { object: object?, duplicates: self.duplicates.into_inner() })
    }
}

/// Decodes one document.
pub fn decode(body: &[u8], content_type: ContentType) -> ApiResult<DecodedBody> {
    match content_type {
        ContentType::Json => {
            let notes = DecodeState::default();
            let object = decode_json(body, ValueSeed { parent: None, depth: 0, notes: &notes });
            notes.finish(object)
        }
        ContentType::Yaml => {
            YAML_NOTES.take();
            let object = decode_yaml(body);
            YAML_NOTES.take().finish(object)
        }
    }
}

fn decode_json(body: &[u8], seed: ValueSeed<'_>) -> ApiResult<Value> {
    // If the whole body is valid UTF-8, the strings need no separate checks. Otherwise decoding fails at the first
    // invalid byte.
    let read = match std::str::from_utf8(body) {
        Ok(text) => read_json(serde_json::Deserializer::from_str(text), seed),
        Err(_) => read_json(serde_json::Deserializer::from_slice(body), seed),
    };
    read.map_err(|error| ApiError::bad_request(format!("couldn't get version/kind; json parse error: {error}")))
}

fn read_json<'de, R: serde_json::de::Read<'de>>(
    mut reader: serde_json::Deserializer<R>,
    seed: ValueSeed<'_>,
) -> Result<Value, serde_json::Error> {
    let value = seed.deserialize(&mut reader)?;
    reader.end()?;
    Ok(value)
}

thread_local! {
    /// serde-saphyr does not support seeds, so the visitor gets its notes this way, for the duration of one call.
    static YAML_NOTES: RefCell<DecodeState> = RefCell::default();
}

struct YamlDocument(Value);

impl<'de> serde::Deserialize<'de> for YamlDocument {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        YAML_NOTES.with_borrow(|notes| ValueSeed { parent: None, depth: 0, notes }.deserialize(deserializer)).map(Self)
    }
}

fn decode_yaml(body: &[u8]) -> ApiResult<Value> {
    let refused = |e: &dyn fmt::Display| ApiError::bad_request(format!("error converting YAML to JSON: yaml: {e}"));
    let text = crate::text::read(body).map_err(|e| refused(&e))?;
    let documents: Vec<YamlDocument> = serde_saphyr::from_multiple_with_options(&text, yaml_options())
        .map_err(|e| refused(&yaml_error(&e.without_snippet().to_string(), &text)))?;
    // As upstream, only the first document of a body counts.
    documents.into_iter().next().map(|d| d.0).ok_or_else(|| refused(&"empty document"))
}

/// An error in the notation of Go's YAML library: with the line first, unless it is the first line.
fn yaml_error(error: &str, text: &str) -> String {
    let place = error.rsplit_once(" at line ").and_then(|(fault, place)| {
        let (line, column) = place.split_once(", column ")?;
        Some((fault, line.parse::<usize>().ok()?, column.parse::<usize>().ok()?))
    });
    let Some((fault, line, column)) = place else { return error.to_owned() };
    // A missing character is noticed at the next token, whose line Go counts from 0.
    let (fault, line) = match fault {
        "alias references unknown anchor" => {
            let rest = text.lines().nth(line - 1).and_then(|l| l.get(column..)).unwrap_or_default();
            let name: String = rest.chars().take_while(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect();
            return format!("unknown anchor '{name}' referenced");
        }
        "unclosed bracket '['" => ("did not find expected ',' or ']'", line - 1),
        "unclosed bracket '{'" => ("did not find expected ',' or '}'", line - 1),
        other => (other, if line == 1 { 0 } else { line }),
    };
    if line == 0 { fault.to_owned() } else { format!("line {line}: {fault}") }
}

/// The first document of a file that a person wrote, such as a policy.
pub fn decode_yaml_file(bytes: &[u8]) -> ApiResult<DecodedBody> {
    check_spaces(&crate::text::decode(bytes))?;
    decode(bytes, ContentType::Yaml)
}

fn check_spaces(text: &str) -> ApiResult<()> {
    crate::text::check_spaces(text).map_err(|error| ApiError::bad_request(error.to_string()))
}

/// Every document of a stream such as a manifest file, without empty ones.
pub fn decode_yaml_documents(text: &str) -> ApiResult<Vec<Value>> {
    YAML_NOTES.take();
    let documents: Vec<YamlDocument> =
        serde_saphyr::from_multiple_with_options(text, yaml_options()).or_else(|error| {
            // Only after a failure, because the long descriptions in manifests may have such characters anywhere.
            check_spaces(text)?;
            Err(ApiError::bad_request(format!("error converting YAML to JSON: yaml: {}", error.without_snippet())))
        })?;
    Ok(documents.into_iter().map(|d| d.0).filter(|v| !v.is_null()).collect())
}

pub(crate) fn yaml_options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        legacy_octal_numbers: true,
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
        // Keys such as `yes` and `on` are booleans too, as in upstream.
        no_schema: true,
        with_snippet: false,
        // The weight limits what aliases expand to, however many share an anchor.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false, max_depth: DEPTH_MAX },
    }
}

/// The position of a value in the tree, kept on the stack: a path is built only when it is reported.
struct ValuePath<'a> {
    parent: Option<&'a ValuePath<'a>>,
    step: PathStep<'a>,
}

enum PathStep<'a> {
    Key(&'a str),
    Index(usize),
}

impl fmt::Display for ValuePath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }
        match self.step {
            PathStep::Key(key) if self.parent.is_some() => write!(f, ".{key}"),
            PathStep::Key(key) => f.write_str(key),
            PathStep::Index(index) => write!(f, "[{index}]"),
        }
    }
}

struct ValueSeed<'a> {
    parent: Option<&'a ValuePath<'a>>,
    depth: usize,
    notes: &'a DecodeState,
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Value;
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.depth > DEPTH_MAX {
            return Err(D::Error::custom(TooLarge::Depth));
        }
        let notes = self.notes;
        let is_item = matches!(self.parent, Some(ValuePath { step: PathStep::Index(_), .. }));
        let value = deserializer.deserialize_any(self)?;
        let own = match &value {
            Value::String(text) => text.len(),
            Value::Object(map) if is_item || !map.is_empty() => size::MAP,
            _ => 0,
        };
        notes.spend(size::VALUE + own)?;
        Ok(value)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }
    fn visit_bool<E>(self, v: bool) -> Result<Value, E> {
        Ok(Value::Bool(v))
    }
    fn visit_i64<E>(self, v: i64) -> Result<Value, E> {
        Ok(v.into())
    }
    fn visit_u64<E>(self, v: u64) -> Result<Value, E> {
        Ok(v.into())
    }
    fn visit_i128<E: serde::de::Error>(self, v: i128) -> Result<Value, E> {
        i64::try_from(v).map(Value::from).map_err(|_| E::custom(format!("number {v} out of range")))
    }
    fn visit_u128<E: serde::de::Error>(self, v: u128) -> Result<Value, E> {
        u64::try_from(v).map(Value::from).map_err(|_| E::custom(format!("number {v} out of range")))
    }
    fn visit_f64<E: serde::de::Error>(self, v: f64) -> Result<Value, E> {
        Number::from_f64(v).map(Value::Number).ok_or_else(|| E::custom("number is not finite"))
    }
    fn visit_str<E>(self, v: &str) -> Result<Value, E> {
        Ok(Value::String(v.to_owned()))
    }
    fn visit_string<E>(self, v: String) -> Result<Value, E> {
        Ok(Value::String(v))
    }
    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        loop {
            let place = ValuePath { parent: self.parent, step: PathStep::Index(items.len()) };
            let seed = ValueSeed { parent: Some(&place), depth: self.depth + 1, notes: self.notes };
            match seq.next_element_seed(seed)? {
                Some(item) => items.push(item),
                None => return Ok(Value::Array(items)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = access.next_key_seed(MapKey)? {
            self.notes.spend(size::KEY + key.len())?;
            let place = ValuePath { parent: self.parent, step: PathStep::Key(&key) };
            let seed = ValueSeed { parent: Some(&place), depth: self.depth + 1, notes: self.notes };
            let value = access.next_value_seed(seed)?;
            match map.entry(key) {
                Entry::Vacant(slot) => {
                    slot.insert(value);
                }
                Entry::Occupied(mut slot) => {
                    if self.notes.duplicates.borrow().len() < STRICT_ERRORS_MAX {
                        let place = ValuePath { parent: self.parent, step: PathStep::Key(slot.key()) };
                        self.notes.duplicates.borrow_mut().push(place.to_string());
                    }
                    slot.insert(value);
                }
            }
        }
        Ok(Value::Object(map))
    }
}

/// A map key. Numbers and booleans in YAML become text, as in upstream's converter.
pub(crate) struct MapKey;

impl<'de> DeserializeSeed<'de> for MapKey {
    type Value = String;
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Visitor<'_> for MapKey {
    type Value = String;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }
    fn visit_str<E>(self, v: &str) -> Result<String, E> {
        Ok(v.to_owned())
    }
    fn visit_string<E>(self, v: String) -> Result<String, E> {
        Ok(v)
    }
    fn visit_bool<E>(self, v: bool) -> Result<String, E> {
        Ok(v.to_string())
    }
    fn visit_i64<E>(self, v: i64) -> Result<String, E> {
        Ok(v.to_string())
    }
    fn visit_u64<E>(self, v: u64) -> Result<String, E> {
        Ok(v.to_string())
    }
    fn visit_f64<E>(self, v: f64) -> Result<String, E> {
        Ok(v.to_string())
    }
    fn visit_unit<E>(self) -> Result<String, E> {
        Ok("null".to_owned())
    }
}

/// Go's word for the JSON type of a value.
pub fn go_kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_anchor_may_be_used_often_but_not_to_fill_the_memory() {
        let body = format!("a: &one {{b: c}}\nlist:\n{}", "- *one\n".repeat(2_000));
        assert_eq!(decode(body.as_bytes(), ContentType::Yaml).unwrap().object["list"][1_999]["b"], "c");
        let body = format!("a: &one {}\nlist:\n{}", "x".repeat(100_000), "- *one\n".repeat(2_000));
        assert!(decode(body.as_bytes(), ContentType::Yaml).is_err());
    }

    #[test]
    fn a_million_empty_maps_are_too_large() {
        let body = format!("[{}{{}}]", "{},".repeat(1_000_000));
        assert_eq!(decode(body.as_bytes(), ContentType::Json).unwrap_err().code(), 413);
    }

    #[test]
    fn json_with_duplicates() {
        let body = br#"{"a":1,"b":[{"c":1,"c":2}],"a":3.5,"m":{"x.y":1,"x.y":2},"n":null}"#;
        let decoded = decode(body, ContentType::Json).unwrap();
        assert_eq!(decoded.object, json!({"a": 3.5, "b": [{"c": 2}], "m": {"x.y": 2}, "n": null}));
        assert_eq!(decoded.duplicates, ["b[0].c", "a", "m.x.y"]);
    }

    #[test]
    fn yaml_as_kubectl_reads_it() {
        let body = b"a: 0644\nb: yes\nc: \"yes\"\nd: 1.5\ne:\n- x: 1\n  x: 2\nf: ~\n1: one\ntrue: t\ng: 1e3\nh: 0x1f\ni: 12E\nk: 0X1F\nl:\noff: o\nj: |\n  x\n  y\n";
        let decoded = decode(body, ContentType::Yaml).unwrap();
        let expected = json!({"a": 420, "b": true, "c": "yes", "d": 1.5, "e": [{"x": 2}], "f": null, "1": "one",
            "true": "t", "g": 1000.0, "h": 31, "i": "12E", "k": 31, "l": null, "false": "o", "j": "x\ny\n"});
        assert_eq!(decoded.object, expected);
        assert_eq!(decoded.duplicates, ["e[0].x"]);
    }

    #[test]
    fn refused() {
        for (body, kind) in [
            (&b"{"[..], ContentType::Json),
            (b"", ContentType::Json),
            (b"{} x", ContentType::Json),
            (b"a: [", ContentType::Yaml),
            (b"\xff", ContentType::Json),
            (b"\xff", ContentType::Yaml),
            (b"{\"a\":1e999}", ContentType::Json),
        ] {
            let error = decode(body, kind).unwrap_err();
            assert_eq!(error.code(), 400, "{error}");
        }
        let deep = format!("{}{}", "[".repeat(2000), "]".repeat(2000));
        assert_eq!(decode(deep.as_bytes(), ContentType::Json).unwrap_err().code(), 400);
        assert_eq!(decode(deep.as_bytes(), ContentType::Yaml).unwrap_err().code(), 400);
        let text = decode(b"{\"a\": x}", ContentType::Json).unwrap_err().to_string();
        assert!(text.ends_with("expected value at line 1 column 7"), "{text}");
    }

    #[test]
    fn yaml_streams() {
        let documents = decode_yaml_documents("---\na: 1\n---\n---\nb: 2\n").unwrap();
        assert_eq!(documents, [json!({"a": 1}), json!({"b": 2})]);
    }
}

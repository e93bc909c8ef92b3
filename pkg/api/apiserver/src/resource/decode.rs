//! Decodes request bodies: media type, kind, unknown fields, types.

use apimachinery::annotate::AuditAnnotator as _;
use apimachinery::decode::{ContentType, DecodedBody, decode};
use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult, GroupVersion, GroupVersionKind, field, text, yaml_keys};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use schema::protobuf;
use serde_json::Value;

use super::expected::ExpectedKind;
use super::go::not_registered;
use super::render::go_package;
use crate::http::body::RequestBody;
use crate::http::negotiate;
use crate::state::RequestContext;

/// A decoded body, with warnings.
pub struct SubmittedObject {
    pub object: Value,
    pub warnings: Vec<String>,
}

/// The media type of the body, without parameters. The types of objects may be written in any case.
pub fn media_type<'a>(context: &'a RequestContext<'_>) -> &'a str {
    let text = context.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("");
    let given = text.split(';').next().unwrap_or("").trim();
    let known = ["application/json", YAML, protobuf::MEDIA_TYPE];
    known.into_iter().find(|known| known.eq_ignore_ascii_case(given)).unwrap_or(given)
}

pub fn unsupported(accepted: &str) -> ApiError {
    ApiError::unsupported_media_type(format!(
        "the body of the request was in an unknown format - accepted media types include: {accepted}"
    ))
}

/// Decodes a body in any supported encoding. `kind` is the expected one.
pub fn tree(context: &RequestContext<'_>, kind: &GroupVersionKind, bytes: &[u8]) -> ApiResult<DecodedBody> {
    read_tree(context, kind, bytes, |why| unrecognized(kind, why, bytes))
}

/// The same for options, whose errors are returned unchanged.
pub fn bare_tree(context: &RequestContext<'_>, kind: &GroupVersionKind, bytes: &[u8]) -> ApiResult<DecodedBody> {
    read_tree(context, kind, bytes, |why| ApiError::bad_request(why))
}

fn read_tree(
    context: &RequestContext<'_>,
    kind: &GroupVersionKind,
    bytes: &[u8],
    refuse: impl Fn(&str) -> ApiError,
) -> ApiResult<DecodedBody> {
    let unreadable = |error: ApiError| if error.code() == 413 { error } else { refuse(error.message()) };
    match media_type(context) {
        "" | "application/json" | "*/*" => decode(bytes, ContentType::Json).map_err(unreadable),
        YAML => decode(bytes, ContentType::Yaml).map_err(unreadable),
        protobuf::MEDIA_TYPE => match protobuf::decode(bytes, kind) {
            Ok(object) => Ok(DecodedBody { object, duplicates: Vec::new() }),
            Err((_, protobuf::ProtobufError::TooLarge(limit))) => Err(limit.into()),
            Err((None, why)) => Err(refuse(&why.to_string())),
            Err((Some(named), why)) => Err(ApiError::bad_request(format!(
                "{} in version {:?} cannot be handled as a {}: {why}",
                named.kind, named.version, kind.kind
            ))),
        },
        _ => Err(unsupported(negotiate::MEDIA_TYPES)),
    }
}

/// The error for a body without a recognizable kind.
fn unrecognized(kind: &GroupVersionKind, why: &str, bytes: &[u8]) -> ApiError {
    let kind = &kind.kind;
    let summary = summary(bytes);
    ApiError::bad_request(format!("the object provided is unrecognized (must be of type {kind}): {why} ({summary})"))
}

/// Go's error for a tree whose kind cannot be read.
fn kind_fault(object: &Value) -> Option<String> {
    const STRUCT: &str = "struct { APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; \
                          Kind string \"json:\\\"kind,omitempty\\\"\" }";
    let Value::Object(map) = object else {
        return Some(format!("json: cannot unmarshal {} into Go value of type {STRUCT}", schema::go_kind(object)));
    };
    let wrong = |name: &&str| map.get(*name).is_some_and(|value| !value.is_string() && !value.is_null());
    let name = ["apiVersion", "kind"].into_iter().find(wrong)?;
    let given = schema::go_kind(&map[name]);
    Some(format!("json: cannot unmarshal {given} into Go struct field .{name} of type string"))
}

/// The beginning of a body, in hexadecimal unless it looks like JSON.
fn summary(bytes: &[u8]) -> String {
    const SHOWN: usize = 30;
    let (shown, more) = if bytes.len() > SHOWN { (&bytes[..SHOWN], " ...") } else { (bytes, "") };
    match shown.first() {
        None => "<empty>".to_owned(),
        Some(b'{') => format!("{}{more}", String::from_utf8_lossy(shown)),
        Some(_) => hex::encode(shown) + more,
    }
}

/// Reads an object of the kind that the endpoint accepts.
pub async fn object<'e>(
    context: &RequestContext<'_>,
    expected: impl Into<ExpectedKind<'e>>,
    body: RequestBody,
) -> ApiResult<SubmittedObject> {
    let expected = expected.into();
    let bytes = body.read().await?;
    object_of_bytes(context, &expected, &bytes)
}

fn object_of_bytes(
    context: &RequestContext<'_>,
    expected: &ExpectedKind<'_>,
    bytes: &Bytes,
) -> ApiResult<SubmittedObject> {
    if expected.is_custom() && media_type(context) == protobuf::MEDIA_TYPE {
        return Err(unsupported("application/json, application/yaml"));
    }

    let kind = &expected.kind;
    let validation = field_validation(context);
    let DecodedBody { mut object, duplicates } = tree(context, kind, bytes)?;
    let repeated = match duplicates.is_empty() {
        false if media_type(context) == YAML => DuplicateKeys::in_yaml(duplicates, bytes),
        _ => DuplicateKeys::Paths(duplicates),
    };
    if let Some(why) = kind_fault(&object) {
        return Err(unrecognized(kind, &format!("couldn't get version/kind; json parse error: {why}"), bytes));
    }
    settle_kind(&mut object, expected)?;
    let warnings = settle(&mut object, expected, &repeated, validation).map_err(|decode_error| match decode_error {
        KindDecodeError::Type(why) => schema::decode_error(kind, &why),
        KindDecodeError::Strict(texts) => schema::strict_error(kind, &texts),
    })?;
    if let Some(trail) = &context.trail {
        trail.request_object(&expected.defaulted(&object, trail.has_objects()));
    }
    Ok(SubmittedObject { object, warnings })
}

const YAML: &str = "application/yaml";

/// Duplicate keys in a body, as strict validation reports them.
pub enum DuplicateKeys {
    /// In JSON, their paths.
    Paths(Vec<String>),
    /// In YAML, the message of Go's parser for each.
    Lines(Vec<String>),
}

impl DuplicateKeys {
    pub const NONE: Self = Self::Paths(Vec::new());

    /// Finds the lines in YAML, if there are any `duplicates`.
    pub fn in_yaml(duplicates: Vec<String>, body: &[u8]) -> Self {
        if duplicates.is_empty() { Self::NONE } else { Self::Lines(yaml_keys::repeated(&text::decode(body))) }
    }

    fn is_empty(&self) -> bool {
        let (Self::Paths(all) | Self::Lines(all)) = self;
        all.is_empty()
    }

    /// One warning for each duplicate and `unknown` field.
    pub fn warnings(&self, unknown: &[String]) -> Vec<String> {
        match self {
            Self::Paths(paths) => schema::strict_messages(unknown, paths),
            Self::Lines(lines) => lines.iter().cloned().chain(schema::strict_messages(unknown, &[])).collect(),
        }
    }

    /// The same as parts of an error, which reports all lines together.
    fn refusals(&self, unknown: &[String]) -> Vec<String> {
        match self.yaml_error() {
            Some(error) => std::iter::once(error).chain(schema::strict_messages(unknown, &[])).collect(),
            None => self.warnings(unknown),
        }
    }

    /// The error of Go's strict YAML parser.
    pub fn yaml_error(&self) -> Option<String> {
        match self {
            Self::Lines(lines) if !lines.is_empty() => {
                Some(format!("yaml: unmarshal errors:\n  {}", lines.join("\n  ")))
            }
            _ => None,
        }
    }
}

/// Why an object does not fit its kind.
pub enum KindDecodeError {
    /// A value of the wrong type.
    Type(String),
    /// Unknown and duplicate fields, with strict validation.
    Strict(Vec<String>),
}

/// Brings the object into the form of its kind. Unknown fields are removed, and reported as requested. Returns the
/// warnings.
pub fn settle(
    object: &mut Value,
    expected: &ExpectedKind<'_>,
    repeated: &DuplicateKeys,
    validation: FieldValidation,
) -> Result<Vec<String>, KindDecodeError> {
    keep_reset(object);
    let unknown = expected.conform(object).map_err(|error| KindDecodeError::Type(error.0))?;
    if unknown.is_empty() && repeated.is_empty() {
        return Ok(Vec::new());
    }
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Warn => Ok(repeated.warnings(&unknown)),
        FieldValidation::Strict => Err(KindDecodeError::Strict(repeated.refusals(&unknown))),
    }
}

/// An empty `managedFields` list requests a reset, but canonical form omits empty lists. `[{}]` has the same meaning.
fn keep_reset(object: &mut Value) {
    let list = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("managedFields"));
    if let Some(Value::Array(entries)) = list
        && entries.is_empty()
    {
        entries.push(Value::Object(serde_json::Map::new()));
    }
}

/// Sets a missing apiVersion and kind, and refuses others than the endpoint's.
fn settle_kind(object: &mut Value, expected: &ExpectedKind<'_>) -> ApiResult<()> {
    let kind = &expected.kind;
    let api_version = object.api_version();
    let name = object.kind();
    if name == kind.kind && is_of(api_version, kind) {
        return Ok(());
    }
    let wanted = GroupVersion::new(&*kind.group, &*kind.version).to_string();
    let given = GroupVersion::parse(if api_version.is_empty() { &wanted } else { api_version });
    let given = given.with_kind(if name.is_empty() { &kind.kind } else { name });
    if given != *kind {
        return Err(if expected.is_custom() { not_custom(&given, kind, object) } else { other_kind(&given, kind) });
    }
    let map = object_mut(object);
    map.insert("apiVersion".to_owned(), wanted.into());
    map.insert("kind".to_owned(), kind.kind.as_str().into());
    Ok(())
}

/// Returns true if `api_version` is that of the kind.
fn is_of(api_version: &str, kind: &GroupVersionKind) -> bool {
    match api_version.split_once('/') {
        Some((group, version)) => !group.is_empty() && group == kind.group && version == kind.version,
        None => kind.group.is_empty() && api_version == kind.version,
    }
}

/// The error for a body that is not an object of a custom kind.
fn not_custom(given: &GroupVersionKind, kind: &GroupVersionKind, object: &Value) -> ApiError {
    let version = given.group_version();
    let wanted = kind.group_version();
    if version != wanted {
        return ApiError::bad_request(format!(
            "the API version in the data ({version}) does not match the expected API version ({wanted})"
        ));
    }
    let why = format!("must be {}", kind.kind);
    let error = field::Error::invalid(&field::Path::new("kind"), given.kind.as_str(), why);
    ApiError::invalid(kind, object.name(), &vec![error])
}

/// The error for another kind: an unknown one, another version of the expected one, or a different one.
fn other_kind(given: &GroupVersionKind, kind: &GroupVersionKind) -> ApiError {
    let version = given.group_version();
    let expected = kind.group_version();
    let package = |group: &str| go_package(group).to_owned();
    let why = if schema::Type::of(given).is_none() {
        not_registered(given)
    } else if given.kind == kind.kind && package(&given.group) == package(&kind.group) {
        return ApiError::bad_request(format!(
            "the API version in the data ({version}) does not match the expected API version ({expected})"
        ));
    } else {
        let from = &given.kind;
        let to = &kind.kind;
        format!("converting ({}.{from}) to ({}.{to}): unknown conversion", given.version, package(&kind.group))
    };
    let named = &given.kind;
    let version = &given.version;
    ApiError::bad_request(format!("{named} in version {version:?} cannot be handled as a {}: {why}", kind.kind))
}

/// How to handle unknown and duplicate fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldValidation {
    Ignore,
    Warn,
    Strict,
}

pub const VALIDATIONS: [(&str, FieldValidation); 4] = [
    ("", FieldValidation::Warn),
    ("Ignore", FieldValidation::Ignore),
    ("Strict", FieldValidation::Strict),
    ("Warn", FieldValidation::Warn),
];

/// The `fieldValidation` option. `options::check_write` has refused unknown values.
pub fn field_validation(context: &RequestContext<'_>) -> FieldValidation {
    let asked = context.query.get("fieldValidation");
    VALIDATIONS.iter().find(|(name, _)| *name == asked).map_or(FieldValidation::Warn, |(_, mode)| *mode)
}

//! The types of patches, as functions of the current object.

use apimachinery::decode::{ContentType, decode as decode_bytes};
use apimachinery::go_format::go_text;
use apimachinery::patch::{JsonPatch, PatchType, merge_patch, strategic};
use apimachinery::{ApiError, ApiResult, GroupVersionKind, field};
use bytes::Bytes;
use serde_json::Value;

use super::decode::{
    DuplicateKeys, FieldValidation, KindDecodeError, field_validation, media_type, settle, unsupported,
};
use super::expected::ExpectedKind;
use super::go;
use super::options::invalid;
use crate::state::RequestContext;

enum PatchBody {
    Json(JsonPatch),
    Merge(Value),
    Strategic(Value),
}

/// A parsed patch, which can be applied repeatedly.
pub struct ParsedPatch<'a> {
    operation: PatchBody,
    expected: ExpectedKind<'a>,
    repeated: DuplicateKeys,
    /// Errors of strict validation in the operations of a JSON patch.
    faults: Vec<String>,
    validation: FieldValidation,
}

const ACCEPTED: &str = "application/json-patch+json, application/merge-patch+json, \
                        application/strategic-merge-patch+json, application/apply-patch+yaml";

const ACCEPTED_FOR_CUSTOM: &str =
    "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml";

fn audit(context: &RequestContext<'_>, patch: &Bytes) {
    let parsed = || decode_bytes(patch, ContentType::Json).or_else(|_| decode_bytes(patch, ContentType::Yaml)).ok();
    context.trail.iter().for_each(|trail| trail.request_body(|| parsed().map(|decoded| decoded.object)));
}

/// The type of the patch in the body.
pub fn type_of(context: &RequestContext<'_>) -> ApiResult<PatchType> {
    PatchType::from_content_type(media_type(context)).ok_or_else(|| unsupported(ACCEPTED))
}

impl<'a> ParsedPatch<'a> {
    /// Parses any patch except server-side apply, which is a [`ApplyConfiguration`].
    pub fn read(context: &RequestContext<'_>, expected: impl Into<ExpectedKind<'a>>, bytes: &Bytes) -> ApiResult<Self> {
        audit(context, bytes);
        let expected = expected.into();
        let validation = field_validation(context);
        if context.query.find("force").is_some() {
            let why = "may not be specified for non-apply patch";
            return Err(invalid("PatchOptions", field::Error::forbidden(&field::Path::new("force"), why)));
        }
        let (operation, duplicates) = match type_of(context)? {
            PatchType::Json => (PatchBody::Json(JsonPatch::parse(bytes)?), Vec::new()),
            PatchType::Merge => {
                let decoded = decode_bytes(bytes, ContentType::Json)?;
                (PatchBody::Merge(decoded.object), decoded.duplicates)
            }
            // Upstream does not support strategic merge patches for custom kinds.
            PatchType::Strategic if expected.is_custom() => return Err(unsupported(ACCEPTED_FOR_CUSTOM)),
            PatchType::Strategic => {
                let decoded = decode_bytes(bytes, ContentType::Json)?;
                (PatchBody::Strategic(decoded.object), decoded.duplicates)
            }
            PatchType::Apply => return Err(unsupported(ACCEPTED)),
        };
        let strict = validation != FieldValidation::Ignore && matches!(operation, PatchBody::Json(_));
        let faults = if strict { operation_faults(bytes)? } else { Vec::new() };
        let repeated = DuplicateKeys::Paths(duplicates);
        Ok(Self { operation, expected, repeated, faults, validation })
    }

    /// Returns the patched object and warnings.
    pub fn apply(&self, mut current: Value) -> ApiResult<(Value, Vec<String>)> {
        match &self.operation {
            PatchBody::Json(patch) => patch.apply(&mut current)?,
            PatchBody::Merge(patch) => merge_patch(&mut current, patch)?,
            PatchBody::Strategic(patch) => {
                let root = schema::type_of(&self.expected.kind).ok_or_else(|| unsupported(ACCEPTED))?;
                strategic::merge(&mut current, patch.clone(), &schema::BuiltinSchema, root)?;
            }
        }
        let with_faults = |texts: Vec<String>| self.faults.iter().cloned().chain(texts).collect();
        match settle(&mut current, &self.expected, &self.repeated, self.validation) {
            Ok(_) if self.validation == FieldValidation::Strict && !self.faults.is_empty() => {
                Err(self.refusal(&current, KindDecodeError::Strict(self.faults.clone())))
            }
            Ok(warnings) => Ok((current, with_faults(warnings))),
            Err(KindDecodeError::Strict(texts)) => {
                Err(self.refusal(&current, KindDecodeError::Strict(with_faults(texts))))
            }
            Err(decode_error) => Err(self.refusal(&current, decode_error)),
        }
    }

    /// The error if the result does not fit the kind. It shows a strategic merge patch itself, and the result of other
    /// patches.
    fn refusal(&self, result: &Value, decode_error: KindDecodeError) -> ApiError {
        let strategic = match &self.operation {
            PatchBody::Strategic(patch) => Some(patch),
            _ => None,
        };
        let why = match decode_error {
            KindDecodeError::Type(why) if strategic.is_some() => go::restore_error(&why).unwrap_or(why),
            KindDecodeError::Type(why) => why,
            KindDecodeError::Strict(texts) => format!("strict decoding error: {}", texts.join(", ")),
        };
        let value = strategic.map_or_else(|| result.to_string(), go_text);
        let error = field::Error::invalid(&field::Path::new("patch"), value, why);
        ApiError::invalid(&GroupVersionKind::new("", "", ""), "", &vec![error])
    }
}

/// Unknown and duplicate members of JSON patch operations.
fn operation_faults(bytes: &Bytes) -> ApiResult<Vec<String>> {
    let decoded = decode_bytes(bytes, ContentType::Json)?;
    let operations = decoded.object.as_array().into_iter().flatten().enumerate();
    let unknown: Vec<String> = operations
        .flat_map(|(i, operation)| operation.as_object().into_iter().flatten().map(move |(name, _)| (i, name)))
        .filter(|(_, name)| !matches!(name.as_str(), "op" | "path" | "from" | "value"))
        .map(|(i, name)| format!("[{i}].{name}"))
        .collect();
    // Only members of the operation, not those within its value.
    let of_operation = |path: &String| path.matches(['.', '[']).count() == 2;
    let duplicates: Vec<String> = decoded.duplicates.into_iter().filter(of_operation).collect();
    Ok(schema::strict_messages(&unknown, &duplicates).into_iter().map(|text| format!("json patch {text}")).collect())
}

/// The body and options of a server-side apply request.
pub struct ApplyConfiguration {
    /// As the client wrote it: fields that it omits are not affected.
    pub object: Value,
    pub force: bool,
    repeated: DuplicateKeys,
    validation: FieldValidation,
}

impl ApplyConfiguration {
    /// Parses YAML or JSON.
    pub fn read(context: &RequestContext<'_>, bytes: &Bytes) -> ApiResult<Self> {
        audit(context, bytes);
        let validation = field_validation(context);
        if context.query.get("fieldManager").is_empty() {
            let path = field::Path::new("fieldManager");
            return Err(invalid("PatchOptions", field::Error::required(&path, "is required for apply patch")));
        }
        // Most clients send JSON, whose own parser is faster.
        let json =
            bytes.first().filter(|first| **first == b'{').and_then(|_| decode_bytes(bytes, ContentType::Json).ok());
        let refused = |why: &str| ApiError::bad_request(format!("error decoding YAML: {why}"));
        let decoded = match json {
            Some(decoded) => decoded,
            None => decode_bytes(bytes, ContentType::Yaml)
                .map_err(|error| if error.code() == 413 { error } else { refused(error.message()) })?,
        };
        if !decoded.object.is_object() {
            return Err(refused("error unmarshaling JSON: the document is not a map"));
        }
        let force = context.query.is_true("force");
        // Duplicates in JSON are also reported as those of YAML.
        let repeated = DuplicateKeys::in_yaml(decoded.duplicates, bytes);
        Ok(Self { object: decoded.object, force, repeated, validation })
    }

    /// Returns the warnings, or an error for duplicate keys with strict validation.
    pub fn warnings(&self) -> ApiResult<Vec<String>> {
        match (self.validation, self.repeated.yaml_error()) {
            (FieldValidation::Strict, Some(why)) => {
                Err(ApiError::bad_request(format!("error strict decoding YAML: error converting YAML to JSON: {why}")))
            }
            (FieldValidation::Warn, _) => Ok(self.repeated.warnings(&[])),
            _ => Ok(Vec::new()),
        }
    }
}

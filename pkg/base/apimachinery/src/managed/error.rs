//! Errors of field management, in upstream's words.

/// Why a value is not a set of fields in the form FieldsV1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldsError {
    #[error("{0}")]
    Json(String),
    #[error("fieldsV1 is not an object")]
    NotAnObject,
    #[error("exceeded max depth")]
    TooDeep,
    #[error("too many fields")]
    TooMany,
    #[error("unexpected value of {0:?}")]
    Value(String),
    #[error("missing colon in path element {0:?}")]
    MissingColon(String),
    #[error("invalid index {0:?}")]
    Index(String),
    #[error("invalid key {0:?}")]
    Key(String),
}

impl From<serde_json::Error> for FieldsError {
    fn from(error: serde_json::Error) -> Self {
        Self::Json(error.to_string())
    }
}

/// Why an entry of `metadata.managedFields` cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    #[error("operation must be `Apply` or `Update`")]
    Operation,
    #[error("apiVersion must not be empty")]
    ApiVersion,
    #[error("missing fieldsType in managed fields entry {0}")]
    MissingFieldsType(usize),
    #[error("invalid fieldsType {0:?} in managed fields entry {1}")]
    FieldsType(String, usize),
    #[error("error decoding set: {0}")]
    Fields(FieldsError),
}

/// Why a configuration cannot be laid over an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverlayError {
    #[error("no kind {0:?} is served")]
    UnknownKind(String),
    #[error("failed to convert patch object to typed object: {0}")]
    Type(String),
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
}

/// Why an item of a keyed list or a set has no identity.
#[derive(Debug, thiserror::Error)]
pub(super) enum ListElementError {
    #[error("associative list without keys has an element that's a map type")]
    MapInSet,
    #[error("not supported: associative list with lists as elements")]
    ListInSet,
    #[error("associative list without keys has an element that's an explicit null")]
    NullInSet,
    #[error("associative list with keys may not have a null element")]
    Null,
    #[error("associative list with keys may not have non-map elements")]
    NoMap,
    #[error(
        "associative list with keys has an element that omits all key fields [{0}] (and doesn't have default values for \
         any key fields)"
    )]
    NoKey(String),
}

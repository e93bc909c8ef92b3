//! Converts storage errors to API errors.

use apimachinery::meta::ObjectExt as _;
use apimachinery::status::{StatusCause, StatusDetails};
use apimachinery::{ApiError, ApiResult};
use serde_json::Value;
use storage::{StorageError, UpdateError};

use crate::call::WriteCall;
use crate::keys;

/// Errors that are the same for every verb. Callers handle `KeyExists` and `Compacted` where these have a specific
/// meaning.
pub fn from_storage(error: StorageError) -> ApiError {
    match error {
        StorageError::TooLarge { requested, current } => too_large(requested, current.get()),
        StorageError::Compacted { compacted } => ApiError::expired(format!("too old resource version ({compacted})")),
        StorageError::ObjectTooLarge { bytes, limit } => {
            ApiError::request_too_large(format!("the object is too large: {bytes} bytes, limit is {limit}"))
        }
        StorageError::ReservedKey(_) => ApiError::bad_request(error.to_string()),
        StorageError::Unconfirmed => ApiError::timeout("the write was not confirmed in time; it may still happen"),
        // Upstream's store returns this error without a reason.
        StorageError::NoSpace(why) => ApiError::new(500, "", why),
        StorageError::Unavailable(why) => ApiError::service_unavailable(format!("the store is not available: {why}")),
        other => ApiError::internal(other),
    }
}

/// Converts the error of an update: the refusal itself, or the storage error.
pub fn flatten(error: UpdateError<ApiError>) -> ApiError {
    match error {
        UpdateError::Refused(error) => error,
        UpdateError::Storage(error) => from_storage(error),
    }
}

/// The client has seen a newer revision than this server: it should retry after a second.
pub fn too_large(requested: u64, current: u64) -> ApiError {
    let message = format!("Too large resource version: {requested}, current: {current}");
    ApiError::timeout(message).with_details(StatusDetails {
        causes: vec![StatusCause {
            reason: "ResourceVersionTooLarge".to_owned(),
            message: "Too large resource version".to_owned(),
            field: String::new(),
        }],
        retry_after_seconds: 1,
        ..StatusDetails::default()
    })
}

pub fn too_old(requested: u64, oldest: u64) -> ApiError {
    ApiError::expired(format!("too old resource version: {requested} ({oldest})"))
}

/// Refuses a write whose body (`wanted`) has another UID than the object.
pub fn check_uid(call: &WriteCall<'_>, wanted: &Value, actual: &Value) -> ApiResult<()> {
    check_precondition(call, "UID", wanted.uid(), actual.uid())
}

/// Checks a precondition; an empty one always holds. The text is that of upstream's store.
pub fn check_precondition(call: &WriteCall<'_>, what: &str, wanted: &str, actual: &str) -> ApiResult<()> {
    if wanted.is_empty() || wanted == actual {
        return Ok(());
    }
    let key = keys::shown(call.resource, call.namespace, call.name);
    let why = format!(
        "StorageError: invalid object, Code: 4, Key: {key}, ResourceVersion: 0, AdditionalErrorMsg: Precondition failed: \
         {what} in precondition: {wanted}, {what} in object meta: {actual}"
    );
    Err(ApiError::conflict(&call.group_resource(), call.name, why))
}

/// Parses a resourceVersion parameter; `None` if it is empty.
pub fn parse_revision(text: &str) -> ApiResult<Option<u64>> {
    if text.is_empty() {
        return Ok(None);
    }
    storage::ResourceVersion::parse(text).map(|version| Some(version.get())).map_err(|why| {
        let invalid = format!("resourceVersion: Invalid value: {text:?}: {why}");
        ApiError::bad_request(format!("invalid resource version: {invalid}"))
    })
}

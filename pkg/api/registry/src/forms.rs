//! Conversion between the client's version, the version that is validated, and the stored one.
//!
//! Built-in kinds are defaulted, admitted and validated in the storage version, custom kinds in the version of the
//! request, whose schema applies. Stored objects of built-in kinds always have the current form; those of custom kinds
//! are brought into it if their definition has changed since.

use apimachinery::ApiResult;
use model::Resource;
use serde_json::Value;
use storage::{NewObject, StoredObject};

use crate::attributes::{self, FORM};
use crate::call::Call;

/// Converts the client's object to the version for defaults, admission and validation.
pub fn to_judged(call: &Call<'_>, object: &mut Value) -> ApiResult<()> {
    match call.resource.form {
        Some(_) => call.resource.to_version(object, call.version.name),
        None => call.resource.to_storage(object),
    }
}

/// Converts a stored object to that version.
pub fn judged(call: &Call<'_>, stored: &StoredObject) -> ApiResult<Value> {
    if call.resource.form.is_none() {
        return Ok(stored.decode());
    }
    let mut object = current(call.resource, stored.clone())?.decode();
    call.resource.to_version(&mut object, call.version.name)?;
    Ok(object)
}

/// Serializes a validated object. `managed_fields` is passed if the object does not contain them.
pub fn encode(resource: &Resource, object: &Value, managed_fields: Option<&str>) -> ApiResult<NewObject> {
    if resource.form.is_none() {
        return Ok(NewObject::encode_with(object, managed_fields, attributes::of(resource, object)));
    }
    let object = stored_version(resource, object)?;
    Ok(NewObject::encode_with(&object, managed_fields, attributes::of(resource, &object)))
}

/// Converts a validated object to the storage version.
pub fn stored_version(resource: &Resource, object: &Value) -> ApiResult<Value> {
    let mut object = object.clone();
    resource.to_storage(&mut object)?;
    Ok(object)
}

/// Returns true if the object is stored in the current form.
pub fn is_current(resource: &Resource, stored: &StoredObject) -> bool {
    resource.form.as_deref().is_none_or(|form| stored.attributes().field(FORM) == Some(form))
}

/// Brings a stored object into the current form.
pub fn current(resource: &Resource, stored: StoredObject) -> ApiResult<StoredObject> {
    if is_current(resource, &stored) {
        return Ok(stored);
    }
    let mut object = stored.decode();
    resource.to_storage(&mut object)?;
    resource.strategy.refresh(&mut object);
    Ok(stored.rewritten(NewObject::encode(&object, attributes::of(resource, &object))))
}

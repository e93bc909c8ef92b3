//! Conversion between the client's version, the version that is validated, and the stored one.
//!
//! Built-in kinds are defaulted, admitted and validated in the storage version, custom kinds in the version of the
//! request, whose schema applies. An attribute beside each stored object names its form. Reads return the stored bytes
//! if it is the current one. Otherwise a custom object follows its changed definition, and a built-in one gets the
//! fields that it lacks: see [`schema::stored`].

use apimachinery::ApiResult;
use bytes::Bytes;
use model::{Resource, ServedVersion};
use schema::Type;
use serde_json::Value;
use storage::{NewObject, StoredObject};

use crate::attributes::{self, FORM};

/// The form of built-in objects that clients can read as they are stored. It must change when a type gains a field that
/// Go always writes.
const VERBATIM: &str = "1";

/// The type of the stored objects of a built-in kind.
fn stored_type(resource: &Resource) -> Option<Type> {
    Type::lookup(resource.storage_group, resource.storage_version, resource.kind)
}

/// Adds the fields that Go always writes to a built-in object in the storage version.
fn completed(resource: &Resource, mut object: Value) -> Value {
    if let Some(type_) = stored_type(resource) {
        schema::complete(type_, &mut object);
    }
    object
}

/// Converts the client's object to the version for defaults, admission and validation.
pub fn to_judged(resource: &Resource, version: &ServedVersion, object: &mut Value) -> ApiResult<()> {
    match resource.form {
        Some(_) => resource.to_version(object, version.name),
        None => resource.to_storage(object),
    }
}

/// Converts a stored object to that version.
pub fn judged(resource: &Resource, version: &ServedVersion, stored: &StoredObject) -> ApiResult<Value> {
    if resource.form.is_none() {
        let object = stored.decode();
        return Ok(if is_current(resource, stored) { object } else { completed(resource, object) });
    }
    let mut object = current(resource, stored.clone())?.decode();
    resource.to_version(&mut object, version.name)?;
    Ok(object)
}

/// Serializes a validated object. `managed_fields` is passed if the object does not contain them.
pub fn encode(resource: &Resource, object: &Value, managed_fields: Option<&str>) -> ApiResult<NewObject> {
    if resource.form.is_none() {
        return Ok(encode_built_in(resource, object, managed_fields));
    }
    let object = stored_version(resource, object)?;
    Ok(NewObject::encode_with(&object, managed_fields, attributes::of(resource, &object)))
}

/// Like [`encode`] for a built-in kind, which cannot fail.
pub fn encode_built_in(resource: &Resource, object: &Value, managed_fields: Option<&str>) -> NewObject {
    let mut new = NewObject::encode_with(object, managed_fields, attributes::of(resource, object));
    let Some(type_) = stored_type(resource) else { return new };
    if !schema::stored::is_verbatim(type_, &new.body) {
        new = NewObject::encode_with(&completed(resource, object.clone()), managed_fields, new.attributes);
        if !schema::stored::is_verbatim(type_, &new.body) {
            return new;
        }
    }
    new.attributes.fields = new.attributes.fields.into_iter().chain([(FORM.into(), VERBATIM.into())]).collect();
    new
}

/// A validated object as clients would read it in the storage version.
pub fn stored_version(resource: &Resource, object: &Value) -> ApiResult<Value> {
    let mut object = object.clone();
    if resource.form.is_none() {
        return Ok(completed(resource, object));
    }
    resource.to_storage(&mut object)?;
    Ok(object)
}

/// Returns true if the object is stored in the current form.
fn is_current(resource: &Resource, stored: &StoredObject) -> bool {
    let form = stored.attributes().field(FORM);
    match resource.form.as_deref() {
        Some(current) => form == Some(current),
        None if form == Some(VERBATIM) => true,
        None => stored_type(resource).is_none_or(|type_| schema::stored::is_verbatim(type_, stored.body())),
    }
}

/// Returns true if even an update without changes must be written: that is how clients migrate custom objects.
pub fn needs_migration(resource: &Resource, stored: &StoredObject) -> bool {
    resource.form.is_some() && !is_current(resource, stored)
}

/// Brings a stored object into the current form.
pub fn current(resource: &Resource, stored: StoredObject) -> ApiResult<StoredObject> {
    if is_current(resource, &stored) {
        return Ok(stored);
    }
    let mut object = stored.decode();
    if resource.form.is_some() {
        resource.to_storage(&mut object)?;
        resource.strategy.refresh(&mut object);
    } else {
        object = completed(resource, object);
    }
    Ok(stored.rewritten(NewObject::encode(&object, attributes::of(resource, &object))))
}

/// The text of a stored object in the current form.
pub fn current_body(resource: &Resource, stored: StoredObject) -> ApiResult<Bytes> {
    Ok(current(resource, stored)?.body().clone())
}

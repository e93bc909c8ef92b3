//! Converts objects to responses: the stored bytes, their protobuf encoding, or another requested form.
//!
//! Protobuf is encoded with the type table when a client first asks for an object, and then cached beside it, within a
//! limit for all objects. Generated structs would be a second form of every kind; objects stored as protobuf would have
//! to be decoded for every selector and patch.

use apimachinery::compact::JsonCursor;
use apimachinery::{ApiError, ApiResult, GroupVersion};
use bytes::Bytes;
use http::StatusCode;
use registry::{StoredObject, VersionedResource};
use schema::Type;
use schema::protobuf::{self, ProtobufEnvelope};
use serde_json::Value;

use super::partial::{malformed, partial, put_partial};
use super::table;
use crate::http::negotiate::{
    MetaVersion, NegotiatedMedia, Representation, SupportedFormats, WireFormat, negotiate_offer,
};
use crate::http::respond::{self, Response};
use crate::state::RequestContext;

/// Negotiates the format of a response with objects of this resource.
pub fn negotiate(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    stream: bool,
) -> ApiResult<NegotiatedMedia> {
    let offer = SupportedFormats { forms: true, tables: true, protobuf: type_of(found).is_some(), stream };
    negotiate_offer(context.headers(), &context.query, offer)
}

/// Negotiates the response to a write of one object. A form that it cannot have is refused now, before the write.
pub fn negotiate_write(context: &RequestContext<'_>, found: VersionedResource<'_>) -> ApiResult<NegotiatedMedia> {
    check_form(context, found, negotiate(context, found, false)?, false)
}

/// Checks that an object, or with `is_list` a list, can have the negotiated form.
pub fn check_form(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    media: NegotiatedMedia,
    is_list: bool,
) -> ApiResult<NegotiatedMedia> {
    match (media.form, is_list) {
        (Representation::Table, _) => table::TableOptions::from_query(context, media.version).map(|_| media),
        (Representation::Partial, true) => Err(is_a_list(found)),
        (Representation::PartialList, false) => Err(is_no_list(found)),
        _ => Ok(media),
    }
}

pub fn is_a_list(found: VersionedResource<'_>) -> ApiError {
    let name = go_type(found, "List");
    ApiError::not_acceptable(format!(
        "you requested PartialObjectMetadata, but the requested object is a list ({name})"
    ))
}

fn is_no_list(found: VersionedResource<'_>) -> ApiError {
    let name = go_type(found, "");
    ApiError::not_acceptable(format!(
        "you requested PartialObjectMetadataList, but the requested object is not a list ({name})"
    ))
}

/// The type of the objects; `None` if the type table does not have it, which excludes protobuf.
pub fn type_of(found: VersionedResource<'_>) -> Option<Type> {
    Type::lookup(found.resource.group, found.version.name, found.resource.kind)
}

/// Only the items of custom resources name their kind.
pub fn is_built_in(found: VersionedResource<'_>) -> bool {
    type_of(found).is_some()
}

/// Returns true if the client wants the stored bytes unchanged.
pub fn is_verbatim(found: VersionedResource<'_>, media: NegotiatedMedia) -> bool {
    is_stored_json(found, media) && media.form == Representation::Whole
}

/// Returns true if the response can be made of pieces of the stored bytes.
pub fn is_stored_json(found: VersionedResource<'_>, media: NegotiatedMedia) -> bool {
    found.is_stored_form() && media.format == WireFormat::Json && !media.pretty
}

/// Returns true if the client wants whole objects in protobuf.
pub fn is_message(media: NegotiatedMedia) -> bool {
    media.format == WireFormat::Protobuf && media.form == Representation::Whole
}

/// The protobuf encoding of a stored object in the requested version, cached if that is the storage version.
pub fn message(found: VersionedResource<'_>, stored: &StoredObject) -> ApiResult<Bytes> {
    let type_ = type_of(found).ok_or_else(ApiError::page_not_found)?;
    if found.is_stored_form() {
        let direct = || protobuf::message_of_json(type_, stored.body());
        // Objects of earlier versions may be nested too deeply for the direct way. One that cannot be decrypted has no tree.
        let by_tree = || Some(stored.decode()).filter(Value::is_object).map(|tree| protobuf::message(type_, &tree));
        let make = || direct().or_else(by_tree).map(Bytes::from);
        return stored.encoding(make).ok_or_else(malformed);
    }
    Ok(protobuf::message(type_, &tree_of(found, stored.body())?).into())
}

/// A response with one stored object.
pub fn stored(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    stored: &StoredObject,
    code: StatusCode,
    media: NegotiatedMedia,
) -> ApiResult<Response> {
    if !is_message(media) {
        return object(context, found, stored.body().clone(), code, media);
    }
    Ok(enveloped(found, &message(found, stored)?, code))
}

fn enveloped(found: VersionedResource<'_>, message: &[u8], code: StatusCode) -> Response {
    let envelope = ProtobufEnvelope { api_version: &api_version(found), kind: found.resource.kind };
    respond::protobuf_bytes(code, envelope.around(message))
}

/// A response with one object, given as stored bytes.
pub fn object(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: Bytes,
    code: StatusCode,
    media: NegotiatedMedia,
) -> ApiResult<Response> {
    if is_verbatim(found, media) {
        return Ok(respond::json_bytes(code, body));
    }
    if is_message(media)
        && found.is_stored_form()
        && let Some(message) = type_of(found).and_then(|type_| protobuf::message_of_json(type_, &body))
    {
        return Ok(enveloped(found, &message, code));
    }
    tree(context, found, tree_of(found, &body)?, code, media)
}

/// A response with a tree in the requested version.
pub fn tree(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    tree: Value,
    code: StatusCode,
    media: NegotiatedMedia,
) -> ApiResult<Response> {
    let answer = match media.form {
        Representation::Whole => tree,
        Representation::Partial => partial(&tree, media.version),
        Representation::Table => {
            let options = table::TableOptions::from_query(context, media.version)?;
            table::of(found, options, std::slice::from_ref(&tree), &tree)
        }
        Representation::PartialList => return Err(is_no_list(found)),
    };
    respond::value(code, &answer, media)
}

/// A stored object as a tree in the requested version.
pub fn tree_of(found: VersionedResource<'_>, body: &[u8]) -> ApiResult<Value> {
    let mut tree: Value = apimachinery::tree::parse(body).map_err(ApiError::internal)?;
    if !found.is_stored_form() {
        found.resource.to_version(&mut tree, found.version.name)?;
    }
    Ok(tree)
}

/// The package of upstream's internal types for a group; both event groups share one.
pub fn go_package(group: &str) -> &str {
    match group {
        "" | "events.k8s.io" => "core",
        group => group.split('.').next().unwrap_or(group),
    }
}

/// Go's type name of the objects, or with the suffix `List` that of their lists.
pub fn go_type(found: VersionedResource<'_>, suffix: &str) -> String {
    format!("*{}.{}{suffix}", go_package(found.resource.group), found.resource.kind)
}

/// A cursor before the metadata of a stored object, which always has some.
fn at_metadata(body: &[u8]) -> ApiResult<JsonCursor<'_>> {
    let mut cursor = JsonCursor::new(body);
    cursor.find("metadata").ok_or_else(malformed)?;
    Ok(cursor)
}

/// Like [`partial`] for a stored object, without parsing it.
pub fn cut(body: &[u8], version: MetaVersion) -> ApiResult<Vec<u8>> {
    let metadata = at_metadata(body)?.skip().ok_or_else(malformed)?;
    let mut whole = Vec::with_capacity(metadata.len() + 96);
    put_partial(metadata, version, &mut whole);
    Ok(whole)
}

/// The same as a protobuf message.
pub fn partial_message(body: &[u8]) -> ApiResult<Vec<u8>> {
    protobuf::partial_object_metadata(&mut at_metadata(body)?).ok_or_else(malformed)
}

/// Returns true if the response is protobuf, and can be made of the stored metadata.
pub fn is_partial_message(found: VersionedResource<'_>, media: NegotiatedMedia) -> bool {
    found.is_stored_form()
        && media.format == WireFormat::Protobuf
        && matches!(media.form, Representation::Partial | Representation::PartialList)
}

/// A stored object as a tree in the requested version; only its metadata if the client wants no more.
pub fn needed_tree(found: VersionedResource<'_>, body: &[u8], media: NegotiatedMedia) -> ApiResult<Value> {
    match media.form {
        Representation::Partial | Representation::PartialList if found.is_stored_form() => {
            tree_of(found, &cut(body, media.version)?)
        }
        _ => tree_of(found, body),
    }
}

/// The `apiVersion` of objects at this endpoint.
pub fn api_version(found: VersionedResource<'_>) -> String {
    GroupVersion::new(found.resource.group, found.version.name).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn extracted_metadata_equals_parsed_metadata() {
        let object = json!({
            "apiVersion": "v1", "data": { "metadata": "\"}" }, "kind": "ConfigMap",
            "metadata": { "name": "a\u{7}\"", "labels": { "x": "y" }, "managedFields": [{ "fieldsV1": { "f:data": {} } }] },
        });
        for (object, version) in [(object, MetaVersion::V1), (json!({ "metadata": {} }), MetaVersion::V1Beta1)] {
            let cut = cut(object.to_string().as_bytes(), version).unwrap();
            assert_eq!(String::from_utf8(cut).unwrap(), partial(&object, version).to_string());
        }
        assert!(cut(b"{", MetaVersion::V1).is_err());
    }

    #[test]
    fn metadata_as_protobuf_decodes_to_the_stored_metadata() {
        let owners = json!([
            { "fieldsV1": { "f:data": { "k:{\"a\":1}": {} } }, "manager": "m", "time": "2020-01-02T03:04:05Z" },
            { "manager": "n" },
        ]);
        let metadata = json!({
            "creationTimestamp": "2020-01-02T03:04:05Z", "finalizers": ["a", "b"], "generation": 3,
            "labels": { "x": "é\"", "y\n": "", "z": null }, "managedFields": owners, "name": "a",
            "ownerReferences": [{ "apiVersion": "v1", "controller": true, "kind": "K", "name": "o", "uid": "u" }],
        });
        let object = json!({ "data": { "metadata": "{}" }, "metadata": metadata, "spec": {} });
        let envelope = ProtobufEnvelope { api_version: "meta.k8s.io/v1", kind: "PartialObjectMetadata" };
        let kind = GroupVersion::parse(envelope.api_version).with_kind(envelope.kind);
        let direct = envelope.around(&partial_message(object.to_string().as_bytes()).unwrap());
        let by_tree = protobuf::encode(&partial(&object, MetaVersion::V1)).unwrap();
        assert_eq!(direct.len(), by_tree.len());
        assert_eq!(protobuf::decode(&direct, &kind), protobuf::decode(&by_tree, &kind));
    }
}

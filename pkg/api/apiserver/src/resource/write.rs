//! Writes: create, update, patch, delete, deletecollection.

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt as _;
use apimachinery::patch::PatchType;
use apimachinery::status::{StatusDetails, success};
use auth::RequestAttributes;
use bytes::Bytes;
use http::StatusCode;
use registry::{ApplyRequest, ObjectChange, ReplacementObject, VersionedResource, WriteCall, WrittenObject};
use serde_json::Value;

use super::render::tree_of;
use super::{decode, escalation, list, options, patch, render};
use crate::http::body::RequestBody;
use crate::http::negotiate::{NegotiatedMedia, Representation};
use crate::http::respond::{self, Response};
use crate::http::warnings;
use crate::state::RequestContext;

pub async fn create(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
) -> ApiResult<Response> {
    let media = render::negotiate_write(context, found)?;
    let decode::SubmittedObject { object, warnings } = decode::object(context, found, body).await?;
    escalation::check(context, found, &object, None)?;
    let call = context.call(found, "")?;
    let body = context.registry().create(&call, object).await?;
    answer(context, &call, found, WrittenObject { body, created: true }, media, warnings)
}

pub async fn update(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
    sub: &str,
) -> ApiResult<Response> {
    let media = render::negotiate_write(context, found)?;
    let decode::SubmittedObject { object, warnings } = decode::object(context, found, body).await?;
    let call = context.call(found, sub)?;
    let check = |new: &Value, old: Option<&Value>| escalation::check(context, found, new, old);
    let change = ObjectChange::Replace(ReplacementObject { object: &object, check: &check });
    let written = context.registry().update(&call, change).await?;
    answer(context, &call, found, written, media, warnings)
}

pub async fn patch(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
    sub: &str,
) -> ApiResult<Response> {
    let media = render::negotiate_write(context, found)?;
    let patch_type = patch::type_of(context)?;
    let bytes = body.read().await?;
    if patch_type == PatchType::Apply {
        return apply(context, found, &bytes, sub, media).await;
    }
    let patch = patch::ParsedPatch::read(context, found, &bytes)?;
    let guarded = escalation::EscalationCheck::new(context, found);
    let warnings = parking_lot::Mutex::new(Vec::new());
    let apply = |current: Value| {
        let old = guarded.as_ref().map(|_| current.clone());
        let (new, warned) = patch.apply(current)?;
        *warnings.lock() = warned;
        if let (Some(guard), Some(old)) = (&guarded, old) {
            guard.check(&new, Some(&old))?;
        }
        Ok(new)
    };
    let call = context.call(found, sub)?;
    let written = context.registry().update(&call, ObjectChange::Patch(&apply)).await?;
    let warnings = warnings.into_inner();
    answer(context, &call, found, written, media, warnings)
}

/// Server-side apply. To create an object, the user also needs the `create` permission.
async fn apply(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    bytes: &Bytes,
    sub: &str,
    media: NegotiatedMedia,
) -> ApiResult<Response> {
    let configuration = patch::ApplyConfiguration::read(context, bytes)?;
    let check = |new: &Value, old: Option<&Value>| {
        configuration.warnings()?;
        if old.is_none() {
            let wanted = RequestAttributes { verb: "create", ..context.attributes(None) };
            auth::authz::require(&*context.server.config.authorizer, &wanted)?;
        }
        escalation::check(context, found, new, old)
    };
    let application = ApplyRequest { config: &configuration.object, force: configuration.force, check: &check };
    let call = context.call(found, sub)?;
    let written = context.registry().update(&call, ObjectChange::Apply(application)).await?;
    answer(context, &call, found, written, media, configuration.warnings()?)
}

fn answer(
    context: &RequestContext<'_>,
    call: &WriteCall<'_>,
    found: VersionedResource<'_>,
    written: WrittenObject,
    media: NegotiatedMedia,
    mut warnings: Vec<String>,
) -> ApiResult<Response> {
    let code = if written.created { StatusCode::CREATED } else { StatusCode::OK };
    let mut response = render::object(context, found, written.body, code, media)?;
    warnings.extend(call.take_warnings());
    warnings::add(response.headers_mut(), &warnings);
    Ok(response)
}

pub async fn delete(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
) -> ApiResult<Response> {
    let mut media = render::negotiate(context, found, false)?;
    // The answer may be a Status, which fits every form. Only the deletion itself shows whether it is.
    if media.form == Representation::PartialList {
        media.form = Representation::Partial;
    }
    render::check_form(context, found, media, false)?;
    let (options, dry_run) = options::delete(context, body).await?;
    options::check_unsafe_deletion(context, &options)?;
    let call = WriteCall { dry_run, ..context.call(found, "")? };
    let deleted = context.registry().delete(&call, &options).await?;
    let mut response = if options.only_unreadable {
        let details = StatusDetails { name: call.name.to_owned(), ..of_kind(found) };
        respond::value(StatusCode::OK, &success(details), media)?
    } else if !deleted.gone || found.resource.answers_deleted {
        let waits = !deleted.gone && options.orphan_dependents == Some(false);
        let code = if waits { StatusCode::ACCEPTED } else { StatusCode::OK };
        render::object(context, found, deleted.body, code, media)?
    } else {
        deletion_status(found, &deleted.body, media)?
    };
    warnings::add(response.headers_mut(), &call.take_warnings());
    Ok(response)
}

fn deletion_status(found: VersionedResource<'_>, body: &Bytes, media: NegotiatedMedia) -> ApiResult<Response> {
    let object = tree_of(found, body)?;
    let details = StatusDetails { name: object.name().to_owned(), uid: object.uid().to_owned(), ..of_kind(found) };
    respond::value(StatusCode::OK, &success(details), media)
}

fn of_kind(found: VersionedResource<'_>) -> StatusDetails {
    let group = found.resource.group.to_owned();
    let kind = found.resource.plural.to_owned();
    StatusDetails { group, kind, ..StatusDetails::default() }
}

pub async fn delete_collection(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
) -> ApiResult<Response> {
    let media = render::check_form(context, found, render::negotiate(context, found, false)?, true)?;
    let query = options::list(context, found)?;
    let (options, dry_run) = options::delete(context, body).await?;
    options::check_unsafe_deletion(context, &options)?;
    let call = WriteCall { dry_run, ..context.call(found, "")? };
    let listed = context.registry().delete_collection(&call, &query, &options).await;
    list::answer(context, found, listed, media)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    #[test]
    fn deletions_return_the_documented_types() {
        let mut text = String::new();
        let mut reader = flate2::read::GzDecoder::new(apis::openapi::v2().json);
        std::io::Read::read_to_string(&mut reader, &mut text).unwrap();
        let document: Value = serde_json::from_str(&text).unwrap();
        let paths = document["paths"].as_object().unwrap();
        let mut compared = 0;
        for row in apis::all() {
            let root = if row.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", row.group) };
            let place = if row.namespaced { "/namespaces/{namespace}" } else { "" };
            let path = format!("{root}/{}{place}/{}/{{name}}", row.versions[0], row.plural);
            let Some(deletion) = paths.get(&path).and_then(|path| path.get("delete")) else { continue };
            let answer = deletion["responses"]["200"]["schema"]["$ref"].as_str().unwrap();
            assert_eq!(!answer.ends_with(".Status"), row.answers_deleted, "{path}");
            compared += 1;
        }
        assert!(compared > 40, "{compared} kinds");
    }
}

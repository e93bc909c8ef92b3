//! Subresources: scale, binding, eviction, token, and parts of objects with their own rules.

use apimachinery::annotate::AuditAnnotator as _;
use apimachinery::meta::ObjectExt as _;
use apimachinery::patch::PatchType;
use apimachinery::tree::FillFields as _;
use apimachinery::{ApiError, ApiResult, GroupResource, GroupVersionKind};
use http::StatusCode;
use registry::{ApplyRequest, ObjectChange, ReplacementObject, VersionedResource, WriteCall};
use serde_json::{Value, json};

use super::{decode, get, options, patch, reach_version, render, table, write};
use crate::http::body::RequestBody;
use crate::http::negotiate::{NegotiatedMedia, Representation, SupportedFormats, negotiate, negotiate_offer};
use crate::http::respond::{self, Response};
use crate::http::warnings;
use crate::state::{RequestContext, method_not_allowed};
use crate::stream;

pub async fn serve(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
) -> ApiResult<Response> {
    let info = &context.info;
    let sub = found.version.subresource(info.subresource).ok_or_else(ApiError::page_not_found)?;
    let streams = matches!(sub.name, "exec" | "attach" | "portforward" | "log" | "proxy");
    if !streams && !info.rest.is_empty() {
        return Err(ApiError::page_not_found());
    }
    if !streams && !sub.verbs.contains(info.verb) {
        return Err(method_not_allowed());
    }
    options::check_write(context)?;
    match (found.resource.plural, sub.name) {
        ("pods", "binding") => binding(context, found, body).await,
        ("pods", "eviction") => eviction(context, found, body).await,
        ("serviceaccounts", "token") => token(context, found, body).await,
        (_, "scale") => scale(context, found, body).await,
        _ if streams => stream::serve(context, found, body).await,
        _ => match info.verb {
            "get" => get(context, found).await,
            "update" => write::update(context, found, body, sub.name).await,
            "patch" => write::patch(context, found, body, sub.name).await,
            _ => Err(method_not_allowed()),
        },
    }
}

fn created(call: &WriteCall<'_>, media: NegotiatedMedia) -> ApiResult<Response> {
    let status = json!({ "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Success", "code": 201 });
    let mut response = respond::value(StatusCode::CREATED, &status, media)?;
    warnings::add(response.headers_mut(), &call.take_warnings());
    Ok(response)
}

async fn binding(context: &RequestContext<'_>, found: VersionedResource<'_>, body: RequestBody) -> ApiResult<Response> {
    let media = negotiate(context.headers(), &context.query, true)?;
    let kind = GroupVersionKind::new("", "v1", "Binding");
    let decode::SubmittedObject { mut object, warnings } = decode::object(context, &kind, body).await?;
    let call = context.call(found, "binding")?;
    admit(context, &call, &kind, &mut object).await?;
    warnings.into_iter().for_each(|text| call.warn(text));
    if object.name() != call.name {
        return Err(ApiError::bad_request("name in URL does not match name in Binding object"));
    }
    context.registry().bind(&call, &object).await?;
    created(&call, media)
}

/// The deprecated endpoint `bindings`, where the body names the pod.
pub async fn bind_named(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    mut binding: Value,
    media: NegotiatedMedia,
) -> ApiResult<Response> {
    let name = binding.name().to_owned();
    let own = WriteCall { name: &name, ..context.call(found, "")? };
    admit(context, &own, &GroupVersionKind::new("", "v1", "Binding"), &mut binding).await?;
    let pods = context.registry().built_in().newest("", "pods").ok_or_else(ApiError::page_not_found)?;
    let call = WriteCall { name: binding.name(), ..context.call(pods, "binding")? };
    context.registry().bind(&call, &binding).await?;
    created(&own, media)
}

/// Runs admission for the body of a POST that is not stored.
async fn admit(
    context: &RequestContext<'_>,
    call: &WriteCall<'_>,
    kind: &GroupVersionKind,
    object: &mut Value,
) -> ApiResult<()> {
    if object.namespace().is_empty() {
        object.metadata_mut().insert("namespace".to_owned(), call.namespace.into());
    }
    context.registry().admit_create(call, kind, object).await
}

async fn eviction(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
) -> ApiResult<Response> {
    let media = negotiate(context.headers(), &context.query, true)?;
    let kind = GroupVersionKind::new("policy", "v1", "Eviction");
    let decode::SubmittedObject { mut object, warnings } = decode::object(context, &kind, body).await?;
    let call = context.call(found, "eviction")?;
    admit(context, &call, &kind, &mut object).await?;
    if object.name() != context.info.name {
        return Err(ApiError::bad_request("name in URL does not match name in Eviction object"));
    }
    let deletion = object.get("deleteOptions").cloned().unwrap_or(Value::Null);
    let dry_run = context.query.dry_run() || !deletion.array_at("dryRun").is_empty();
    let call = WriteCall { dry_run, ..call };
    warnings.into_iter().for_each(|text| call.warn(text));
    context.registry().evict(&call, &options::delete_of_tree(&deletion)?).await?;
    created(&call, media)
}

async fn token(context: &RequestContext<'_>, found: VersionedResource<'_>, body: RequestBody) -> ApiResult<Response> {
    let media = negotiate(context.headers(), &context.query, true)?;
    let kind = GroupVersionKind::new("authentication.k8s.io", "v1", "TokenRequest");
    let decode::SubmittedObject { mut object, warnings } = decode::object(context, &kind, body).await?;
    let registry = context.registry();
    let account = registry.get(found.resource, &context.info.namespace, &context.info.name)?.decode();
    let call = context.call(found, "token")?;
    let spec = apimachinery::meta::object_mut(&mut object["spec"]);
    spec.default_value("expirationSeconds", || auth::token::DEFAULT_EXPIRATION_SECONDS.into());
    object["status"] = serde_json::json!({ "token": "", "expirationTimestamp": null });
    object.metadata_mut().entry("namespace").or_insert(call.namespace.into());
    registry.own_unstored(&call, &kind, &mut object);
    let review = call.review_as(registry::Operation::Create, kind.clone());
    call.admission.mutate(&review, Some(&mut object), None).await?;
    settle_token_owner(&kind, &mut object, &account)?;
    call.admission.validate(&review, Some(&object), None).await?;
    let get = |resource: &GroupResource, namespace: &str, name: &str| {
        registry.read(&resource.group, &resource.resource, namespace, name)
    };
    let (mut answer, id) = auth::token::token_request(&context.server.config.issuer, &account, object, get)?;
    if let Some(trail) = &context.trail {
        trail.annotate("authentication.kubernetes.io/issued-credential-id".to_owned(), format!("JTI={id}"));
    }
    if call.dry_run {
        // The token of a dry run would be valid.
        answer["status"]["token"] = "".into();
    }
    let mut response = render::tree(context, found, answer, StatusCode::CREATED, media)?;
    warnings::add(response.headers_mut(), &warnings);
    Ok(response)
}

/// The request is for the account in the path. The response names it.
fn settle_token_owner(kind: &GroupVersionKind, request: &mut Value, account: &Value) -> ApiResult<()> {
    let wanted = request.uid();
    let actual = account.uid();
    if !wanted.is_empty() && wanted != actual {
        let resource = GroupResource::new(&*kind.group, &*kind.kind);
        let why =
            format!("the UID in the token request ({wanted}) does not match the UID of the service account ({actual})");
        return Err(ApiError::conflict(&resource, account.name(), why));
    }
    let metadata = request.metadata_mut();
    metadata.entry("name").or_insert(account.name().into());
    metadata.insert("uid".to_owned(), account.uid().into());
    metadata.insert("creationTimestamp".to_owned(), apimachinery::time::now_rfc3339().into());
    Ok(())
}

async fn scale(context: &RequestContext<'_>, found: VersionedResource<'_>, body: RequestBody) -> ApiResult<Response> {
    let offer = SupportedFormats { forms: true, tables: true, protobuf: true, stream: false };
    let media = render::check_form(context, found, negotiate_offer(context.headers(), &context.query, offer)?, false)?;
    let kind = GroupVersionKind::new("autoscaling", "v1", "Scale");
    let call = context.call(found, "scale")?;
    let registry = context.registry();
    let scale = match context.info.verb {
        "get" => {
            reach_version(context).await?;
            registry.get_scale(found, call.namespace, call.name)?
        }
        "update" => {
            let decode::SubmittedObject { object, warnings } = decode::object(context, &kind, body).await?;
            warnings.into_iter().for_each(|text| call.warn(text));
            let change = ObjectChange::Replace(ReplacementObject { object: &object, check: &|_, _| Ok(()) });
            registry.update_scale(&call, change).await?
        }
        _ => {
            let patch_type = patch::type_of(context)?;
            let bytes = body.read().await?;
            if patch_type == PatchType::Apply {
                let configuration = patch::ApplyConfiguration::read(context, &bytes)?;
                let check = |_: &Value, _: Option<&Value>| configuration.warnings().map(drop);
                let config = &configuration.object;
                let force = configuration.force;
                registry.update_scale(&call, ObjectChange::Apply(ApplyRequest { config, force, check: &check })).await?
            } else {
                let patch = patch::ParsedPatch::read(context, &kind, &bytes)?;
                let apply = |current: Value| patch.apply(current).map(|(new, _)| new);
                registry.update_scale(&call, ObjectChange::Patch(&apply)).await?
            }
        }
    };
    let mut response = if media.form == Representation::Table {
        let options = table::TableOptions::from_query(context, media.version)?;
        respond::value(StatusCode::OK, &table::of_scale(found, options, &scale), media)?
    } else {
        render::tree(context, found, scale, StatusCode::OK, media)?
    };
    warnings::add(response.headers_mut(), &call.take_warnings());
    Ok(response)
}

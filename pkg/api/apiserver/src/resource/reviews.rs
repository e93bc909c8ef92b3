//! Token and access reviews, which are answered and not stored.

use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult, UserInfo};
use auth::authz::{ReviewedAccess, access_of_review};
use auth::rbac::rules_of_review;
use http::StatusCode;
use registry::VersionedResource;
use serde_json::{Value, json};

use super::{decode, render, subresource};
use crate::http::body::RequestBody;
use crate::http::negotiate::negotiate;
use crate::http::respond::Response;
use crate::http::warnings;
use crate::state::{RequestContext, method_not_allowed};

pub async fn serve(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
) -> ApiResult<Response> {
    // Reviews have no table form.
    let media = negotiate(context.headers(), &context.query, true)?;
    let decode::SubmittedObject { mut object, warnings } = decode::object(context, found, body).await?;
    if found.resource.plural == "bindings" {
        return subresource::bind_named(context, found, object, media).await;
    }
    settle_namespace(context, found, &mut object)?;
    let kind = found.resource.gvk(found.version.name);
    let errors = found.resource.strategy.validate(&object);
    if !errors.is_empty() {
        return Err(ApiError::invalid(&kind, object.name(), &errors));
    }
    context.registry().own_unstored(&context.call(found, "")?, &kind, &mut object);
    let status = match found.resource.plural {
        "tokenreviews" => token_review(context, &object).await?,
        "subjectaccessreviews" | "localsubjectaccessreviews" => access_review(context, &object, None),
        "selfsubjectaccessreviews" => access_review(context, &object, Some(&context.user)),
        "selfsubjectrulesreviews" => rules_review(context, &object)?,
        "selfsubjectreviews" => json!({ "userInfo": context.user.to_value() }),
        _ => return Err(method_not_allowed()),
    };
    object_mut(&mut object).insert("status".to_owned(), status);
    let mut response = render::tree(context, found, object, StatusCode::CREATED, media)?;
    warnings::add(response.headers_mut(), &warnings);
    Ok(response)
}

async fn token_review(context: &RequestContext<'_>, review: &Value) -> ApiResult<Value> {
    let token = review.str_at("spec/token");
    if token.is_empty() {
        return Err(ApiError::bad_request("token is required for TokenReview in authentication"));
    }
    let audiences: Vec<String> =
        review.array_at("spec/audiences").iter().filter_map(|a| a.as_str().map(str::to_owned)).collect();
    Ok(match context.server.config.tokens.review_and_learn(token, &audiences).await {
        Ok(Some(verified)) => {
            let mut status = json!({ "authenticated": true, "user": verified.user.to_value() });
            if !verified.audiences.is_empty() {
                status["audiences"] = json!(verified.audiences);
            }
            status
        }
        Ok(None) => json!({ "user": {}, "error": "invalid bearer token" }),
        Err(why) => json!({ "user": {}, "error": format!("[invalid bearer token, {why}]") }),
    })
}

/// A review about a namespace must be sent to that namespace.
fn settle_namespace(context: &RequestContext<'_>, found: VersionedResource<'_>, review: &mut Value) -> ApiResult<()> {
    if !found.resource.namespaced {
        return Ok(());
    }
    let asked = &*context.info.namespace;
    if review.namespace().is_empty() {
        review.metadata_mut().insert("namespace".to_owned(), asked.into());
    } else if review.namespace() != asked {
        return Err(ApiError::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    Ok(())
}

fn access_review(context: &RequestContext<'_>, review: &Value, me: Option<&UserInfo>) -> Value {
    access_of_review(&*context.server.config.authorizer, &ReviewedAccess::read(review, me))
}

fn rules_review(context: &RequestContext<'_>, review: &Value) -> ApiResult<Value> {
    let namespace = review.str_at("spec/namespace");
    if namespace.is_empty() {
        return Err(ApiError::bad_request("no namespace on request"));
    }
    Ok(rules_of_review(&context.server.config.policy, &context.user, namespace))
}

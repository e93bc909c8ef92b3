//! `/openapi/v2` and `/openapi/v3`. Documents of built-in kinds are compressed in static memory and sent as they are;
//! those of custom kinds are built on request.

use std::sync::LazyLock;

use apimachinery::meta::object_mut;
use apimachinery::{ApiError, ApiResult};
use apis::openapi::{V2_PROTOBUF_SUBTYPES, V3_PROTOBUF_SUBTYPES};
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, EXPIRES, LOCATION};
use http::{HeaderValue, StatusCode};
use jiff::{Timestamp, ToSpan as _};

use super::discovery::tagged;
use crate::catalogue::aggregation;
use crate::catalogue::discovery::hash_tag;
use crate::catalogue::openapi::{GzippedDocument, OpenApiEncoding};
use crate::http::accept::entries;
use crate::http::body::ResponseBody;
use crate::http::compress::{accepts_gzip, gunzipped_chunks};
use crate::http::negotiate;
use crate::http::respond::{self, Response};
use crate::state::RequestContext;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const V2_PROTOBUF: HeaderValue = HeaderValue::from_static(apis::openapi::V2_PROTOBUF_TYPE);
const V3_PROTOBUF: HeaderValue = HeaderValue::from_static(apis::openapi::V3_PROTOBUF_TYPE);

static INDEX: LazyLock<Bytes> = LazyLock::new(|| apis::openapi::v3_index().to_string().into());

pub async fn serve(context: &RequestContext<'_>, path: &str) -> ApiResult<Response> {
    match path {
        "/openapi/v2" => v2(context).await,
        // The index is always JSON.
        "/openapi/v3" => {
            let index = index(context);
            Ok(tagged(context, &index, &hash_tag(&index), JSON))
        }
        _ => {
            let group_version = path.strip_prefix("/openapi/v3/").ok_or_else(ApiError::page_not_found)?;
            v3(context, group_version).await
        }
    }
}

/// The URL of each group version's document.
fn index(context: &RequestContext<'_>) -> Bytes {
    let mut custom = context.server.openapi().index();
    let remotes = context.server.aggregation.remotes();
    if custom.is_empty() && remotes.is_empty() {
        return INDEX.clone();
    }
    let mut index = apis::openapi::v3_index();
    object_mut(&mut index["paths"]).append(&mut custom);
    aggregation::with_documents(&index, &remotes).to_string().into()
}

/// The first supported entry of the Accept header. JSON also matches wildcards.
fn form(context: &RequestContext<'_>, protobuf: &[&str]) -> ApiResult<OpenApiEncoding> {
    let accept = negotiate::accept(context.headers());
    if accept.is_empty() {
        return Ok(OpenApiEncoding::Json);
    }
    for entry in entries(accept) {
        if entry.matches("application", "json") {
            return Ok(OpenApiEncoding::Json);
        }
        if protobuf.iter().any(|subtype| entry.matches("application", subtype)) {
            return Ok(OpenApiEncoding::Protobuf);
        }
    }
    Err(negotiate::not_acceptable(negotiate::MEDIA_TYPES))
}

/// A single document for all kinds.
async fn v2(context: &RequestContext<'_>) -> ApiResult<Response> {
    let form = form(context, &V2_PROTOBUF_SUBTYPES)?;
    let kind = if form == OpenApiEncoding::Json { JSON } else { V2_PROTOBUF };
    packed(context, &context.server.openapi().v2(form, &context.server.memory).await?, kind)
}

/// The document of one group version.
async fn v3(context: &RequestContext<'_>, group_version: &str) -> ApiResult<Response> {
    let form = form(context, &V3_PROTOBUF_SUBTYPES)?;
    let document = match apis::openapi::v3(group_version) {
        Some(document) => GzippedDocument::built_in(document, form),
        None => {
            let custom = context.server.openapi().v3(group_version, form, &context.server.memory).await?;
            custom.ok_or_else(ApiError::page_not_found)?
        }
    };
    let current = &document.hash;
    let hash = context.query.get("hash");
    if !hash.is_empty() && hash != *current {
        let mut response = respond::text(StatusCode::MOVED_PERMANENTLY, Bytes::new());
        let place = format!("/openapi/v3/{group_version}?hash={current}");
        response.headers_mut().insert(LOCATION, HeaderValue::from_str(&place).map_err(ApiError::internal)?);
        return Ok(response);
    }
    let kind = if form == OpenApiEncoding::Json { JSON } else { V3_PROTOBUF };
    let mut response = packed(context, &document, kind)?;
    if !hash.is_empty() {
        // The hash is part of the URL, so the response can be cached forever.
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
        headers.insert(EXPIRES, next_year()?);
    }
    Ok(response)
}

/// A year from now as an HTTP date, the longest allowed lifetime.
fn next_year() -> ApiResult<HeaderValue> {
    let at = Timestamp::now().saturating_add((365 * 24).hours()).map_err(ApiError::internal)?;
    let text = at.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
    HeaderValue::from_str(&text).map_err(ApiError::internal)
}

/// Sends a compressed document, decompressed if necessary.
fn packed(context: &RequestContext<'_>, document: &GzippedDocument, kind: HeaderValue) -> ApiResult<Response> {
    let GzippedDocument { hash, gzip } = document;
    let etag = HeaderValue::from_str(&format!("\"{hash}\"")).map_err(ApiError::internal)?;
    let mut response = tagged(context, gzip, &etag, kind);
    if response.status() != StatusCode::OK {
        return Ok(response);
    }

    if accepts_gzip(context.headers()) {
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    } else {
        *response.body_mut() = ResponseBody::chunks(gunzipped_chunks(gzip.clone()));
    }
    Ok(response)
}

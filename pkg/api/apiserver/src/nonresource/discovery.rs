//! `/`, `/api` and `/apis`: the documents of discovery, with the groups that other servers serve.

use std::net::SocketAddr;

use apimachinery::{ApiError, ApiResult};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY};
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};

use crate::catalogue::discovery::{AGGREGATED, AggregatedDiscovery};
use crate::http::accept::entries;
use crate::http::body::ResponseBody;
use crate::http::negotiate::{self, FORMATS, NegotiatedMedia, WireFormat};
use crate::http::respond::{self, Response};
use crate::state::RequestContext;

/// `/`: lists all paths.
pub fn root(context: &RequestContext<'_>) -> ApiResult<Response> {
    respond::document(&json!({ "paths": context.server.discovery().paths() }))
}

/// Any other path: a discovery document or 404.
pub fn serve(context: &RequestContext<'_>, path: &str) -> ApiResult<Response> {
    let documents = context.server.discovery();
    if let Some(format) = aggregated_format(context)
        && let Some(found) = documents.aggregated(path)
    {
        return aggregated(context, found, format);
    }
    let Some(mut document) = documents.plain(path) else {
        // Below an existing group, errors are `Status` objects.
        let mut segments = path.splitn(4, '/').skip(1);
        let known = match (segments.next(), segments.next()) {
            (Some("api"), _) => true,
            (Some("apis"), Some(group)) => documents.has_group(group),
            _ => false,
        };
        return if known { Err(ApiError::page_not_found()) } else { Ok(respond::no_page()) };
    };
    if !matches!(path, "/api" | "/apis") {
        return respond::value(StatusCode::OK, &document, media(context)?);
    }
    if path == "/api" {
        let address = SocketAddr::new(context.server.config.advertised(), context.server.config.secure_port);
        document.to_mut()["serverAddressByClientCIDRs"] =
            json!([{ "clientCIDR": "0.0.0.0/0", "serverAddress": address }]);
    }
    let mut response = respond::value(StatusCode::OK, &document, media(context)?)?;
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

/// Returns the format if the first supported entry of the Accept header requests the aggregated form.
fn aggregated_format(context: &RequestContext<'_>) -> Option<WireFormat> {
    for entry in entries(negotiate::accept(context.headers())) {
        let wanted = ["as", "g", "v"].map(|name| entry.parameter(name));
        let format = FORMATS.into_iter().find(|(_, subtype)| entry.matches("application", subtype));
        match (format, wanted) {
            (Some(_), [None, None, None]) => return None,
            (Some((format, _)), [Some("APIGroupDiscoveryList"), group, version])
                if (group, version) == (Some(AGGREGATED.0), Some(AGGREGATED.1)) =>
            {
                return Some(format);
            }
            _ => {}
        }
    }
    None
}

/// The aggregated form. JSON is cached; other formats are rarely requested and encoded on demand.
fn aggregated(context: &RequestContext<'_>, found: &AggregatedDiscovery, format: WireFormat) -> ApiResult<Response> {
    let (group, version) = AGGREGATED;
    let mut kind = respond::content_type(format).as_bytes().to_vec();
    kind.extend_from_slice(format!(";g={group};v={version};as=APIGroupDiscoveryList").as_bytes());
    let kind = HeaderValue::from_bytes(&kind).map_err(ApiError::internal)?;
    if format == WireFormat::Json {
        return Ok(tagged(context, &found.body, &found.etag, kind));
    }
    let document: Value = apimachinery::tree::parse(&found.body).map_err(ApiError::internal)?;
    let made = respond::value(StatusCode::OK, &document, NegotiatedMedia { format, ..NegotiatedMedia::default() })?;
    let body = made.body().as_full().cloned().unwrap_or_default();
    Ok(tagged(context, &body, &found.etag, kind))
}

fn media(context: &RequestContext<'_>) -> ApiResult<NegotiatedMedia> {
    negotiate::negotiate(context.headers(), &context.query, false)
}

/// A response with an entity tag, or 304 if the client has the same version.
pub fn tagged(context: &RequestContext<'_>, body: &Bytes, etag: &HeaderValue, kind: HeaderValue) -> Response {
    let known = context.headers().get(IF_NONE_MATCH).is_some_and(|tag| tag == etag);
    let mut response = respond::typed(kind.clone(), if known { Bytes::new() } else { body.clone() });
    if known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        *response.body_mut() = ResponseBody::empty();
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, kind);
    headers.insert(ETAG, etag.clone());
    headers.insert(VARY, HeaderValue::from_static("Accept"));
    response
}

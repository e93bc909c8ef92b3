//! Builds responses in the client's format: objects, or errors as `Status`.

use apimachinery::managed::OrderedTree;
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult};
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, VARY, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use schema::protobuf;
use serde::Serialize;
use serde_json::Value;

use super::body::ResponseBody;
use super::compress;
use super::negotiate::{NegotiatedMedia, WireFormat, negotiate};
use super::query::QueryParameters;

pub type Response = http::Response<ResponseBody>;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const YAML: HeaderValue = HeaderValue::from_static("application/yaml");
const PROTOBUF: HeaderValue = HeaderValue::from_static(protobuf::MEDIA_TYPE);
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const NO_CACHE: HeaderValue = HeaderValue::from_static("no-cache, private");

fn answer(code: StatusCode, kind: HeaderValue, body: ResponseBody) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, kind);
    headers.insert(CACHE_CONTROL, NO_CACHE);
    response
}

/// A response with serialized JSON.
pub fn json_bytes(code: StatusCode, bytes: Bytes) -> Response {
    answer(code, JSON, ResponseBody::full(bytes))
}

/// A response with serialized protobuf.
pub fn protobuf_bytes(code: StatusCode, bytes: impl Into<Bytes>) -> Response {
    answer(code, PROTOBUF, ResponseBody::full(bytes))
}

/// A response with a streamed body.
pub fn stream(kind: HeaderValue, body: ResponseBody) -> Response {
    answer(StatusCode::OK, kind, body)
}

/// The media type of complete bodies.
pub fn content_type(format: WireFormat) -> HeaderValue {
    match format {
        WireFormat::Json => JSON,
        WireFormat::Yaml => YAML,
        WireFormat::Protobuf => PROTOBUF,
    }
}

pub fn json(code: StatusCode, value: &Value) -> Response {
    json_bytes(code, serde_json::to_vec(&OrderedTree(value)).unwrap_or_default().into())
}

/// A document that is not an API object: indented JSON, regardless of the requested format.
pub fn document(document: &impl Serialize) -> ApiResult<Response> {
    let bytes = serde_json::to_vec_pretty(document).map_err(ApiError::internal)?;
    Ok(json_bytes(StatusCode::OK, bytes.into()))
}

pub fn text(code: StatusCode, text: impl Into<Bytes>) -> Response {
    answer(code, TEXT, ResponseBody::full(text))
}

/// The 404 response outside of the API, which is plain text.
pub fn no_page() -> Response {
    let mut response = text(StatusCode::NOT_FOUND, "404 page not found\n");
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub fn typed(kind: HeaderValue, bytes: impl Into<Bytes>) -> Response {
    answer(StatusCode::OK, kind, ResponseBody::full(bytes))
}

/// A response with an object in the client's format.
pub fn value(code: StatusCode, value: &Value, media: NegotiatedMedia) -> ApiResult<Response> {
    match media.format {
        WireFormat::Json if media.pretty => {
            let mut bytes = serde_json::to_vec_pretty(&OrderedTree(value)).map_err(ApiError::internal)?;
            bytes.push(b'\n');
            Ok(json_bytes(code, bytes.into()))
        }
        WireFormat::Json => Ok(json(code, value)),
        WireFormat::Yaml => {
            let yaml = serde_saphyr::to_string(value).map_err(ApiError::internal)?;
            Ok(answer(code, YAML, ResponseBody::full(yaml)))
        }
        WireFormat::Protobuf => {
            let bytes = protobuf::encode(value).ok_or_else(|| no_message(value))?;
            Ok(protobuf_bytes(code, bytes))
        }
    }
}

/// The error for a kind that cannot be encoded in protobuf.
pub fn no_message(value: &Value) -> ApiError {
    ApiError::not_acceptable(format!(
        "object *v1.{} does not implement the protobuf marshalling interface and cannot be encoded to a protobuf message",
        value.kind()
    ))
}

/// An error as `Status`, in the client's format.
pub fn error(request: &Parts, error: &ApiError) -> Response {
    status(request, error, &error.to_status())
}

/// An error with a more detailed Status.
pub fn status(request: &Parts, error: &ApiError, status: &Value) -> Response {
    let code = StatusCode::from_u16(error.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    // If negotiation fails, the error is sent as JSON: the client must see it, not an error about its format.
    let unreadable = NegotiatedMedia { pretty: true, ..NegotiatedMedia::default() };
    let query = QueryParameters::parse(request.uri.query().unwrap_or(""));
    let media = negotiate(&request.headers, &query, false).unwrap_or(unreadable);
    let mut response = value(code, status, media).unwrap_or_else(|_| json(code, status));
    if let Some(seconds) = error.retry_after_seconds() {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

/// Compresses a large response if the client accepts gzip.
pub fn compress(request: &HeaderMap, mut response: Response) -> Response {
    let large = response.body().as_full().filter(|bytes| bytes.len() > compress::COMPRESS_FROM);
    let Some(bytes) = large else { return response };
    if !compress::accepts_gzip(request) || response.headers().contains_key(CONTENT_ENCODING) {
        return response;
    }
    let Some(small) = compress::gzip(bytes) else { return response };
    *response.body_mut() = ResponseBody::full(small);
    response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

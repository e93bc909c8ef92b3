//! Responses of the gateway itself.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName};
use http::{HeaderValue, Response, StatusCode};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The reason why a request is not forwarded, or why there is no response to it.
#[derive(Clone, Copy, Debug)]
pub struct RequestRefusal(pub StatusCode, pub &'static str);

impl RequestRefusal {
    pub const NO_ROUTE: Self = Self(StatusCode::NOT_FOUND, "no route matches this host and path");
    pub const LOADING: Self =
        Self(StatusCode::SERVICE_UNAVAILABLE, "the Ingress controller has not yet read all routes");
    pub const WRONG_ADDRESS: Self = Self(StatusCode::FORBIDDEN, "your address may not use this route");
    pub const UNFIT_REWRITE: Self = Self(StatusCode::BAD_REQUEST, "the rewritten request is not valid");
    pub const UNAUTHORIZED: Self = Self(StatusCode::UNAUTHORIZED, "this route needs authentication");
    pub const TOO_LARGE: Self = Self(StatusCode::PAYLOAD_TOO_LARGE, "the body is larger than this route allows");
    pub const STALLED: Self = Self(StatusCode::REQUEST_TIMEOUT, "the body of the request did not arrive in time");
    pub const SLOW: Self = Self(StatusCode::GATEWAY_TIMEOUT, "the endpoint did not respond in time");

    pub fn response<B: From<Bytes>>(self, is_grpc: bool) -> Response<B> {
        let Self(status, text) = self;
        if is_grpc {
            return self.grpc_response();
        }
        let mut response = Response::new(Bytes::from(format!("{text}\n")).into());
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response
    }

    /// gRPC clients read the status from headers, and expect 200 as that of HTTP.
    fn grpc_response<B: From<Bytes>>(self) -> Response<B> {
        let Self(status, text) = self;
        let code = match status {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => "12", // UNIMPLEMENTED
            StatusCode::UNAUTHORIZED => "16",                               // UNAUTHENTICATED
            StatusCode::FORBIDDEN => "7",                                   // PERMISSION_DENIED
            _ => "14",                                                      // UNAVAILABLE
        };
        let mut response = Response::new(Bytes::new().into());
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(GRPC_STATUS, HeaderValue::from_static(code));
        headers.insert(GRPC_MESSAGE, HeaderValue::from_static(text));
        response
    }
}

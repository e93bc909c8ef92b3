//! Responses of the gateway itself.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderName};
use http::{HeaderValue, Response, StatusCode};
use http_body_util::Full;

use crate::body::ResponseBody;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The reason why a request is not forwarded, or why there is no response to it.
#[derive(Clone, Copy, Debug)]
pub struct Refusal(pub StatusCode, pub &'static str);

impl Refusal {
    pub const SLOW: Self = Self(StatusCode::GATEWAY_TIMEOUT, "the endpoint did not respond in time");

    pub fn response(self, is_grpc: bool) -> Response<ResponseBody> {
        let Self(status, text) = self;
        if is_grpc {
            return self.grpc_response();
        }
        let mut response = Response::new(ResponseBody::Own(Full::new(Bytes::from(format!("{text}\n")))));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response
    }

    /// gRPC clients read the status from headers, and expect 200 as that of HTTP.
    fn grpc_response(self) -> Response<ResponseBody> {
        let Self(status, text) = self;
        let code = match status {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => "12", // UNIMPLEMENTED
            _ => "14",                                                      // UNAVAILABLE
        };
        let mut response = Response::new(ResponseBody::default());
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(GRPC_STATUS, HeaderValue::from_static(code));
        headers.insert(GRPC_MESSAGE, HeaderValue::from_static(text));
        response
    }
}

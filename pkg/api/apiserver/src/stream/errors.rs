//! Converts errors of kubelets to the `Status` that API clients expect.

use std::time::Duration;

use apimachinery::{ApiError, ApiResult};
use http::StatusCode;
use http_body_util::BodyExt as _;

use crate::http::body::ResponseBody;
use crate::http::respond::Response;

/// Upstream reads as much of an error.
const TEXT_MAX: usize = 50_000;
const TEXT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the response to a plain request, or its error.
pub async fn or_answer(response: Response) -> ApiResult<Response> {
    if response.status().is_success() {
        return Ok(response);
    }
    let code = response.status();
    Err(refused(code, text(response.into_body()).await))
}

/// Returns the response to an upgrade request, or the error if the protocol was not changed.
pub async fn or_upgrade(response: Response) -> ApiResult<Response> {
    let code = response.status();
    if code == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(response);
    }
    if code.as_u16() < 400 {
        return Err(ApiError::internal(format!("invalid upgrade response: status code {}", code.as_u16())));
    }
    Err(refused(code, format!("unable to upgrade connection: {}", text(response.into_body()).await)))
}

fn refused(code: StatusCode, text: String) -> ApiError {
    let reason = match code.as_u16() {
        400 => return ApiError::bad_request(text),
        500 => return ApiError::internal(text),
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "NotFound",
        405 => "MethodNotAllowed",
        429 => "TooManyRequests",
        503 => "ServiceUnavailable",
        504 => "Timeout",
        501.. => "InternalError",
        _ => "",
    };
    ApiError::new(code.as_u16(), reason, text)
}

/// The beginning of a body, without a trailing newline.
async fn text(mut body: ResponseBody) -> String {
    let mut bytes = Vec::new();
    let read = async {
        while let Some(Ok(frame)) = body.frame().await {
            bytes.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
            if bytes.len() >= TEXT_MAX {
                break;
            }
        }
    };
    // After a timeout, the part that was received is still the best explanation.
    let _ = tokio::time::timeout(TEXT_TIMEOUT, read).await;
    bytes.truncate(TEXT_MAX);
    String::from_utf8_lossy(&bytes).trim_end().to_owned()
}

//! Time limits of requests, and the errors for requests that exceed a limit.

use std::time::Duration;

use apimachinery::duration::parse_go_duration;
use apimachinery::{ApiError, ApiResult};

use super::query::QueryParameters;

/// The limit for requests that are not long-running; clients may ask for less.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The time limit of a request, from its `timeout` parameter.
pub fn deadline(query: &QueryParameters<'_>) -> ApiResult<Duration> {
    let text = query.get("timeout");
    if text.is_empty() {
        return Ok(REQUEST_TIMEOUT);
    }
    let Some(nanos) = parse_go_duration(text) else {
        let why = format!("time: invalid duration {text:?}");
        return Err(ApiError::bad_request(format!("invalid timeout specified in the request URL - {why}")));
    };
    match u64::try_from(nanos) {
        Ok(0) => Ok(REQUEST_TIMEOUT),
        Ok(nanos) => Ok(Duration::from_nanos(nanos).min(REQUEST_TIMEOUT)),
        // A negative timeout has already expired.
        Err(_) => Ok(Duration::ZERO),
    }
}

/// How long a request may wait for a seat: a quarter of its time limit, which leaves enough for the work.
pub fn patience(deadline: Option<Duration>) -> Duration {
    deadline.unwrap_or(REQUEST_TIMEOUT) / 4
}

/// The error for a request that took too long.
pub fn overdue() -> ApiError {
    ApiError::timeout("request did not complete within the allotted timeout")
}

/// The error for a request that did not get a seat.
pub fn too_many() -> ApiError {
    ApiError::too_many_requests("Too many requests, please try again later.", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_is_the_requested_timeout_up_to_a_minute() {
        for (query, seconds) in [
            ("", 60.0),
            ("timeout=", 60.0),
            ("timeout=0", 60.0),
            ("timeout=0s", 60.0),
            ("timeout=34s", 34.0),
            ("timeout=1m30s", 60.0),
            ("timeout=10ms", 0.01),
            ("timeout=-3s", 0.0),
        ] {
            assert_eq!(deadline(&QueryParameters::parse(query)).unwrap().as_secs_f64(), seconds, "{query}");
        }
        for query in ["timeout=34", "timeout=soon", "timeout=s"] {
            let text = deadline(&QueryParameters::parse(query)).unwrap_err().message().to_owned();
            assert!(text.starts_with("invalid timeout specified in the request URL - time: "), "{text}");
        }
    }
}

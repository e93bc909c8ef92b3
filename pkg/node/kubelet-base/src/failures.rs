//! Requests that hang, and failures that repeat.

use std::time::Duration;

/// The usual limit of a request. One to a frozen server, or over a cut cable, gets no answer at all.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// Fails if `request` takes too long.
pub async fn in_time<T>(request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    within(REQUEST_LIMIT, request).await
}

pub async fn within<T>(limit: Duration, request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    let late = |_| kube::Error::Service(format!("no answer within {limit:?}").into());
    tokio::time::timeout(limit, request).await.map_err(late)?
}

/// An error's text without the ids that differ with each attempt.
pub fn without_ids(error: &dyn std::fmt::Display) -> String {
    error.to_string().replace(|c: char| c.is_ascii_hexdigit(), "")
}

/// Logs a warning, unless this place has lately logged the same error about `subject`. The remaining arguments are those of
/// [`tracing::warn`].
#[macro_export]
macro_rules! warn_once {
    ($subject:expr, $error:expr, $($rest:tt)+) => {
        if client::should_log((file!(), line!(), $subject, $crate::failures::without_ids(&$error))) {
            tracing::warn!(error = %$error, $($rest)+);
        }
    };
}

//! The ports of the scheduler and the controllers, where monitoring looks for them. They have the API's authentication
//! and authorization, and serve only metrics and health.

use apimachinery::{ApiError, ApiResult};
use component_base::metrics::{PING_SLI, render_plain_of};
use http::{HeaderValue, Method, StatusCode};

use super::health::PLAIN_METRICS;
use crate::http::respond::{self, Response};
use crate::state::{Component, Context, method_not_allowed};

/// The beginnings of the names that both have.
const COMMON: [&str; 3] = ["process_", "kubernetes_build_info", "rest_client_"];

pub fn serve(context: &Context<'_>, component: Component) -> ApiResult<Response> {
    if !matches!(context.parts.method, Method::GET | Method::HEAD) {
        return Err(method_not_allowed());
    }
    let own = match component {
        Component::Scheduler => "scheduler_",
        Component::ControllerManager => "workqueue_",
    };
    let text = match context.parts.uri.path() {
        "/healthz" => return Ok(respond::text(StatusCode::OK, "ok")),
        "/metrics" => render_plain_of(|name| COMMON.iter().chain([&own]).any(|prefix| name.starts_with(prefix))),
        "/metrics/slis" => PING_SLI.to_owned(),
        _ => return Err(ApiError::page_not_found()),
    };
    Ok(respond::typed(HeaderValue::from_static(PLAIN_METRICS), text))
}

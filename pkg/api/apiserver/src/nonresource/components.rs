//! The ports of the scheduler and the controllers, where monitoring looks for them. They have the API's authentication
//! and authorization, and serve only metrics and health.

use std::sync::LazyLock;

use apimachinery::{ApiError, ApiResult};
use axum::routing::get;
use axum::{Extension, Router};
use component_base::metrics::{PING_SLI, render_plain_of};
use http::{Method, StatusCode};

use super::health::PLAIN_METRICS;
use super::routes;
use crate::http::respond::{self, Response};
use crate::state::{MetricsComponent, RequestContext, method_not_allowed};

/// The beginning of the names that both have.
const COMMON: &str = "rest_client_";

static SCHEDULER: LazyLock<Router> = LazyLock::new(|| router("scheduler_"));
static CONTROLLER_MANAGER: LazyLock<Router> = LazyLock::new(|| router("workqueue_"));

/// `own` begins the names of the component's metrics.
fn router(own: &'static str) -> Router {
    let is_shown = move |name: &str| name.starts_with(COMMON) || name.starts_with(own);
    Router::new()
        .route("/healthz", get(async || respond::text(StatusCode::OK, "ok")))
        .route("/metrics", get(move || async move { respond::typed(PLAIN_METRICS, render_plain_of(is_shown)) }))
        .route("/metrics/slis", get(async || respond::typed(PLAIN_METRICS, PING_SLI)))
        .fallback(async || Extension(ApiError::page_not_found()))
}

pub async fn serve(context: &RequestContext<'_>, component: MetricsComponent) -> ApiResult<Response> {
    if !matches!(context.parts.method, Method::GET | Method::HEAD) {
        return Err(method_not_allowed());
    }
    let router = match component {
        MetricsComponent::Scheduler => &SCHEDULER,
        MetricsComponent::ControllerManager => &CONTROLLER_MANAGER,
    };
    routes::get_from(router, context, context.parts.uri.clone()).await
}

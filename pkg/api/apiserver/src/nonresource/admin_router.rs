//! Passes an authorized request of the admin API to an axum router.
//!
//! The authorizer compares the path as it was sent, and takes the method as the verb. So routes and names are neither
//! decoded nor cleaned here, and HEAD does not reach the handlers of GET.

use std::sync::Arc;

use apimachinery::{ApiError, ApiResult, UserInfo};
use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use axum::routing::MethodRouter;
use http::{Method, Request, StatusCode, Uri};
use http_body_util::BodyExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::routes;
use crate::http::body::RequestBody;
use crate::http::respond::{self, Response};
use crate::state::{RequestContext, ServerState, method_not_allowed};

/// The last segment of a route, for any name.
pub const NAME: &str = "{name}";

/// Handlers get this as an extension.
#[derive(Clone)]
pub struct AdminCall<T> {
    /// The interface to the process that runs this server.
    pub api: T,
    pub server: Arc<ServerState>,
    pub user: Arc<UserInfo>,
}

/// Carries an error through the router. The pipeline audits it, and encodes it in the client's format.
pub struct HandlerError(ApiError);

pub type HandlerResult = Result<Response, HandlerError>;

impl From<ApiError> for HandlerError {
    fn from(error: ApiError) -> Self {
        Self(error)
    }
}

impl IntoResponse for HandlerError {
    fn into_response(self) -> axum::response::Response {
        (StatusCode::INTERNAL_SERVER_ERROR, axum::Extension(self.0)).into_response()
    }
}

/// A router that can tell its paths, which the pipeline needs before it authorizes.
#[derive(Default)]
pub struct AdminRouter {
    router: Router,
    routes: Vec<String>,
}

impl AdminRouter {
    pub fn route(mut self, route: &str, methods: MethodRouter) -> Self {
        self.routes.push(route.to_owned());
        self.router = self.router.route(route, methods.fallback(async || HandlerError(method_not_allowed())));
        self
    }

    pub fn has(&self, path: &str) -> bool {
        self.routes.iter().any(|route| match route.strip_suffix(NAME) {
            Some(parent) => path.strip_prefix(parent).is_some_and(|name| !name.is_empty() && !name.contains('/')),
            None => path == route,
        })
    }

    /// Without an `api`, the paths do not exist.
    pub async fn serve<T>(&self, context: &RequestContext<'_>, api: Option<T>, body: RequestBody) -> ApiResult<Response>
    where
        T: Clone + Send + Sync + 'static,
    {
        let api = api.ok_or_else(ApiError::page_not_found)?;
        if context.parts.method == Method::HEAD {
            return Err(method_not_allowed());
        }
        let mut request = Request::from_parts(context.parts.clone(), Body::new(body));
        request.extensions_mut().insert(AdminCall { api, server: context.server.clone(), user: context.user.clone() });
        routes::call(&self.router, request).await
    }
}

/// The segment at [`NAME`]. axum's `Path` would decode it.
pub fn name_in(uri: &Uri) -> &str {
    uri.path().rsplit('/').next().unwrap_or_default()
}

/// Unlike axum's `Json`, this has the API's limit and errors, and accepts any content type.
pub async fn read_message<T: DeserializeOwned>(body: Body) -> ApiResult<T> {
    let bytes = RequestBody::InProcess(body.map_err(Into::into).boxed_unsync()).read().await?;
    let json: Value =
        apimachinery::tree::parse(&bytes).map_err(|error| ApiError::bad_request(format!("not JSON: {error}")))?;
    apimachinery::json::from_value(&json).map_err(|error| ApiError::bad_request(error.to_string()))
}

pub fn reply(message: impl Serialize) -> HandlerResult {
    Ok(respond::json(StatusCode::OK, &serde_json::to_value(message).map_err(ApiError::internal)?))
}

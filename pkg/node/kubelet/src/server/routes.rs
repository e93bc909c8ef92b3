//! The paths of the kubelet's API. Requests arrive here after authentication and authorization.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/kubelet-authn-authz/>.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, any, get, post, put};
use bytes::Bytes;
use http::{Method, StatusCode, Uri};
use k8s_openapi::api::core::v1::Pod;
use tower::ServiceExt as _;

use super::context::ServerContext;
use super::query::{ContainerPath, QueryParameters};
use super::responses::{json, metrics, text};
use super::{cadvisor, configz, logs, node_logs, node_metrics, running_pods, stream, summary, volume_requests};
use crate::cgroups::CounterSet;

type ServerState = State<Arc<ServerContext>>;

fn routes() -> Vec<(&'static [&'static str], MethodRouter<Arc<ServerContext>>)> {
    vec![
        (&["/healthz", "/healthz/ping", "/healthz/log", "/healthz/syncloop"], get("ok")),
        (&["/logs", "/logs/{*file}"], get(node_log)),
        (&["/configz"], get(async |state: ServerState| json(&configz::render(&state.kubelet.config)))),
        (&["/pods"], get(pods)),
        (&["/runningpods"], get(async |state: ServerState| running_pods::serve(&*state.kubelet.runtime).await)),
        (&["/metrics"], get(async |state: ServerState| metrics(node_metrics::render(&state.kubelet).await))),
        (&["/metrics/slis"], get(async || metrics(component_base::metrics::PING_SLI.to_owned()))),
        (&["/metrics/resource"], get(resource_metrics)),
        (&["/metrics/cadvisor"], get(cadvisor_metrics)),
        (&["/metrics/probes"], get(async |state: ServerState| metrics(node_metrics::render_probes(&state.kubelet)))),
        (&["/stats/summary"], any(stats_summary)),
        (&["/containerLogs/{namespace}/{pod}/{container}"], get(container_log)),
        (&["/exec/{namespace}/{pod}/{container}", "/exec/{namespace}/{pod}/{uid}/{container}"], any(stream::exec)),
        (
            &["/attach/{namespace}/{pod}/{container}", "/attach/{namespace}/{pod}/{uid}/{container}"],
            any(stream::attach),
        ),
        (&["/run/{namespace}/{pod}/{container}", "/run/{namespace}/{pod}/{uid}/{container}"], post(stream::run)),
        (&["/portForward/{namespace}/{pod}", "/portForward/{namespace}/{pod}/{uid}"], any(stream::port_forward)),
        (&["/localVolumes", "/localVolumes/{*directory}"], put(local_volume).delete(local_volume)),
        (&[failover::node_faults::START_CHECK_PATH], post(start_check)),
        (&[volume_api::inventory::PATH], post(volume_inventory).delete(prune_volume)),
    ]
}

pub fn router() -> Router<Arc<ServerContext>> {
    let mut router = Router::new();
    for (paths, handler) in routes() {
        for path in paths {
            router = router.route(path, handler.clone());
        }
    }
    let not_found = async || text(StatusCode::NOT_FOUND, "404 page not found");
    router.fallback(not_found).method_not_allowed_fallback(not_found)
}

/// Ignores further slashes at both ends of the path, as the authorizer does.
pub async fn dispatch(router: Router, mut request: Request) -> Response {
    let uri = request.uri();
    if let Ok(trimmed) = format!("/{}?{}", uri.path().trim_matches('/'), uri.query().unwrap_or_default()).parse() {
        *request.uri_mut() = trimmed;
    }
    let Ok(response) = router.oneshot(request).await;
    response
}

/// The segments after the first. They stay encoded, so that none contains a slash.
fn tail(uri: &Uri) -> Vec<&str> {
    uri.path().split('/').skip(2).collect()
}

async fn node_log(uri: Uri, query: QueryParameters) -> Response {
    node_logs::serve(node_logs::DIRECTORY.as_ref(), &tail(&uri), &query)
}

async fn container_log(state: ServerState, Path(path): Path<ContainerPath>, query: QueryParameters) -> Response {
    logs::serve(&state, &path.namespace, &path.pod, &path.container, &query).await
}

async fn local_volume(state: ServerState, method: Method, uri: Uri, query: QueryParameters) -> Response {
    volume_requests::provisioner(&state.kubelet, &method, &tail(&uri), &query).await.into_response()
}

async fn volume_inventory(state: ServerState, body: Bytes) -> Response {
    volume_requests::inventory(&state.kubelet, &body).await.into_response()
}

async fn prune_volume(state: ServerState, body: Bytes) -> Response {
    volume_requests::remove(&state, &body).await.into_response()
}

async fn start_check(state: ServerState) -> Response {
    component_base::lasting::ask();
    json(&crate::start_check::check_now(&state.kubelet).await)
}

async fn resource_metrics(state: ServerState) -> Response {
    metrics(cadvisor::resource::render(&state.stats.sample(&state.kubelet, CounterSet::Usage).await))
}

async fn cadvisor_metrics(state: ServerState) -> Response {
    metrics(cadvisor::render(&state.stats.sample(&state.kubelet, CounterSet::All).await, &state.kubelet.machine))
}

async fn stats_summary(state: ServerState, query: QueryParameters) -> Response {
    let wanted = if query.flag(&["only_cpu_and_memory"]) { CounterSet::Usage } else { CounterSet::Summary };
    let sample = state.stats.sample(&state.kubelet, wanted).await;
    json(&summary::render(&state.kubelet.config.node_name, &sample))
}

async fn pods(state: ServerState) -> Response {
    let kubelet = &state.kubelet;
    let finished = kubelet.finished_pods().into_iter().map(|pod| pod.pod());
    // Each pod becomes text at once, because thousands of typed ones would take much memory.
    let as_text = |pod: Arc<Pod>| {
        let pod = Pod { status: kubelet.status_of(&pod), ..Arc::unwrap_or_clone(pod) };
        apimachinery::json::to_value(&pod).ok().map(|pod| pod.to_string())
    };
    let items = Vec::from_iter(kubelet.pods().into_iter().chain(finished).filter_map(as_text)).join(",");
    let list = format!(r#"{{"kind":"PodList","apiVersion":"v1","metadata":{{}},"items":[{items}]}}"#);
    ([(http::header::CONTENT_TYPE, "application/json")], list).into_response()
}

#[cfg(test)]
mod tests {
    use axum::Extension;
    use axum::body::Body;

    use super::*;
    use crate::server::auth::subresources;

    #[tokio::test]
    async fn the_router_and_the_authorizer_read_each_path_alike() {
        let patterns: Vec<&str> = routes().into_iter().flat_map(|(paths, _)| paths.iter().copied()).collect();
        let echo =
            patterns.iter().fold(Router::new(), |router, pattern| router.route(pattern, any(Extension(*pattern))));
        let route_of = async |path: &str| {
            let response = dispatch(echo.clone(), Request::get(path).body(Body::empty()).unwrap()).await;
            response.extensions().get::<&str>().copied()
        };
        for pattern in patterns {
            let path = pattern.replace(['{', '*', '}'], "");
            for same in [path.clone(), format!("{path}/"), format!("/{path}")] {
                assert_eq!(route_of(&same).await, Some(pattern), "{same}");
                assert_eq!(subresources(&same), subresources(pattern), "{same}");
            }
            let encoded = format!("/%{:x}{}", path.as_bytes()[1], &path[2..]);
            let detours =
                ["/metrics/..", "/logs/..", "/stats/%2e%2e", "/pods%2f..", "/."].map(|start| format!("{start}{path}"));
            for odd in detours.into_iter().chain([encoded, path.to_uppercase()]) {
                assert!(route_of(&odd).await.is_none_or(|route| subresources(route) == subresources(&odd)), "{odd}");
            }
        }
    }
}

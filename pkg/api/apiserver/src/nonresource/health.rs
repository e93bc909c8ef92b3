//! `/livez`, `/readyz`, `/healthz` and `/metrics`. See <https://kubernetes.io/docs/reference/using-api/health-checks/>.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::ApiError;
use axum::Extension;
use http::{HeaderMap, HeaderValue, StatusCode, Uri};

use crate::http::query::QueryParameters;
use crate::http::respond::{self, Response};
use crate::http::{accept, negotiate};
use crate::state::{ServerState, object_counts};

/// Why a check fails.
#[derive(Debug, thiserror::Error)]
enum HealthError {
    #[error("no quorum of the servers responds")]
    NoQuorum,
    #[error("{}", .0.message())]
    Store(ApiError),
    #[error("the store did not respond in time")]
    StoreTimeout,
    #[error("{0}")]
    Integrity(String),
    #[error("the audit log cannot be written")]
    Audit,
    #[error("not finished")]
    Starting,
    #[error("process is shutting down")]
    Stopping,
}

/// The path is `/livez`, `/readyz` or `/healthz`, optionally followed by a slash and the name of a check.
pub async fn serve(Extension(server): Extension<Arc<ServerState>>, uri: Uri) -> Result<Response, Extension<ApiError>> {
    let query = QueryParameters::parse(uri.query().unwrap_or(""));
    let what = uri.path().trim_start_matches('/');
    let (endpoint, only) = what.split_once('/').unwrap_or((what, ""));
    let mut checks = run_checks(&server, endpoint).await;
    let excluded: Vec<&str> = query.all("exclude").collect();
    checks.retain(|(name, _)| !excluded.contains(name) && (only.is_empty() || *name == only));
    if checks.is_empty() && !only.is_empty() {
        return Err(Extension(ApiError::page_not_found()));
    }
    let verbose = query.find("verbose").is_some();
    let mut response = report(endpoint, &checks, verbose);
    if endpoint == "readyz" {
        response = with_store(&server, response, verbose);
    }
    if checks.iter().any(|(name, outcome)| *name == "etcd" && outcome.is_err()) {
        response = with_missing(&server, response).await;
    }
    Ok(response)
}

async fn run_checks(server: &ServerState, endpoint: &str) -> Vec<(&'static str, Result<(), HealthError>)> {
    let mut checks = vec![("ping", Ok(())), ("log", Ok(()))];
    if endpoint != "livez" {
        checks.push(("etcd", store(server).await));
        checks.push(("poststarthook/rbac/bootstrap-roles", started(server)));
        checks.push(("poststarthook/start-coracle", process_started(server)));
    }
    if endpoint == "readyz" {
        checks.push(("shutdown", running(server)));
        checks.push(("store-integrity", integrity(server)));
        if let Some(auditor) = server.config.auditor.as_ref().filter(|auditor| auditor.is_strict) {
            checks.push(("audit-log", if auditor.refuses_requests().await { Err(HealthError::Audit) } else { Ok(()) }));
        }
    }
    checks
}

/// `/metrics/slis`: the present result of each check.
pub async fn slis(Extension(server): Extension<Arc<ServerState>>) -> Response {
    let mut text =
        "# HELP kubernetes_healthcheck Result of a health check\n# TYPE kubernetes_healthcheck gauge\n".to_owned();
    for endpoint in ["healthz", "livez", "readyz"] {
        for (name, outcome) in run_checks(&server, endpoint).await {
            // Writing to a String cannot fail.
            let _ = writeln!(
                text,
                "kubernetes_healthcheck{{name={name:?},type={endpoint:?}}} {}",
                u8::from(outcome.is_ok())
            );
        }
    }
    respond::typed(PLAIN_METRICS, text)
}

pub(super) const PLAIN_METRICS: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
const OPEN_METRICS: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");

/// The store counts as not ready after this time, which is longer than an election.
const STORE_LIMIT: Duration = Duration::from_secs(3);

async fn store(server: &ServerState) -> Result<(), HealthError> {
    if server.readiness.is_cut_off() {
        return Err(HealthError::NoQuorum);
    }
    match tokio::time::timeout(STORE_LIMIT, server.config.registry.ready()).await {
        Ok(ready) => ready.map_err(HealthError::Store),
        Err(_) => Err(HealthError::StoreTimeout),
    }
}

fn integrity(server: &ServerState) -> Result<(), HealthError> {
    let joining = server.config.joining.as_ref();
    joining.and_then(|joining| joining.store_problem()).map(HealthError::Integrity).map_or(Ok(()), Err)
}

/// Adds problems of the store and, with `verbose`, its warnings.
fn with_store(server: &ServerState, response: Response, verbose: bool) -> Response {
    let Some(joining) = &server.config.joining else { return response };
    let mut lines: Vec<_> = joining.store_problem().map(|problem| format!("store: {problem}\n")).into_iter().collect();
    if verbose {
        lines.extend(joining.store_warnings().iter().map(|warning| format!("warning: {warning}\n")));
    }
    if lines.is_empty() { response } else { with_text(&response, &lines.concat()) }
}

fn with_text(response: &Response, more: &str) -> Response {
    let text = response.body().as_full().map(|bytes| String::from_utf8_lossy(bytes).into_owned()).unwrap_or_default();
    respond::text(response.status(), format!("{text}{more}"))
}

/// Adds the names of servers that do not respond, which have to be repaired.
async fn with_missing(server: &ServerState, response: Response) -> Response {
    let Some(joining) = &server.config.joining else { return response };
    let missing = joining.missing().await;
    if missing.is_empty() {
        return response;
    }
    with_text(&response, &format!("servers that do not respond: {}\n", missing.join(", ")))
}

fn started(server: &ServerState) -> Result<(), HealthError> {
    if server.readiness.is_started() { Ok(()) } else { Err(HealthError::Starting) }
}

fn process_started(server: &ServerState) -> Result<(), HealthError> {
    let has_started = server.config.joining.as_ref().is_none_or(|joining| joining.has_started());
    if has_started { Ok(()) } else { Err(HealthError::Starting) }
}

fn running(server: &ServerState) -> Result<(), HealthError> {
    if server.shutdown.is_triggered() { Err(HealthError::Stopping) } else { Ok(()) }
}

fn report(endpoint: &str, checks: &[(&str, Result<(), HealthError>)], verbose: bool) -> Response {
    let failed = checks.iter().any(|(_, outcome)| outcome.is_err());
    if !failed && !verbose {
        return respond::text(StatusCode::OK, "ok");
    }
    let mut text = String::new();
    for (name, outcome) in checks {
        // Causes are logged, not sent to unauthenticated clients. Writing to a String cannot fail.
        let _ = match outcome {
            Ok(()) => writeln!(text, "[+]{name} ok"),
            Err(cause) => {
                tracing::debug!(check = name, cause = cause.to_string(), "not healthy");
                writeln!(text, "[-]{name} failed: reason withheld")
            }
        };
    }
    let end = if failed { "failed" } else { "passed" };
    let _ = writeln!(text, "{endpoint} check {end}");
    let code = if failed { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK };
    respond::text(code, text)
}

/// Like upstream, sends plain text unless the client prefers OpenMetrics.
pub async fn metrics(Extension(server): Extension<Arc<ServerState>>, headers: HeaderMap) -> Response {
    server.fairness.observe();
    object_counts::observe(&server);
    // Watches end after their resource.
    crate::state::metrics::forget_unserved(&server.catalogue());
    let accept = accept::entries(negotiate::accept(&headers));
    let is_open = accept.iter().find_map(|entry| {
        let open = || entry.matches("application", "openmetrics-text").then_some(true);
        if entry.matches("text", "plain") { Some(false) } else { open() }
    });
    let (kind, text) = if is_open == Some(true) {
        (OPEN_METRICS, component_base::metrics::render())
    } else {
        (PLAIN_METRICS, component_base::metrics::render_plain())
    };
    respond::typed(kind, text)
}

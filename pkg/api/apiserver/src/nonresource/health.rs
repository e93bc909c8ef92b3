//! `/livez`, `/readyz`, `/healthz` and `/metrics`.

use std::fmt::Write as _;
use std::time::Duration;

use apimachinery::ApiResult;
use http::{HeaderValue, StatusCode};

use crate::http::respond::{self, Response};
use crate::http::{accept, negotiate};
use crate::state::Context;

/// `what` is `livez`, `readyz` or `healthz`, optionally followed by a slash and the name of a check.
pub async fn serve(context: &Context<'_>, what: &str) -> ApiResult<Response> {
    let (endpoint, only) = what.split_once('/').unwrap_or((what, ""));
    let mut checks = run_checks(context, endpoint).await;
    let excluded: Vec<&str> = context.query.all("exclude").collect();
    checks.retain(|(name, _)| !excluded.contains(name) && (only.is_empty() || *name == only));
    if checks.is_empty() && !only.is_empty() {
        return Err(apimachinery::ApiError::page_not_found());
    }
    let verbose = context.query.find("verbose").is_some();
    let mut response = report(endpoint, &checks, verbose);
    if endpoint == "readyz" {
        response = with_store(context, response, verbose);
    }
    if checks.iter().any(|(name, outcome)| *name == "etcd" && outcome.is_err()) {
        response = with_missing(context, response).await;
    }
    Ok(response)
}

async fn run_checks(context: &Context<'_>, endpoint: &str) -> Vec<(&'static str, Result<(), String>)> {
    let mut checks = vec![("ping", Ok(())), ("log", Ok(()))];
    if endpoint != "livez" {
        checks.push(("etcd", store(context).await));
        checks.push(("poststarthook/rbac/bootstrap-roles", started(context)));
        checks.push(("poststarthook/start-coracle", process_started(context)));
    }
    if endpoint == "readyz" {
        checks.push(("shutdown", running(context)));
        checks.push(("store-integrity", integrity(context)));
    }
    checks
}

/// `/metrics/slis`: the present result of each check.
pub async fn slis(context: &Context<'_>) -> Response {
    let mut text =
        "# HELP kubernetes_healthcheck Result of a health check\n# TYPE kubernetes_healthcheck gauge\n".to_owned();
    for endpoint in ["healthz", "livez", "readyz"] {
        for (name, outcome) in run_checks(context, endpoint).await {
            // Writing to a String cannot fail.
            let _ = writeln!(
                text,
                "kubernetes_healthcheck{{name={name:?},type={endpoint:?}}} {}",
                u8::from(outcome.is_ok())
            );
        }
    }
    respond::typed(HeaderValue::from_static(PLAIN_METRICS), text)
}

pub(super) const PLAIN_METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The store counts as not ready after this time, which is longer than an election.
const STORE_LIMIT: Duration = Duration::from_secs(3);

async fn store(context: &Context<'_>) -> Result<(), String> {
    if context.server.readiness.is_cut_off() {
        return Err("no majority of the servers responds".to_owned());
    }
    match tokio::time::timeout(STORE_LIMIT, context.registry().ready()).await {
        Ok(ready) => ready.map_err(|error| error.message().to_owned()),
        Err(_) => Err("the store did not respond in time".to_owned()),
    }
}

fn integrity(context: &Context<'_>) -> Result<(), String> {
    let joining = context.server.config.joining.as_ref();
    joining.and_then(|joining| joining.store_problem()).map_or(Ok(()), Err)
}

/// Adds problems of the store and, with `verbose`, its warnings.
fn with_store(context: &Context<'_>, response: Response, verbose: bool) -> Response {
    let Some(joining) = &context.server.config.joining else { return response };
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
async fn with_missing(context: &Context<'_>, response: Response) -> Response {
    let Some(joining) = &context.server.config.joining else { return response };
    let missing = joining.missing().await;
    if missing.is_empty() {
        return response;
    }
    with_text(&response, &format!("servers that do not respond: {}\n", missing.join(", ")))
}

fn started(context: &Context<'_>) -> Result<(), String> {
    if context.server.readiness.is_started() { Ok(()) } else { Err("not finished".to_owned()) }
}

fn process_started(context: &Context<'_>) -> Result<(), String> {
    let has_started = context.server.config.joining.as_ref().is_none_or(|joining| joining.has_started());
    if has_started { Ok(()) } else { Err("not finished".to_owned()) }
}

fn running(context: &Context<'_>) -> Result<(), String> {
    if context.server.shutdown.is_triggered() { Err("process is shutting down".to_owned()) } else { Ok(()) }
}

fn report(endpoint: &str, checks: &[(&str, Result<(), String>)], verbose: bool) -> Response {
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
                tracing::debug!(check = name, cause, "not healthy");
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
pub fn metrics(context: &Context<'_>) -> Response {
    let accept = accept::entries(negotiate::accept(context.headers()));
    let is_open = accept.iter().find_map(|entry| {
        let open = || entry.matches("application", "openmetrics-text").then_some(true);
        if entry.matches("text", "plain") { Some(false) } else { open() }
    });
    let (kind, text) = if is_open == Some(true) {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", component_base::metrics::render())
    } else {
        (PLAIN_METRICS, component_base::metrics::render_plain())
    };
    respond::typed(HeaderValue::from_static(kind), text)
}

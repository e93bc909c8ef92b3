//! Checks one server behind an APIService. Reasons and messages are upstream's.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::UserInfo;
use apimachinery::meta::ObjectExt as _;
use bytes::Bytes;
use http::header::{ACCEPT, ETAG, IF_NONE_MATCH};
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt as _, Empty, Limited};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::catalogue::aggregation::{AggregatedOpenApiSpec, RemoteApi, document_key, resources_of};
use crate::outbound::identity::identify;
use crate::outbound::{go_text, pods};
use crate::state::ServerState;

/// Like upstream, expects a fast response, and accepts one success out of several attempts.
const TIMEOUT: Duration = Duration::from_secs(5);
const TRIES: usize = 3;
const ANSWER_MAX: usize = 8 << 20;

/// The result of a check.
pub struct AvailabilityVerdict {
    /// The condition `Available`.
    pub condition: Value,
    pub served: Option<RemoteDiscovery>,
}

/// What the server offers.
pub struct RemoteDiscovery {
    /// The resources in the form of aggregated discovery.
    pub resources: Value,
    /// The URL of its OpenAPI v3 document; empty if there is none.
    pub document: String,
    pub foreign: Option<Arc<AggregatedOpenApiSpec>>,
}

/// A complete response.
struct BufferedResponse {
    status: StatusCode,
    tag: String,
    body: Bytes,
}

fn condition(status: &str, reason: &str, message: impl Into<String>) -> Value {
    json!({ "type": "Available", "status": status, "reason": reason, "message": message.into() })
}

pub async fn check(server: &ServerState, remote: &RemoteApi) -> AvailabilityVerdict {
    let unavailable = |reason: &str, message: String| AvailabilityVerdict {
        condition: condition("False", reason, message),
        served: None,
    };
    if let Err((reason, message)) = find_backend(server, remote) {
        return unavailable(reason, message);
    }
    let mut failed = String::new();
    for _ in 0..TRIES {
        match ask(server, remote, &remote.path()).await {
            Ok(list) => {
                // Concurrently, so that a slow response for one does not delay the other.
                let (document, foreign) = futures::join!(document_of(server, remote), foreign_of(server, remote));
                let served =
                    RemoteDiscovery { resources: resources_of(&list), document: document.unwrap_or_default(), foreign };
                let condition = condition("True", "Passed", "all checks passed");
                return AvailabilityVerdict { condition, served: Some(served) };
            }
            Err(why) => failed = why,
        }
    }
    unavailable("FailedDiscoveryCheck", failed)
}

/// Checks that the Service exists and has endpoints.
fn find_backend(server: &ServerState, remote: &RemoteApi) -> Result<(), (&'static str, String)> {
    let registry = &server.config.registry;
    let namespace = remote.service.str_at("namespace");
    let name = remote.service.str_at("name");
    let port = remote.service.i64_at("port").unwrap_or(443);
    let Some(service) = registry.read("", "services", namespace, name) else {
        return Err(("ServiceNotFound", format!("service/{name} in {namespace:?} is not present")));
    };
    if !matches!(service.str_at("spec/type"), "" | "ClusterIP") {
        return Ok(());
    }
    let Some(found) = service.array_at("spec/ports").iter().find(|one| one.i64_at("port") == Some(port)) else {
        return Err(("ServicePortError", format!("service/{name} in {namespace:?} is not listening on port {port}")));
    };
    let port_name = found.str_at("name");
    if !pods::endpoints(registry, namespace, name, port_name).is_empty() {
        return Ok(());
    }
    let slices = registry.read_all("discovery.k8s.io", "endpointslices", namespace);
    let any = slices.iter().any(|slice| slice.attributes().label("kubernetes.io/service-name") == Some(name));
    Err(if any {
        let why = format!(
            "endpointslices for service/{name} in {namespace:?} have no addresses with port name {port_name:?}"
        );
        ("MissingEndpoints", why)
    } else {
        ("EndpointsNotFound", format!("cannot find endpointslices for service/{name} in {namespace:?}"))
    })
}

/// Sends a GET request and parses the response, which must be successful.
async fn ask(server: &ServerState, remote: &RemoteApi, path: &str) -> Result<Value, String> {
    let answer = fetch(server, remote, path, "").await?;
    if !answer.status.is_success() {
        let url = format!("https://{}{path}", remote.place());
        return Err(format!(
            "failing or missing response from {url}: bad status from {url}: {}",
            answer.status.as_u16()
        ));
    }
    Ok(apimachinery::tree::parse(&answer.body).unwrap_or_default())
}

/// Sends a GET request as an administrator. `known` is the entity tag of a cached response, which is still valid after
/// 304.
async fn fetch(server: &ServerState, remote: &RemoteApi, path: &str, known: &str) -> Result<BufferedResponse, String> {
    let url = format!("https://{}{path}", remote.place());
    let failed = |why: String| format!("failing or missing response from {url}: {why}");
    let client =
        server.aggregation.outbound.client(&remote.place(), &remote.trust).map_err(|error| error.to_string())?;
    let body = Empty::<Bytes>::new().map_err(|never| match never {}).boxed_unsync();
    let mut request = Request::get(&url).body(body).map_err(|error| error.to_string())?;
    let user = UserInfo {
        name: "system:kube-aggregator".to_owned(),
        groups: vec!["system:masters".to_owned()],
        ..UserInfo::default()
    };
    identify(request.headers_mut(), &user).map_err(|error| error.to_string())?;
    request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json"));
    if let Ok(tag) = HeaderValue::from_str(known)
        && !known.is_empty()
    {
        request.headers_mut().insert(IF_NONE_MATCH, tag);
    }
    let answer = async {
        let response = client.request(request).await.map_err(|error| go_text(&error))?;
        let status = response.status();
        let tag = response.headers().get(ETAG).and_then(|tag| tag.to_str().ok()).unwrap_or("").to_owned();
        let body = Limited::new(response.into_body(), ANSWER_MAX).collect().await.map_err(|error| error.to_string())?;
        Ok(BufferedResponse { status, tag, body: body.to_bytes() })
    };
    match tokio::time::timeout(TIMEOUT, answer).await {
        Ok(answer) => answer.map_err(failed),
        Err(_) => Err(format!("timed out waiting for {url}")),
    }
}

/// Fetches its OpenAPI v2 document. Keeps the previous one if that fails.
async fn foreign_of(server: &ServerState, remote: &RemoteApi) -> Option<Arc<AggregatedOpenApiSpec>> {
    let known = remote.foreign.clone();
    let tag = known.as_ref().map_or("", |known| known.tag.as_str());
    let answer = match fetch(server, remote, "/openapi/v2", tag).await {
        Ok(answer) if answer.status == StatusCode::NOT_FOUND => return None,
        Ok(answer) if answer.status == StatusCode::OK => answer,
        _ => return known,
    };
    // Without an entity tag, a hash of the text detects changes.
    let tag = if answer.tag.is_empty() { hex::encode(Sha256::digest(&answer.body)) } else { answer.tag };
    if known.as_ref().is_some_and(|known| known.tag == tag) {
        return known;
    }
    let read = AggregatedOpenApiSpec::read(&answer.body, tag, &remote.group, &remote.version);
    if read.is_none() {
        tracing::warn!(
            server = remote.name,
            "cannot read the OpenAPI v2 document of an aggregated server; leaving it out"
        );
    }
    read.map(Arc::new).or(known)
}

/// The URL of its OpenAPI v3 document, if there is one.
async fn document_of(server: &ServerState, remote: &RemoteApi) -> Option<String> {
    let index = ask(server, remote, "/openapi/v3").await.ok()?;
    let entry = index.get("paths")?.get(document_key(remote))?;
    Some(entry.get("serverRelativeURL")?.as_str()?.to_owned())
}

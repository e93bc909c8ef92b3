//! The `proxy` endpoints of pods, services and nodes, which forward requests to applications in the cluster.

use std::net::{IpAddr, SocketAddr};

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, GroupResource};
use http::header::{HOST, LOCATION};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use rand::seq::IndexedRandom as _;
use registry::VersionedResource;
use serde_json::Value;

use super::forward::{ForwardTarget, forward};
use super::rewrite::{self, ProxyTarget};
use crate::http::body::{RequestBody, ResponseBody};
use crate::http::respond::Response;
use crate::outbound::dial::{self, BoxStream};
use crate::outbound::pods::{self, PodDialer, PodEndpoint};
use crate::state::RequestContext;

/// The target in a proxy path: `[scheme:]name[:port]`.
struct ProxyPathTarget<'a> {
    https: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> ProxyPathTarget<'a> {
    /// `what` is the kind of target for errors: pod, service or node.
    fn parse(text: &'a str, what: &str) -> ApiResult<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match *parts.as_slice() {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme @ ("" | "http" | "https"), name, port] => (scheme, name, port),
            _ => ("", "", ""),
        };
        if name.is_empty() {
            return Err(ApiError::bad_request(format!("invalid {what} request {text:?}")));
        }
        Ok(Self { https: scheme == "https", name, port })
    }
}

/// Redirects to the path with a trailing slash, so that relative links work.
fn slash_redirect(context: &RequestContext<'_>) -> Option<Response> {
    let path = context.info.path;
    let reads = matches!(context.parts.method, Method::GET | Method::HEAD);
    if !reads
        || !context.info.rest.is_empty()
        || path.ends_with('/')
        || context.upgrade.lock().is_some() && upgrades(context)
    {
        return None;
    }
    let query = context.parts.uri.query().map(|q| format!("?{q}")).unwrap_or_default();
    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(LOCATION, HeaderValue::from_bytes(format!("{path}/{query}").as_bytes()).ok()?);
    Some(response)
}

fn upgrades(context: &RequestContext<'_>) -> bool {
    context.headers().contains_key(http::header::UPGRADE)
}

/// The path and query for the target.
fn inner_path(context: &RequestContext<'_>) -> String {
    let query = context.parts.uri.query().map(|q| format!("?{q}")).unwrap_or_default();
    format!("/{}{query}", context.info.rest)
}

pub async fn pod(context: &RequestContext<'_>, found: VersionedResource<'_>, body: RequestBody) -> ApiResult<Response> {
    let target = ProxyPathTarget::parse(&context.info.name, "pod")?;
    if let Some(redirect) = slash_redirect(context) {
        return Ok(redirect);
    }
    let pod = context.registry().get(found.resource, &context.info.namespace, target.name)?.decode();
    let address: IpAddr =
        pod.str_at("status/podIP").parse().map_err(|_| ApiError::bad_request("address not allowed"))?;
    let port = if target.port.is_empty() { Some(first_port(&pod, target.https)) } else { target.port.parse().ok() };
    let port = port.ok_or_else(|| ApiError::bad_request(format!("invalid port {:?}", target.port)))?;
    let node = pod.str_at("spec/nodeName");
    to(context, &PodEndpoint { address, port, node: node.to_owned() }, target.https, body).await
}

/// The first port of the pod, or the default of the protocol.
fn first_port(pod: &Value, https: bool) -> u16 {
    let ports = pod.array_at("spec/containers").iter().flat_map(|c| c.array_at("ports"));
    let first = ports.filter_map(|p| p.i64_at("containerPort")).find_map(|p| u16::try_from(p).ok());
    first.unwrap_or(if https { 443 } else { 80 })
}

async fn to(
    context: &RequestContext<'_>,
    endpoint: &PodEndpoint,
    https: bool,
    body: RequestBody,
) -> ApiResult<Response> {
    let server = context.server;
    let pods = PodDialer {
        registry: context.registry(),
        kubelets: &server.config.kubelets,
        on_their_network: server.config.on_pod_network,
    };
    let stream = pods.connect(endpoint).await?;
    pass(context, stream, SocketAddr::new(endpoint.address, endpoint.port), https, body).await
}

/// Forwards the request over a connection to `target`.
async fn pass(
    context: &RequestContext<'_>,
    stream: BoxStream,
    target: SocketAddr,
    https: bool,
    body: RequestBody,
) -> ApiResult<Response> {
    let stream = if https { dial::tls(stream, target.ip()).await? } else { stream };
    let target = target.to_string();
    // Like upstream, tells the target the original URI, which it may use in links.
    let uri = &context.parts.uri;
    let asked = context.headers().get(HOST).and_then(|host| host.to_str().ok());
    let asked = asked.or_else(|| uri.authority().map(Authority::as_str)).unwrap_or(&target);
    let forward_target =
        ForwardTarget { stream, host: asked, path: &inner_path(context), upgrades: true, headers: HeaderMap::new() };
    let answer = forward(context, forward_target, body).await?;
    rewrite::answer(answer, &ProxyTarget { prefix: prefix(context), target: &target, asked }).await
}

/// The path of the proxy endpoint, escaped for use in a page.
fn prefix(context: &RequestContext<'_>) -> String {
    let info = &context.info;
    let own = &info.path[..info.path.len() - info.rest.len()];
    own.trim_end_matches('/').replace('"', "%22").replace('\'', "%27").replace('&', "%26")
}

pub async fn service(context: &RequestContext<'_>, body: RequestBody) -> ApiResult<Response> {
    let target = ProxyPathTarget::parse(&context.info.name, "service")?;
    if let Some(redirect) = slash_redirect(context) {
        return Ok(redirect);
    }
    let namespace = &*context.info.namespace;
    let services = GroupResource::new("", "services");
    let service = context.registry().read("", "services", namespace, target.name);
    let service = service.ok_or_else(|| ApiError::not_found(&services, target.name))?;
    let port_name = port_name(&service, target.port)?;
    let endpoints = pods::endpoints(context.registry(), namespace, target.name, &port_name);
    let chosen = endpoints.choose(&mut rand::rng()).cloned();
    let chosen = chosen.ok_or_else(|| {
        ApiError::service_unavailable(format!("no endpoints available for service {:?}", target.name))
    })?;
    to(context, &chosen, target.https, body).await
}

/// The name of the requested port, which is given by name or number. It may be omitted if there is only one.
fn port_name(service: &Value, asked: &str) -> ApiResult<String> {
    let ports = service.array_at("spec/ports");
    let found = ports.iter().find(|port| {
        asked.is_empty() || port.str_at("name") == asked || port.i64_at("port").is_some_and(|n| n.to_string() == asked)
    });
    let missing =
        || ApiError::service_unavailable(format!("no service port {asked:?} found for service {:?}", service.name()));
    found.map(|port| port.str_at("name").to_owned()).ok_or_else(missing)
}

/// The kubelet of a node, or another port of the node.
pub async fn node(
    context: &RequestContext<'_>,
    found: VersionedResource<'_>,
    body: RequestBody,
) -> ApiResult<Response> {
    let target = ProxyPathTarget::parse(&context.info.name, "node")?;
    if let Some(redirect) = slash_redirect(context) {
        return Ok(redirect);
    }
    let node = context.registry().get(found.resource, "", target.name)?.decode();
    if target.port.is_empty() || target.port == dial::kubelet_port(&node).to_string() {
        let stream = context.server.config.kubelets.dial(&node).await?;
        let forward_target = ForwardTarget {
            stream,
            host: target.name,
            path: &inner_path(context),
            upgrades: true,
            headers: HeaderMap::new(),
        };
        let answer = forward(context, forward_target, body).await?;
        let place = ProxyTarget { prefix: prefix(context), target: target.name, asked: target.name };
        return rewrite::answer(answer, &place).await;
    }
    let port = target.port.parse().map_err(|_| ApiError::bad_request(format!("invalid port {:?}", target.port)))?;
    let address = dial::of_node(&node, port).await?;
    if context.server.config.kubelets.is_remote(&node) {
        return to(context, &PodEndpoint { address, port, node: target.name.to_owned() }, target.https, body).await;
    }
    pass(context, dial::plain(address, port).await?, SocketAddr::new(address, port), target.https, body).await
}

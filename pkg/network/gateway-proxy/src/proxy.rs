//! Handles a request: finds its route, sends it to an endpoint and passes the response on.

mod forwarding;
mod guarding;
mod rerouting;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use component_base::Shutdown;
use http::header::{CONNECTION, HOST, HeaderMap, LOCATION, SET_COOKIE, UPGRADE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use reachability::Peers;

use self::forwarding::Destination;
use self::rerouting::SnippetEffects;
use crate::ACME_CHALLENGE;
use crate::affinity::endpoint_for_key;
use crate::backend::BackendProtocol;
use crate::client_limits::RequestPermit;
use crate::dialer::SourceIdentity;
use crate::filters::Redirect;
use crate::filters::cors::is_preflight;
use crate::from_agents::AgentGate;
use crate::headers::{is_grpc, remove_hop_by_hop, wanted_upgrade};
use crate::origin::ClientConnection;
use crate::refusal::RequestRefusal;
use crate::request_body::{BodyIdleTimer, RequestBody};
use crate::response_body::ResponseBody;
use crate::routes::{MatchedRule, PassthroughHosts, Routes};
use crate::rule::{Rule, WeightedBackend};
use crate::site::ListenerAddress;
use crate::table::host_name;
use crate::target::{AMBIGUOUS_PATH, host_of, leads_upwards, normalize, with_merged_slashes};
use crate::transport::BackendTransport;
use crate::trusted_proxies::TrustedProxies;
use crate::variables::RequestVariables;

/// How long a client may pause within a body. Streams of gRPC have no such limit.
const BODY_SILENCE_MAX: Duration = Duration::from_secs(60);

/// What is known about a request besides its rule.
struct RequestInfo<'a> {
    host: Option<&'a HeaderValue>,
    /// The host without its port.
    name: &'a str,
    /// The length of the matched part of the path.
    prefix: usize,
    origin: &'a ClientConnection,
    /// The origin for address lists and limits. As in Traefik, the proxies in its values do not count for them.
    visitor: &'a ClientConnection,
    snippets: Option<&'a SnippetEffects>,
    /// Whether a request for a route with a guard has come without TLS, although its host has a certificate.
    could_use_tls: bool,
}

impl RequestInfo<'_> {
    fn host_text(&self) -> &str {
        self.host.and_then(|host| host.to_str().ok()).unwrap_or_default()
    }

    fn variables<'a>(&'a self, request: &'a Parts, rule: &'a Rule) -> RequestVariables<'a> {
        let host = self.host_text();
        RequestVariables { origin: self.origin, host, name: self.name, request, route: &rule.variables, pattern: None }
    }

    /// Applies the rewrites of an Ingress and the filters of a route.
    fn change(&self, request: &mut Parts, rule: &Rule, target: &WeightedBackend) -> Result<(), RequestRefusal> {
        let mut rewritten = rule.rewrites.evaluate(&self.variables(request, rule))?;
        if let Some(effects) = self.snippets {
            effects.headers.change_request(&mut request.headers);
            if effects.keeps_target {
                rewritten.target = None;
            }
        }
        rewritten.apply(request);
        for filters in [&rule.filters, &target.filters] {
            filters.change(request, self.prefix);
        }
        // A rewrite of `/a(.*)` to `/b/$1` must not lead `/a../c` out of `/b`.
        let is_rewritten = rule.rewrites.target.is_some() || rule.filters.path.is_some();
        if is_rewritten && leads_upwards(request.uri.path()) { Err(AMBIGUOUS_PATH) } else { Ok(()) }
    }
}

/// What belongs to any response of a route, whoever makes it.
#[derive(Default)]
struct ResponseAdditions {
    /// Those of an authentication service and of an affinity.
    cookies: HeaderMap,
    permit: Option<RequestPermit>,
}

type Outcome = Result<Response<ResponseBody>, RequestRefusal>;

pub struct Proxy {
    pub identity: Arc<SourceIdentity>,
    pub trusted_proxies: TrustedProxies,
    /// Takes the connections that other nodes forward.
    pub agents: Option<AgentGate>,
    routes: ArcSwap<Routes>,
    /// `TOKEN.THUMBPRINT` by host.
    challenge_answers: parking_lot::RwLock<BTreeMap<String, String>>,
    transport: Arc<BackendTransport>,
    peers: Peers,
    is_leaving: AtomicBool,
    shutdown: Shutdown,
}

impl Proxy {
    pub fn new(
        peers: Peers,
        identity: Arc<SourceIdentity>,
        trusted_proxies: TrustedProxies,
        shutdown: Shutdown,
    ) -> Self {
        Self {
            routes: ArcSwap::default(),
            challenge_answers: parking_lot::RwLock::default(),
            transport: Arc::new(BackendTransport::new(identity.clone())),
            identity,
            trusted_proxies,
            agents: None,
            peers,
            is_leaving: AtomicBool::new(false),
            shutdown,
        }
    }

    /// Ends each HTTP/1 connection with its next response. Closing one between two requests could lose the second.
    pub fn send_clients_away(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Replaces all routes. Requests that have their route are not affected.
    pub fn set_routes(&self, routes: Routes) {
        self.routes.store(Arc::new(routes));
    }

    pub fn set_challenge_answers(&self, answers: BTreeMap<String, String>) {
        *self.challenge_answers.write() = answers;
    }

    /// Other tokens belong to the routes, such as those of cert-manager's solver.
    fn answer_challenge(&self, host: &str, path: &str) -> Option<Response<ResponseBody>> {
        let token = path.strip_prefix(ACME_CHALLENGE)?;
        let answers = self.challenge_answers.read();
        let answer = answers.get(host).filter(|answer| answer.split('.').next() == Some(token))?;
        Some(Response::new(Bytes::from(answer.clone()).into()))
    }

    /// `None` if the site passes no TLS connection through.
    pub fn passthrough_hosts(&self, site: &ListenerAddress) -> Option<Arc<PassthroughHosts>> {
        let routes = self.routes.load();
        Some(&routes.sites.get(site)?.passthrough).filter(|hosts| !hosts.is_empty()).cloned()
    }

    pub async fn handle(&self, request: Request<Incoming>, origin: &ClientConnection) -> Response<ResponseBody> {
        let is_head = component_base::http::needs_empty_body(&request);
        let is_grpc = is_grpc(request.headers());
        let is_http1 = request.version() < Version::HTTP_2;
        let outcome = self.respond(request, origin, is_grpc).await;
        let mut response = outcome.unwrap_or_else(|refusal| refusal.response(is_grpc));
        let is_agent_leaving = origin.agent_departure.as_ref().is_some_and(Shutdown::is_triggered);
        if is_http1 && (is_agent_leaving || self.is_leaving.load(Ordering::Relaxed)) {
            response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        }
        if is_head { response.map(|_| ResponseBody::default()) } else { response }
    }

    async fn respond(&self, mut request: Request<Incoming>, connection: &ClientConnection, is_grpc: bool) -> Outcome {
        let started = Instant::now();
        if request.method() == Method::CONNECT {
            return Err(RequestRefusal(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported"));
        }
        let host = host_of(&request)?;
        let merged = with_merged_slashes(request.uri());
        normalize(request.uri_mut())?;
        let routes = self.routes.load();
        let seen_by = |proxies: &TrustedProxies| proxies.origin(connection, host.as_ref(), request.headers());
        let visitor = &*seen_by(&self.trusted_proxies)?;
        let forwarded = routes.trusted_proxies.as_ref().map(seen_by).transpose()?;
        let origin = forwarded.as_deref().unwrap_or(visitor);
        let name = host_name(host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or_default());
        if let Some(answer) = self.answer_challenge(&name, request.uri().path()) {
            return Ok(answer);
        }
        let is_redirected = !origin.is_tls && routes.redirecting_port == Some(origin.site.port);
        let is_challenge = |path: &str| path.starts_with(ACME_CHALLENGE) && !leads_upwards(path);
        if is_redirected && !is_challenge(request.uri().path()) {
            // As in Traefik. After a 301, a client would repeat any other request as a GET.
            let is_get = request.method() == Method::GET;
            let status = if is_get { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
            return redirected_to_https(status, &name, merged.as_ref().unwrap_or(request.uri()), origin);
        }
        // Traefik merges slashes before it looks for a route, and the backend gets that path.
        let is_for_traefik = |uri: &Uri| routes.is_for_traefik(origin, &name, uri.path(), &request);
        if let Some(merged) = merged.filter(|merged| is_for_traefik(merged) || is_for_traefik(request.uri())) {
            *request.uri_mut() = merged;
        }
        let mut found = routes.find(origin, &name, &request)?;
        let mut asked = RequestInfo {
            host: host.as_ref(),
            name: &name,
            prefix: 0,
            origin,
            visitor,
            snippets: None,
            could_use_tls: false,
        };
        let mut effects = None;
        if found.rule.snippets.is_some() {
            let followed = rerouting::follow(&routes, request, &mut found, &asked);
            (request, effects) = (followed.0, Some(followed.1));
        }
        asked.could_use_tls = !origin.is_tls && found.rule.guard.is_some() && routes.certificates.is_certified(&name);
        drop(routes);
        let MatchedRule { rule, prefix, owner } = found;
        if rule.peer_ranges.as_ref().is_some_and(|ranges| !ranges.admit(connection)) {
            return Err(RequestRefusal::WRONG_ADDRESS);
        }

        let answer = effects.as_mut().and_then(|effects| effects.answer.take());
        asked.prefix = prefix;
        asked.snippets = effects.as_deref();
        let cors = rule.cors.as_ref().map(|cors| (cors, cors.allowed_origin(request.headers())));
        let of_filter = rule.filters.cors.as_ref().map(|cors| cors.response_changes(request.headers()));
        let mut additions = ResponseAdditions::default();
        let served = match answer {
            Some(answer) => answer,
            None if of_filter.is_some() && is_preflight(&request) => Ok(Response::default()),
            None => self.serve(request, &rule, asked, &mut additions).await,
        };

        let mut response = served.unwrap_or_else(|refusal| refusal.response(is_grpc));
        if let Some(changes) = of_filter {
            changes.apply(response.headers_mut());
        }
        for (name, value) in &additions.cookies {
            response.headers_mut().append(name, value.clone());
        }
        if let Some((cors, allowed_origin)) = cors {
            cors.add_headers(allowed_origin, response.headers_mut());
        }
        if let Some(effects) = &effects {
            effects.headers.change_response(&mut response);
        }
        owner.metrics.record(response.status(), started.elapsed());
        Ok(match additions.permit {
            Some(_permit) => response.map(|body| ResponseBody::Counted { body: Box::new(body), _permit }),
            None => response,
        })
    }

    async fn serve(
        &self,
        mut request: Request<Incoming>,
        rule: &Rule,
        asked: RequestInfo<'_>,
        additions: &mut ResponseAdditions,
    ) -> Outcome {
        let RequestInfo { host, name, prefix, origin, .. } = asked;
        if let Some(redirect) = &rule.filters.redirect {
            return redirected(redirect.status, redirect.location(name, request.uri(), prefix, origin));
        }
        let Some(target) = rule.next_target() else {
            return Err(RequestRefusal(StatusCode::INTERNAL_SERVER_ERROR, "the route has no backend"));
        };
        if let Some(redirect) = &target.filters.redirect {
            return redirected(redirect.status, redirect.location(name, request.uri(), prefix, origin));
        }
        let Some(backend) = &target.backend else {
            return Err(RequestRefusal(StatusCode::INTERNAL_SERVER_ERROR, "the route's backend is invalid"));
        };
        let upgrade = wanted_upgrade(request.headers(), request.version());
        let client = upgrade.is_some().then(|| hyper::upgrade::on(&mut request));
        let (mut parts, body) = request.into_parts();
        // The other extension is the spelling of the header names.
        parts.extensions.remove::<OnUpgrade>();
        rule.dialect.rewrite_headers(&mut parts.headers, host, origin, &self.identity.node);
        if let Some(host) = host {
            parts.headers.insert(HOST, host.clone());
        }
        if let Some(guard) = &rule.guard {
            if let Some(response) = guarding::screen(guard, rule, &parts, &asked, additions)? {
                return Ok(response);
            }
            if guard.needs_requests() {
                match Box::pin(self.authenticate(guard, rule, &mut parts, &asked)).await? {
                    ControlFlow::Break(response) => return Ok(response),
                    ControlFlow::Continue(headers) => additions.cookies = headers,
                }
            }
        }
        if let Some((status, location)) = rule.rewrites.redirect(&asked.variables(&parts, rule)) {
            return redirected(status, location);
        }
        if rule.hides_host {
            parts.headers.remove(HOST);
        }
        let hash_key = rule.hash_key.as_ref().map(|key| key.text(&asked.variables(&parts, rule)));
        asked.change(&mut parts, rule, target)?;
        if rule.limits.body_size.is_some_and(|limit| body.size_hint().lower() > limit) {
            return Err(RequestRefusal::TOO_LARGE);
        }
        let mut destination = Destination::choose(rule, backend, &parts);
        if let Some(key) = hash_key {
            destination.pinned = endpoint_for_key(&key, destination.backend);
        }
        let is_stream =
            matches!(destination.backend.endpoints().protocol, BackendProtocol::Http2 | BackendProtocol::Http2Tls);
        let body = RequestBody::new(body, rule.limits.body_size, (!is_stream).then_some(BODY_SILENCE_MAX));
        if let Some(protocol) = upgrade {
            parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(UPGRADE, protocol);
        } else {
            self.mirror(rule.filters.mirrors.iter().chain(&target.filters.mirrors), &parts, &body);
        }
        let forwarded = pin!(self.forward(destination, &parts, body, rule));
        let (response, endpoint) = match rule.request_limit {
            None => forwarded.await?,
            Some(limit) => tokio::time::timeout(limit, forwarded).await.unwrap_or(Err(RequestRefusal::SLOW))?,
        };
        let affinity = rule.affinity.as_ref().filter(|_| destination.pinned != Some(endpoint));
        if let Some(cookie) = affinity.and_then(|affinity| affinity.cookie_for(endpoint, origin.is_tls)) {
            additions.cookies.append(SET_COOKIE, cookie);
        }
        let mut response = self.pass_on(response, client, additions)?;
        for filters in [&rule.filters, &target.filters] {
            filters.response_headers.apply(response.headers_mut());
        }
        if rule.limits.read.is_some() {
            response = response.map(|body| ResponseBody::Watched(Box::new(body), BodyIdleTimer::new(rule.limits.read)));
        }
        Ok(response)
    }

    /// Prepares a backend's response for the client. `client` is its connection if it wants another protocol.
    fn pass_on(
        &self,
        mut response: Response<ResponseBody>,
        client: Option<OnUpgrade>,
        additions: &mut ResponseAdditions,
    ) -> Outcome {
        // The version is that of each connection, not of the message.
        *response.version_mut() = Version::HTTP_11;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            remove_hop_by_hop(response.headers_mut());
            return Ok(response);
        }
        let Some(client) = client else {
            let text = "the endpoint switched to another protocol without request";
            return Err(RequestRefusal(StatusCode::BAD_GATEWAY, text));
        };
        let backend = hyper::upgrade::on(&mut response);
        let shutdown = self.shutdown.clone();
        let permit = additions.permit.take();
        self.shutdown.spawn(async move {
            let _permit = permit;
            let Ok((client, backend)) = tokio::try_join!(client, backend) else { return };
            let mut client = TokioIo::new(client);
            let mut backend = TokioIo::new(backend);
            shutdown.race(tokio::io::copy_bidirectional(&mut client, &mut backend)).await;
        });
        Ok(response)
    }
}

fn redirected_to_https(status: StatusCode, host: &str, uri: &Uri, origin: &ClientConnection) -> Outcome {
    let redirect = Redirect { status, scheme: Some("https".to_owned()), host: None, port: None, path: None };
    redirected(status, redirect.location(host, uri, 0, origin))
}

fn redirected(status: StatusCode, location: String) -> Outcome {
    let mut headers = HeaderMap::new();
    let location = HeaderValue::try_from(location.into_bytes());
    headers.insert(LOCATION, location.map_err(|_| RequestRefusal(StatusCode::BAD_REQUEST, "the host is not valid"))?);
    let mut response = Response::new(ResponseBody::default());
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    Ok(response)
}

//! Handles a request: finds its route, sends it to an endpoint and passes the response on.

mod guarding;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use component_base::Shutdown;
use http::header::{CONNECTION, HOST, HeaderMap, LOCATION, UPGRADE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use reachability::Peers;

use crate::backend::{Backend, BackendProtocol};
use crate::body::{BodyIdleTimer, RequestBody, ResponseBody};
use crate::dialer::{CONNECT_LIMIT, Dialer, SourceIdentity};
use crate::filters::Mirror;
use crate::headers::{is_grpc, remove_hop_by_hop, rewrite, wanted_upgrade};
use crate::origin::ClientConnection;
use crate::refusal::RequestRefusal;
use crate::routes::{MatchedRule, Routes};
use crate::rule::{Rule, WeightedBackend, part_of};
use crate::table::host_name;
use crate::target::{AMBIGUOUS_PATH, host_of, leads_upwards, normalize};
use crate::transport::{BackendTransport, RESPONSE_LIMIT, SendError};
use crate::trusted_proxies::TrustedProxies;
use crate::variables::RequestVariables;

/// How often a request is sent at most, each time to the next endpoint.
const ATTEMPTS_MAX: usize = 3;
/// The time for a copy of a request, whose response nobody reads.
const MIRROR_LIMIT: Duration = Duration::from_secs(60);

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
}

impl RequestInfo<'_> {
    fn variables<'a>(&'a self, request: &'a Parts, rule: &'a Rule) -> RequestVariables<'a> {
        let host = self.host.and_then(|host| host.to_str().ok()).unwrap_or_default();
        RequestVariables { origin: self.origin, host, name: self.name, request, route: &rule.variables }
    }

    /// Applies the rewrites of an Ingress and the filters of a route.
    fn change(&self, request: &mut Parts, rule: &Rule, target: &WeightedBackend) -> Result<(), RequestRefusal> {
        rule.rewrites.evaluate(&self.variables(request, rule))?.apply(request);
        for filters in [&rule.filters, &target.filters] {
            filters.change(request, self.prefix);
        }
        // A rewrite of `/a(.*)` to `/b/$1` must not lead `/a../c` out of `/b`.
        let is_rewritten = rule.rewrites.target.is_some() || rule.filters.path.is_some();
        if is_rewritten && leads_upwards(request.uri.path()) { Err(AMBIGUOUS_PATH) } else { Ok(()) }
    }
}

type Outcome = Result<Response<ResponseBody>, RequestRefusal>;

pub struct Proxy {
    pub identity: Arc<SourceIdentity>,
    pub trusted_proxies: TrustedProxies,
    routes: ArcSwap<Routes>,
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
            transport: Arc::new(BackendTransport::new(Dialer::Endpoints(identity.clone()))),
            identity,
            trusted_proxies,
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

    pub async fn handle(&self, request: Request<Incoming>, origin: &ClientConnection) -> Response<ResponseBody> {
        let is_head = component_base::http::needs_empty_body(&request);
        let response = self.respond(request, origin).await;
        if is_head { response.map(|_| ResponseBody::default()) } else { response }
    }

    async fn respond(&self, mut request: Request<Incoming>, origin: &ClientConnection) -> Response<ResponseBody> {
        let started = Instant::now();
        let is_grpc = is_grpc(request.headers());
        if request.method() == Method::CONNECT {
            return RequestRefusal(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported").response(is_grpc);
        }
        let host = match host_of(&request).and_then(|host| normalize(request.uri_mut()).map(|()| host)) {
            Ok(host) => host,
            Err(refusal) => return refusal.response(is_grpc),
        };
        let origin = &match self.trusted_proxies.origin(origin, host.as_ref(), request.headers()) {
            Ok(origin) => origin,
            Err(refusal) => return refusal.response(is_grpc),
        };
        let name = host_name(host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or_default());
        let found = self.routes.load().find(origin, &name, &request);
        let MatchedRule { rule, prefix, metrics } = match found {
            Ok(found) => found,
            Err(refusal) => return refusal.response(is_grpc),
        };
        let asked = RequestInfo { host: host.as_ref(), name: &name, prefix, origin };
        let is_http1 = request.version() < Version::HTTP_2;
        let mut cookies = HeaderMap::new();
        let served = self.serve(request, &rule, asked, &mut cookies).await;
        let mut response = served.unwrap_or_else(|refusal| refusal.response(is_grpc));
        for (name, value) in &cookies {
            response.headers_mut().append(name, value.clone());
        }
        if is_http1 && self.is_leaving.load(Ordering::Relaxed) {
            response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        }
        metrics.record(response.status(), started.elapsed());
        response
    }

    /// `cookies` receives those of an authentication service, which belong into any response.
    async fn serve(
        &self,
        mut request: Request<Incoming>,
        rule: &Rule,
        asked: RequestInfo<'_>,
        cookies: &mut HeaderMap,
    ) -> Outcome {
        let RequestInfo { host, name, prefix, origin } = asked;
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
        rewrite(&mut parts.headers, host, origin);
        if let Some(host) = host {
            parts.headers.insert(HOST, host.clone());
        }
        if let Some(guard) = &rule.guard {
            match Box::pin(self.guard(guard, rule, &mut parts, &asked)).await? {
                ControlFlow::Break(response) => return Ok(response),
                ControlFlow::Continue(headers) => *cookies = headers,
            }
        }
        if let Some((status, location)) = rule.rewrites.redirect(&asked.variables(&parts, rule)) {
            return redirected(status, location);
        }
        asked.change(&mut parts, rule, target)?;
        if rule.limits.body_size.is_some_and(|limit| body.size_hint().lower() > limit) {
            return Err(RequestRefusal::TOO_LARGE);
        }
        let is_stream = matches!(backend.endpoints().protocol, BackendProtocol::Http2 | BackendProtocol::Http2Tls);
        let body = RequestBody::new(body, rule.limits.body_size, (!is_stream).then_some(BODY_SILENCE_MAX));
        if let Some(protocol) = upgrade {
            parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(UPGRADE, protocol);
        } else {
            self.mirror(rule.filters.mirrors.iter().chain(&target.filters.mirrors), &parts, &body);
        }
        let forwarded = self.forward(backend, parts, body, rule);
        let response = match rule.request_limit {
            None => forwarded.await?,
            Some(limit) => tokio::time::timeout(limit, forwarded).await.unwrap_or(Err(RequestRefusal::SLOW))?,
        };
        let mut response = self.pass_on(response, client)?;
        for filters in [&rule.filters, &target.filters] {
            filters.response_headers.apply(response.headers_mut());
        }
        if rule.limits.read.is_some() {
            response = response.map(|body| ResponseBody::Watched(Box::new(body), BodyIdleTimer::new(rule.limits.read)));
        }
        Ok(response)
    }

    /// Sends a request to an endpoint, and to another if the first cannot have processed it.
    async fn forward(&self, backend: &Backend, parts: Parts, body: RequestBody, rule: &Rule) -> Outcome {
        backend.refresh().await;
        let limit = rule.attempt_limit.unwrap_or(RESPONSE_LIMIT);
        let limits = rule.limits;
        let first = backend.next();
        let may_repeat = parts.method.is_idempotent();
        let mut outcome = RequestRefusal(StatusCode::SERVICE_UNAVAILABLE, "no endpoint of the Service is ready");
        let mut tried = Vec::new();
        let mut unreachable = self.peers.subscribe();
        while tried.len() < ATTEMPTS_MAX {
            // Read each time: a pod that has just gone is not tried again.
            let endpoints = backend.endpoints();
            let Some(address) = endpoints.choose(first, &tried, &unreachable.borrow()) else { break };
            let request = Request::from_parts(parts.clone(), body.clone());
            let sending =
                CONNECT_LIMIT.scope(limits.connect, self.transport.send(address, endpoints.protocol, request, limit));
            let error = tokio::select! {
                biased;
                sent = sending => match sent {
                    Ok(response) => return Ok(response),
                    Err(error) => error,
                },
                () = body.until_overdue(limits.send, limits.read) => SendError::Slow,
                // An open connection to a dead machine would stay silent for many minutes.
                Ok(_) = unreachable.wait_for(|nodes| endpoints.is_avoided(address, nodes)) => {
                    SendError::Interrupted("its node cannot be reached".into())
                }
            };
            body.fault().map_or(Ok(()), Err)?;
            tried.push(address);
            if client::should_log(("endpoint", address, std::mem::discriminant(&error))) {
                tracing::warn!(%address, node = endpoints.nodes.get(&address), %error, "an endpoint did not respond");
            }
            outcome = match error {
                SendError::Slow => RequestRefusal::SLOW,
                _ => RequestRefusal(StatusCode::BAD_GATEWAY, "the endpoint did not respond"),
            };
            let is_unseen = matches!(error, SendError::Unreachable(_));
            let is_harmless = matches!(error, SendError::Interrupted(_)) && may_repeat;
            if body.is_started() || !(is_unseen || is_harmless) {
                break;
            }
        }
        Err(outcome)
    }

    /// Sends copies of the request and drops their responses.
    fn mirror<'a>(&self, mirrors: impl Iterator<Item = &'a Mirror>, parts: &Parts, body: &RequestBody) {
        for Mirror { backend, share: (wanted, of) } in mirrors {
            let endpoints = backend.endpoints();
            let Some(address) = endpoints.choose(backend.next(), &[], &self.peers.unreachable()) else { continue };
            if part_of(*of).is_none_or(|place| place >= *wanted) {
                continue;
            }
            let transport = self.transport.clone();
            let shutdown = self.shutdown.clone();
            let request = Request::from_parts(parts.clone(), body.copied());
            self.shutdown.spawn(async move {
                let sending = async {
                    let response = transport.send(address, endpoints.protocol, request, MIRROR_LIMIT).await?;
                    let mut body = response.into_body();
                    // Reading to the end lets the connection be used again.
                    while let Some(Ok(_)) = body.frame().await {}
                    Ok::<_, SendError>(())
                };
                if let Some(Ok(Err(error))) = shutdown.race(tokio::time::timeout(MIRROR_LIMIT, sending)).await {
                    tracing::debug!(%address, %error, "a copy of a request was not delivered");
                }
            });
        }
    }

    /// Prepares a backend's response for the client. `client` is its connection if it wants another protocol.
    fn pass_on(&self, mut response: Response<ResponseBody>, client: Option<OnUpgrade>) -> Outcome {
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
        self.shutdown.spawn(async move {
            let Ok((client, backend)) = tokio::try_join!(client, backend) else { return };
            let mut client = TokioIo::new(client);
            let mut backend = TokioIo::new(backend);
            shutdown.race(tokio::io::copy_bidirectional(&mut client, &mut backend)).await;
        });
        Ok(response)
    }
}

fn redirected(status: StatusCode, location: String) -> Outcome {
    let mut headers = HeaderMap::new();
    let location = HeaderValue::try_from(location);
    headers.insert(LOCATION, location.map_err(|_| RequestRefusal(StatusCode::BAD_REQUEST, "the host is not valid"))?);
    let mut response = Response::new(ResponseBody::default());
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    Ok(response)
}

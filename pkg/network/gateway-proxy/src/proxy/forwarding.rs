//! Sends a request, or a whole connection, to an endpoint.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use tokio::net::TcpStream;

use super::Proxy;
use crate::backend::Backend;
use crate::dialer::{CONNECT_LIMIT, Dialer};
use crate::filters::Mirror;
use crate::origin::ClientConnection;
use crate::refusal::RequestRefusal;
use crate::request_body::RequestBody;
use crate::response_body::ResponseBody;
use crate::rule::Rule;
use crate::shares::part_of;
use crate::transport::{RESPONSE_LIMIT, SendError};

/// How often a request is sent at most, each time to the next endpoint.
const ATTEMPTS_MAX: usize = 3;
/// The time for a copy of a request, whose response nobody reads.
const MIRROR_LIMIT: Duration = Duration::from_secs(60);

/// A backend, and the endpoint that the client's cookie names.
#[derive(Clone, Copy)]
pub(super) struct Destination<'a> {
    pub backend: &'a Backend,
    pub pinned: Option<SocketAddr>,
}

impl<'a> Destination<'a> {
    pub fn any_of(backend: &'a Backend) -> Self {
        Self { backend, pinned: None }
    }

    /// A client with a cookie stays where it is. Others may go to the canary.
    pub fn choose(rule: &'a Rule, main: &'a Arc<Backend>, request: &Parts) -> Self {
        let mut backends = [main].into_iter().chain(rule.canary.as_ref().map(|canary| &canary.backend));
        let pinned = rule.affinity.as_ref().and_then(|affinity| {
            backends
                .find_map(|backend| Some(Self { backend, pinned: Some(affinity.pinned(&request.headers, backend)?) }))
        });
        pinned.unwrap_or_else(|| {
            let canary = rule.canary.as_ref().filter(|canary| canary.takes(&request.headers));
            Self::any_of(canary.map_or(main, |canary| &canary.backend))
        })
    }
}

impl Proxy {
    /// Sends a request to an endpoint, and to another if the first cannot have processed it. Returns the one that responded.
    pub(super) async fn forward(
        &self,
        Destination { backend, pinned }: Destination<'_>,
        parts: &Parts,
        body: RequestBody,
        rule: &Rule,
    ) -> Result<(Response<ResponseBody>, SocketAddr), RequestRefusal> {
        backend.refresh().await;
        let limit = rule.attempt_limit.unwrap_or(RESPONSE_LIMIT);
        let limits = &rule.limits;
        let connect_limit = limits.connect.unwrap_or(CONNECT_LIMIT);
        let first = if pinned.is_some() { 0 } else { backend.next() };
        let may_repeat = parts.method.is_idempotent();
        let mut outcome = RequestRefusal(StatusCode::SERVICE_UNAVAILABLE, "no endpoint of the Service is ready");
        let mut tried = Vec::new();
        let mut unreachable = self.peers.subscribe();
        while tried.len() < ATTEMPTS_MAX {
            // Read each time: a pod that has just gone is not tried again.
            let endpoints = backend.endpoints();
            let kept = pinned.filter(|pod| {
                tried.is_empty() && endpoints.permits(*pod) && !endpoints.is_avoided(*pod, &unreachable.borrow())
            });
            let Some(address) = kept.or_else(|| endpoints.choose(first, &tried, &unreachable.borrow())) else { break };
            let request = || Request::from_parts(parts.clone(), body.clone());
            let error = tokio::select! {
                biased;
                sent = self.transport.send(address, endpoints.protocol, request(), connect_limit) => match sent {
                    Ok(response) => return Ok((response, address)),
                    Err(error) => error,
                },
                () = tokio::time::sleep(limit) => SendError::Slow,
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
    pub(super) fn mirror<'a>(&self, mirrors: impl Iterator<Item = &'a Mirror>, parts: &Parts, body: &RequestBody) {
        static TURN: AtomicU32 = AtomicU32::new(0);
        for Mirror { backend, share: (wanted, of) } in mirrors {
            let endpoints = backend.endpoints();
            let Some(address) = endpoints.choose(backend.next(), &[], &self.peers.unreachable()) else { continue };
            if part_of(&TURN, *of).is_none_or(|place| place >= *wanted) {
                continue;
            }
            let transport = self.transport.clone();
            let shutdown = self.shutdown.clone();
            let request = Request::from_parts(parts.clone(), body.copied());
            self.shutdown.spawn(async move {
                let sending = async {
                    let response = transport.send(address, endpoints.protocol, request, CONNECT_LIMIT).await?;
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

    /// Connects a TLS client with an endpoint until one of them leaves. The connection counts as one request.
    pub async fn pass_through(&self, mut stream: TcpStream, rule: &Rule, origin: &ClientConnection) -> Option<()> {
        rule.guard.iter().try_for_each(|guard| guard.check_client(origin)).ok()?;
        let admitted =
            rule.client_limits.as_ref().map(|limits| limits.admit(origin.client, tokio::time::Instant::now()));
        let _permit = admitted.transpose().ok()?;
        let backend = rule.next_target()?.backend.as_ref()?;
        backend.refresh().await;
        let dialer = Dialer::Endpoints(self.identity.clone());
        let first = backend.next();
        let mut tried = Vec::new();
        while tried.len() < ATTEMPTS_MAX {
            let address = backend.endpoints().choose(first, &tried, &self.peers.unreachable())?;
            match dialer.connect(address, rule.limits.connect.unwrap_or(CONNECT_LIMIT)).await {
                Ok(mut endpoint) => {
                    return tokio::io::copy_bidirectional(&mut stream, &mut endpoint).await.ok().map(drop);
                }
                Err(error) if client::should_log(("passthrough", address)) => {
                    tracing::warn!(%address, %error, "an endpoint did not accept a connection");
                }
                Err(_) => {}
            }
            tried.push(address);
        }
        None
    }
}

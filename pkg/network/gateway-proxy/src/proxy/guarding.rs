//! Applies the guard of a rule to a request.

use std::ops::ControlFlow;
use std::time::Duration;

use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode};

use super::forwarding::Destination;
use super::{Outcome, Proxy, RequestInfo, ResponseAdditions, redirected_to_https};
use crate::external_auth::{ExternalAuthTarget, FAILED};
use crate::guard::{AccessGuard, PlainHttp};
use crate::refusal::RequestRefusal;
use crate::request_body::RequestBody;
use crate::response_body::ResponseBody;
use crate::rule::Rule;
use crate::variables::OriginalTarget;

/// The time for the decision of an authentication service.
const DECISION_LIMIT: Duration = Duration::from_secs(60);

/// The response for a request that ends here, or else headers for the backend's response.
type Verdict = ControlFlow<Response<ResponseBody>, HeaderMap>;

/// Applies all that comes before authentication. Returns the response for a request that ends here.
pub(super) fn screen(
    guard: &AccessGuard,
    rule: &Rule,
    request: &Parts,
    asked: &RequestInfo<'_>,
    additions: &mut ResponseAdditions,
) -> Result<Option<Response<ResponseBody>>, RequestRefusal> {
    let RequestInfo { name, origin, visitor, .. } = *asked;
    guard.check_client(visitor)?;
    let is_redirected = match guard.plain_http {
        PlainHttp::RedirectedIfCertified => asked.could_use_tls,
        other => !origin.is_tls && other == PlainHttp::Redirected,
    };
    if is_redirected {
        return redirected_to_https(StatusCode::PERMANENT_REDIRECT, name, OriginalTarget::of(request), origin)
            .map(Some);
    }
    // A browser sends no credentials with its preflight request.
    let cors = rule.cors.as_ref().filter(|_| request.method == Method::OPTIONS);
    if cors.is_some_and(|cors| cors.allowed_origin(&request.headers).is_some()) {
        let mut response = Response::new(ResponseBody::default());
        *response.status_mut() = StatusCode::NO_CONTENT;
        return Ok(Some(response));
    }
    if let Some(limits) = &rule.client_limits {
        additions.permit = limits.admit(visitor.client, tokio::time::Instant::now())?;
    }
    Ok(None)
}

impl Proxy {
    pub(super) async fn authenticate(
        &self,
        guard: &AccessGuard,
        rule: &Rule,
        request: &mut Parts,
        asked: &RequestInfo<'_>,
    ) -> Result<Verdict, RequestRefusal> {
        if let Some(basic) = &guard.basic {
            // The backend does not get the password.
            let is_accepted = match request.headers.remove(AUTHORIZATION) {
                Some(header) => basic.passwords.accept(&header).await,
                None => false,
            };
            if !is_accepted {
                let mut response = RequestRefusal::UNAUTHORIZED.response(crate::headers::is_grpc(&request.headers));
                let realm = basic.realm.as_ref().map(|realm| realm.text(&asked.variables(request, rule)));
                let challenge = format!("Basic realm=\"{}\"", realm.unwrap_or_default().replace(['"', '\\'], ""));
                response.headers_mut().insert(
                    WWW_AUTHENTICATE,
                    challenge.into_bytes().try_into().map_err(|_| RequestRefusal::UNAUTHORIZED)?,
                );
                return Ok(ControlFlow::Break(response));
            }
        }
        let Some(external) = &guard.external else { return Ok(ControlFlow::Continue(HeaderMap::new())) };
        let variables = asked.variables(request, rule);
        let question = external.settings.question(&variables).ok_or(FAILED)?;
        let decision =
            tokio::time::timeout(DECISION_LIMIT, self.ask(&external.auth_target, question, rule, asked)).await;
        let Ok(Ok(decision)) = decision else { return Err(FAILED) };
        if !decision.status().is_success() {
            return Ok(ControlFlow::Break(external.settings.denial(&decision, &variables)));
        }
        Ok(ControlFlow::Continue(external.settings.accept(decision.headers(), &mut request.headers)))
    }

    async fn ask(
        &self,
        auth_target: &ExternalAuthTarget,
        question: Request<RequestBody>,
        asker: &Rule,
        asked: &RequestInfo<'_>,
    ) -> Outcome {
        match auth_target {
            ExternalAuthTarget::Service(backend, check) => {
                if let Some(check) = check
                    && !backend.endpoints().addresses.iter().all(|address| check.permits(*address))
                {
                    return Err(FAILED);
                }
                let (parts, body) = question.into_parts();
                Ok(self.forward(Destination::any_of(backend), &parts, body, &Rule::default()).await?.0)
            }
            ExternalAuthTarget::OwnHost => {
                let found = self.routes.load().find_decider(asked.origin, asked.name, &question, &asker.variables)?;
                // The question must not lead a client past the address list of another namespace.
                if found.owner.namespace != asker.variables.namespace {
                    let admits = |guard: &AccessGuard| guard.ranges.admit(asked.visitor) && !guard.has_denying_snippet;
                    if !found.rule.guard.as_ref().is_none_or(admits) {
                        return Err(FAILED);
                    }
                }
                if asker.peer_ranges.is_none()
                    && found.rule.peer_ranges.as_ref().is_some_and(|ranges| !ranges.admit(asked.visitor))
                {
                    return Err(FAILED);
                }
                // A route with authentication cannot decide: it may be the one that asks.
                let is_open = |guard: &AccessGuard| !guard.needs_requests();
                let target = found.rule.next_target().filter(|_| found.rule.guard.as_ref().is_none_or(is_open));
                let target = target.ok_or(FAILED)?;
                let backend = target.backend.as_ref().ok_or(FAILED)?;
                let (mut parts, body) = question.into_parts();
                RequestInfo { prefix: found.prefix, snippets: None, ..*asked }.change(
                    &mut parts,
                    &found.rule,
                    target,
                )?;
                Ok(self.forward(Destination::any_of(backend), &parts, body, &found.rule).await?.0)
            }
            ExternalAuthTarget::Outside => self.transport.send_outside(question).await.map_err(|error| {
                if client::should_log("authentication service") {
                    tracing::warn!(%error, host = asked.name, "an authentication service did not respond");
                }
                FAILED
            }),
        }
    }
}

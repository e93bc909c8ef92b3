//! External authentication: another service decides about each request, as with `auth-url` of ingress-nginx.

use std::sync::Arc;

use http::header::{CONTENT_LENGTH, HOST, HeaderName, LOCATION, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};

use crate::backend::Backend;
use crate::dialer::DestinationCheck;
use crate::refusal::RequestRefusal;
use crate::request_body::RequestBody;
use crate::response_body::ResponseBody;
use crate::snippets::Snippet;
use crate::variables::{RequestVariables, VariableTemplate};

pub const FAILED: RequestRefusal =
    RequestRefusal(StatusCode::INTERNAL_SERVER_ERROR, "the authentication service did not decide");

/// Where the question goes.
#[derive(Clone, Debug)]
pub enum ExternalAuthTarget {
    /// A Service of the cluster. One of another namespace has a check for its pods.
    Service(Arc<Backend>, Option<Arc<DestinationCheck>>),
    /// The route for the URL's path at the request's own host.
    OwnHost,
    /// A machine outside of the cluster, whose certificate is verified.
    Outside,
}

#[derive(Debug)]
pub struct ExternalAuth {
    pub auth_target: ExternalAuthTarget,
    pub settings: Arc<AuthSettings>,
}

#[derive(Debug)]
pub struct AuthSettings {
    pub url: VariableTemplate,
    pub url_text: String,
    pub method: Method,
    /// The value of `X-Auth-Request-Redirect`.
    pub request_redirect: Option<VariableTemplate>,
    /// Whether a refusal has the service's cookies too.
    pub always_sets_cookies: bool,
    /// Where a client goes after a 401.
    pub sign_in: Option<VariableTemplate>,
    /// Headers of the decision that the backend gets.
    pub passed_headers: Vec<HeaderName>,
    /// It sets headers of the question.
    pub snippet: Option<Arc<Snippet>>,
}

impl AuthSettings {
    /// The scheme and the authority of the URL as they are written.
    pub fn origin(&self) -> Option<(&str, &str)> {
        let (scheme, rest) = self.url_text.split_once("://")?;
        let end = ["/", "?", "$request_uri", "$uri"].iter().filter_map(|start| rest.find(start)).min();
        Some((scheme, &rest[..end.unwrap_or(rest.len())]))
    }

    /// The rest of the URL as it is written.
    pub fn path(&self) -> &str {
        self.origin().map_or("", |(scheme, authority)| &self.url_text[scheme.len() + "://".len() + authority.len()..])
    }

    /// The request to the service: the client's headers without the body.
    pub fn question(&self, variables: &RequestVariables<'_>) -> Option<Request<RequestBody>> {
        let mut question = Request::new(RequestBody::empty());
        let url: Uri = self.url.url(variables).parse().ok()?;
        let headers = question.headers_mut();
        headers.clone_from(&variables.request.headers);
        headers.remove(CONTENT_LENGTH);
        headers.insert(HOST, url.authority()?.as_str().parse().ok()?);
        let target = variables.request_uri();
        let redirect = self.request_redirect.as_ref().map(|url| url.url(variables));
        for (name, value) in [
            // The service must judge the host that has chosen the route, whatever a proxy has passed on.
            ("x-forwarded-host", variables.host),
            ("x-original-url", &format!("{}://{}{target}", variables.origin.scheme(), variables.host)),
            ("x-original-uri", target),
            ("x-original-method", variables.request.method.as_str()),
            ("x-auth-request-redirect", redirect.as_deref().unwrap_or(target)),
        ] {
            headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).ok()?);
        }
        if let Some(snippet) = &self.snippet {
            snippet.set_request_headers(variables, headers).ok()?;
        }
        (*question.method_mut(), *question.uri_mut()) = (self.method.clone(), url);
        Some(question)
    }

    /// The response for a client that the service did not accept.
    pub fn denial(
        &self,
        decision: &Response<ResponseBody>,
        variables: &RequestVariables<'_>,
    ) -> Response<ResponseBody> {
        let is_grpc = crate::headers::is_grpc(&variables.request.headers);
        let mut response = match decision.status() {
            StatusCode::UNAUTHORIZED => RequestRefusal::UNAUTHORIZED,
            StatusCode::FORBIDDEN => {
                RequestRefusal(StatusCode::FORBIDDEN, "the authentication service refused the request")
            }
            _ => return FAILED.response(is_grpc),
        }
        .response(is_grpc);
        copy(decision.headers(), response.headers_mut(), &WWW_AUTHENTICATE);
        let sign_in = self.sign_in.as_ref().filter(|_| response.status() == StatusCode::UNAUTHORIZED);
        if let Some(Ok(location)) = sign_in.map(|url| url.url(variables).into_bytes()).map(HeaderValue::try_from) {
            *response.status_mut() = StatusCode::FOUND;
            response.headers_mut().insert(LOCATION, location);
        }
        // The sign-in needs the state that the service has put into its cookies.
        if sign_in.is_some() || self.always_sets_cookies {
            copy(decision.headers(), response.headers_mut(), &SET_COOKIE);
        }
        response
    }

    /// Gives an accepted request the headers of the decision, in place of the client's own. Returns the headers for the
    /// response: the service may have renewed its cookie.
    pub fn accept(&self, decision: &HeaderMap, request: &mut HeaderMap) -> HeaderMap {
        // Many servers read an underscore as a hyphen.
        let is_passed = |sent: &&HeaderName| {
            let sent = sent.as_str().replace('_', "-");
            self.passed_headers.iter().any(|name| name.as_str().replace('_', "-") == sent)
        };
        for claimed in request.keys().filter(is_passed).cloned().collect::<Vec<_>>() {
            request.remove(claimed);
        }
        self.passed_headers.iter().for_each(|name| copy(decision, request, name));
        let mut cookies = HeaderMap::new();
        copy(decision, &mut cookies, &SET_COOKIE);
        cookies
    }
}

fn copy(from: &HeaderMap, to: &mut HeaderMap, name: &HeaderName) {
    for value in from.get_all(name) {
        to.append(name, value.clone());
    }
}

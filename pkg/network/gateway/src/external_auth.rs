//! External authentication: another service decides about each request, as with `auth-url` of ingress-nginx.

use std::sync::Arc;

use http::header::{CONTENT_LENGTH, HOST, HeaderName, LOCATION, SET_COOKIE, WWW_AUTHENTICATE};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::backend::Backend;
use crate::body::{RequestBody, ResponseBody};
use crate::refusal::Refusal;

pub const FAILED: Refusal = Refusal(StatusCode::INTERNAL_SERVER_ERROR, "the authentication service did not decide");
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Where the question goes.
#[derive(Clone, Debug)]
pub enum Decider {
    /// A Service of the cluster.
    Service(Arc<Backend>),
    /// The route for the URL's path at the request's own host.
    OwnHost,
    /// A machine outside of the cluster, whose certificate is verified.
    Outside,
}

#[derive(Debug)]
pub struct ExternalAuth {
    pub decider: Decider,
    pub settings: Arc<AuthSettings>,
}

#[derive(Debug)]
pub struct AuthSettings {
    pub url: Template,
    pub method: Method,
    /// Where a client goes after a 401.
    pub sign_in: Option<Template>,
    /// Headers of the decision that the backend gets.
    pub passed_headers: Vec<HeaderName>,
}

/// The client's request, for the variables of nginx.
pub struct Variables<'a> {
    pub is_tls: bool,
    /// With the port, if the client named one.
    pub host: &'a str,
    pub name: &'a str,
    pub request: &'a Parts,
}

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<String> {
        let target = self.request.uri.path_and_query().map_or("/", PathAndQuery::as_str);
        Some(match name {
            "scheme" | "pass_access_scheme" => if self.is_tls { "https" } else { "http" }.to_owned(),
            "host" => self.name.to_owned(),
            "http_host" | "best_http_host" => self.host.to_owned(),
            "request_uri" => target.to_owned(),
            "escaped_request_uri" => utf8_percent_encode(target, ESCAPED).to_string(),
            "request_method" => self.request.method.to_string(),
            _ => return None,
        })
    }

    /// `None` if the text has an unknown variable.
    fn expand(&self, text: &str) -> Option<String> {
        let mut pieces = text.split('$');
        let mut expanded = pieces.next()?.to_owned();
        for piece in pieces {
            let end = piece.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(piece.len());
            expanded.push_str(&self.get(&piece[..end])?);
            expanded.push_str(&piece[end..]);
        }
        Some(expanded)
    }
}

/// A URL with variables.
#[derive(Debug)]
pub struct Template(String);

impl Template {
    /// `None` if the text has an unknown variable.
    pub fn new(text: &str) -> Option<Self> {
        let request = &Request::new(()).into_parts().0;
        Variables { is_tls: false, host: "", name: "", request }.expand(text).map(|_| Self(text.to_owned()))
    }

    /// The scheme and the authority as they are written.
    pub fn origin(&self) -> Option<(&str, &str)> {
        let (scheme, rest) = self.0.split_once("://")?;
        Some((scheme, rest.split(['/', '?']).next()?))
    }
}

impl AuthSettings {
    /// The request to the service: the client's headers without the body.
    pub fn question(&self, variables: &Variables<'_>) -> Option<Request<RequestBody>> {
        let mut question = Request::new(RequestBody::empty());
        let url: Uri = variables.expand(&self.url.0)?.parse().ok()?;
        let headers = question.headers_mut();
        headers.clone_from(&variables.request.headers);
        headers.remove(CONTENT_LENGTH);
        headers.insert(HOST, url.authority()?.as_str().parse().ok()?);
        for (name, value) in [
            ("x-original-url", "$scheme://$http_host$request_uri"),
            ("x-original-uri", "$request_uri"),
            ("x-original-method", "$request_method"),
            ("x-auth-request-redirect", "$request_uri"),
        ] {
            headers.insert(name, HeaderValue::try_from(variables.expand(value)?).ok()?);
        }
        (*question.method_mut(), *question.uri_mut()) = (self.method.clone(), url);
        Some(question)
    }

    /// The response for a client that the service did not accept.
    pub fn denial(&self, decision: &Response<ResponseBody>, variables: &Variables<'_>) -> Response<ResponseBody> {
        let is_grpc = crate::headers::is_grpc(&variables.request.headers);
        let mut response = match decision.status() {
            StatusCode::UNAUTHORIZED => Refusal::UNAUTHORIZED,
            StatusCode::FORBIDDEN => Refusal(StatusCode::FORBIDDEN, "the authentication service refused the request"),
            _ => return FAILED.response(is_grpc),
        }
        .response(is_grpc);
        copy(decision.headers(), response.headers_mut(), &WWW_AUTHENTICATE);
        let sign_in = self.sign_in.as_ref().filter(|_| response.status() == StatusCode::UNAUTHORIZED);
        if let Some(Ok(location)) = sign_in.and_then(|url| variables.expand(&url.0)).map(HeaderValue::try_from) {
            *response.status_mut() = StatusCode::FOUND;
            response.headers_mut().insert(LOCATION, location);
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

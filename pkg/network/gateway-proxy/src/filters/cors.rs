//! The filter `CORS` of the Gateway API. Its wildcards and defaults differ from [those of ingress-nginx](crate::cors).
//! See <https://gateway-api.sigs.k8s.io/geps/gep-1767/>.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Request};
use serde::Deserialize;

use super::HeaderChanges;

const MAX_AGE: u32 = 5;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CorsFilter {
    allow_origins: Vec<String>,
    allow_credentials: bool,
    allow_methods: Vec<String>,
    allow_headers: Vec<String>,
    expose_headers: Vec<String>,
    max_age: Option<u32>,
}

pub fn is_preflight<B>(request: &Request<B>) -> bool {
    request.method() == Method::OPTIONS
        && [ORIGIN, ACCESS_CONTROL_REQUEST_METHOD].iter().all(|name| request.headers().contains_key(name))
}

impl CorsFilter {
    /// The changes of the response to a request with these headers. The backend cannot allow more than the filter.
    pub fn response_changes(&self, request: &HeaderMap) -> HeaderChanges {
        let mut changes = HeaderChanges { add: vec![(VARY, HeaderValue::from_static("Origin"))], ..Default::default() };
        let is_allowed = |sent: &str| self.allow_origins.iter().any(|allowed| covers(allowed, sent));
        let Some(origin) = request.get(ORIGIN).filter(|sent| sent.to_str().is_ok_and(is_allowed)) else {
            changes.remove.push(ACCESS_CONTROL_ALLOW_ORIGIN);
            return changes;
        };

        // Browsers take an asterisk literally if the request has credentials, so the answer repeats the question.
        let allowed = |names: &[String], asked| match names {
            [all] if all == "*" => request.get(asked).cloned(),
            names => joined(names),
        };
        for (name, value) in [
            (ACCESS_CONTROL_ALLOW_ORIGIN, Some(origin.clone())),
            (ACCESS_CONTROL_ALLOW_CREDENTIALS, self.allow_credentials.then(|| HeaderValue::from_static("true"))),
            (ACCESS_CONTROL_ALLOW_METHODS, allowed(&self.allow_methods, ACCESS_CONTROL_REQUEST_METHOD)),
            (ACCESS_CONTROL_ALLOW_HEADERS, allowed(&self.allow_headers, ACCESS_CONTROL_REQUEST_HEADERS)),
            (ACCESS_CONTROL_EXPOSE_HEADERS, joined(&self.expose_headers)),
            (ACCESS_CONTROL_MAX_AGE, Some(self.max_age.unwrap_or(MAX_AGE).into())),
        ] {
            match value {
                Some(value) => changes.set.push((name, value)),
                None => changes.remove.push(name),
            }
        }
        changes
    }
}

fn joined(names: &[String]) -> Option<HeaderValue> {
    if names.is_empty() { None } else { names.join(", ").into_bytes().try_into().ok() }
}

/// An asterisk stands for any number of labels. Browsers leave out the usual port of a scheme.
fn covers(allowed: &str, sent: &str) -> bool {
    let usual_port = if allowed.starts_with("https:") { ":443" } else { ":80" };
    let allowed = allowed.strip_suffix(usual_port).unwrap_or(allowed).to_ascii_lowercase();
    let Some((scheme, parent)) = allowed.split_once('*') else { return allowed == sent };
    let labels = sent.strip_prefix(scheme).and_then(|rest| rest.strip_suffix(parent)).unwrap_or_default();
    allowed == "*" || (!labels.is_empty() && !labels.contains([':', '/']))
}

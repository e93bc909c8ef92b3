//! Texts with the variables of nginx, as annotations contain them.

use std::borrow::Cow;

use http::HeaderValue;
use http::header::{COOKIE, HeaderName};
use http::request::Parts;
use http::uri::PathAndQuery;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_encode};
use regex::bytes::Regex;

use crate::origin::ClientConnection;
use crate::target::decoded;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const NOT_IN_URL: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`').add(b'#');
const NOT_IN_PATH: &AsciiSet = &NOT_IN_URL.add(b'?');
const NOT_IN_DECODED_PATH: &AsciiSet = &NOT_IN_PATH.add(b'%');

/// The values that all requests of a route share.
#[derive(Debug, Default)]
pub struct RouteVariables {
    pub namespace: String,
    pub ingress_name: String,
    pub service_name: String,
    pub service_port: String,
    pub location_path: String,
    /// Its groups are `$1` to `$9`.
    pub regex: Option<Regex>,
}

/// The client's own target, in the extensions of a request that a snippet has rewritten.
#[derive(Clone)]
pub struct OriginalTarget(pub http::Uri);

impl OriginalTarget {
    pub fn of(request: &Parts) -> &http::Uri {
        request.extensions.get::<Self>().map_or(&request.uri, |original| &original.0)
    }
}

/// The client's request, before the rewrites of annotations.
pub struct RequestVariables<'a> {
    pub origin: &'a ClientConnection,
    /// With the port, if the client named one.
    pub host: &'a str,
    pub name: &'a str,
    pub request: &'a Parts,
    pub route: &'a RouteVariables,
    /// The pattern of a snippet, whose groups replace those of the route.
    pub pattern: Option<&'a Regex>,
}

impl RequestVariables<'_> {
    pub fn request_uri(&self) -> &str {
        OriginalTarget::of(self.request).path_and_query().map_or("/", PathAndQuery::as_str)
    }

    fn query(&self) -> &str {
        self.request.uri.query().unwrap_or_default()
    }

    fn header(&self, name: &HeaderName) -> Cow<'_, str> {
        String::from_utf8_lossy(self.request.headers.get(name).map_or(&[], HeaderValue::as_bytes))
    }

    /// A group keeps the client's encoding, unless only the decoded path matches.
    fn group(&self, number: usize) -> Option<String> {
        let regex = self.pattern.or(self.route.regex.as_ref())?;
        let sent = self.request.uri.path();
        let path = decoded(sent);
        let of_decoded = regex.captures(&path).and_then(|groups| groups.get(number)).map(|group| group.as_bytes());
        let of_sent = regex.captures(sent.as_bytes()).and_then(|groups| sent.get(groups.get(number)?.range()));
        match of_sent.filter(|text| of_decoded.is_none_or(|bytes| *decoded(text) == *bytes)) {
            Some(text) => Some(text.to_owned()),
            None => Some(percent_encode(of_decoded?, NOT_IN_DECODED_PATH).to_string()),
        }
    }
}

#[derive(Clone, Debug)]
enum TemplatePiece {
    Text(String),
    Group(usize),
    Header(HeaderName),
    Cookie(String),
    Argument(String),
    Computed(fn(&RequestVariables<'_>) -> String),
}

impl TemplatePiece {
    fn variable(name: &str) -> Option<Self> {
        Some(Self::Computed(match name {
            "scheme" | "pass_access_scheme" => |v| v.origin.scheme().to_owned(),
            "host" | "server_name" => |v| v.name.to_owned(),
            "http_host" | "best_http_host" => |v| v.host.to_owned(),
            "server_port" | "pass_port" | "pass_server_port" => |v| v.origin.port.to_string(),
            "req_id" | "request_id" => return Some(Self::Header(crate::dialect::REQUEST_ID)),
            "remote_addr" | "proxy_add_x_forwarded_for" => |v| v.origin.client.to_string(),
            "request_method" => |v| v.request.method.to_string(),
            "request_uri" => |v| v.request_uri().to_owned(),
            "escaped_request_uri" => |v| percent_encode(v.request_uri().as_bytes(), RESERVED).to_string(),
            "uri" | "document_uri" => |v| v.request.uri.path().to_owned(),
            "args" | "query_string" => |v| v.query().to_owned(),
            "is_args" => |v| if v.query().is_empty() { "" } else { "?" }.to_owned(),
            "namespace" => |v| v.route.namespace.clone(),
            "ingress_name" => |v| v.route.ingress_name.clone(),
            "service_name" => |v| v.route.service_name.clone(),
            "service_port" => |v| v.route.service_port.clone(),
            "location_path" => |v| v.route.location_path.clone(),
            _ => {
                return match name.split_once('_') {
                    Some(("http", header)) => header.replace('_', "-").parse().ok().map(Self::Header),
                    Some(("cookie", cookie)) => Some(Self::Cookie(cookie.to_owned())),
                    Some(("arg", argument)) => Some(Self::Argument(argument.to_owned())),
                    _ => name.parse().ok().filter(|number| (1..=9).contains(number)).map(Self::Group),
                };
            }
        }))
    }

    fn value(&self, variables: &RequestVariables<'_>) -> String {
        let find = |list: &str, separator, wanted: &str| {
            let mut pairs = list.split(separator).filter_map(|pair: &str| pair.trim().split_once('='));
            pairs.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).unwrap_or_default().1.to_owned()
        };
        match self {
            Self::Text(text) => text.clone(),
            Self::Group(number) => variables.group(*number).unwrap_or_default(),
            Self::Header(name) => variables.header(name).into_owned(),
            Self::Cookie(name) => find(&variables.header(&COOKIE), ';', name),
            Self::Argument(name) => find(variables.query(), '&', name),
            Self::Computed(compute) => compute(variables),
        }
    }
}

/// Each variable may repeat a large part of the request.
const VARIABLES_MAX: usize = 32;

#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    #[error("the Ingress controller does not know the variable ${0}")]
    UnknownVariable(String),
    #[error("it has more than {VARIABLES_MAX} variables")]
    TooManyVariables,
    #[error("it has a control character")]
    ControlCharacter,
}

#[derive(Clone, Debug)]
pub struct VariableTemplate(Vec<TemplatePiece>);

impl VariableTemplate {
    /// Reads `$name`, `${name}` and groups. These have one digit: `$1x` is the first group and an x.
    pub fn new(text: &str) -> Result<Self, TemplateError> {
        if text.contains(char::is_control) {
            return Err(TemplateError::ControlCharacter);
        }
        Self::with_lines(text)
    }

    /// The same for the body of a response.
    pub fn with_lines(text: &str) -> Result<Self, TemplateError> {
        if text.matches('$').count() > VARIABLES_MAX {
            return Err(TemplateError::TooManyVariables);
        }
        let mut parts = text.split('$');
        let mut pieces = vec![TemplatePiece::Text(parts.next().unwrap_or_default().to_owned())];
        for part in parts {
            let (name, rest) = match part.strip_prefix('{').and_then(|part| part.split_once('}')) {
                Some(braced) => braced,
                None if part.starts_with(|c: char| c.is_ascii_digit()) => part.split_at(1),
                None => {
                    part.split_at(part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len()))
                }
            };
            let variable = TemplatePiece::variable(&name.to_ascii_lowercase());
            pieces.push(variable.ok_or_else(|| TemplateError::UnknownVariable(name.to_owned()))?);
            pieces.push(TemplatePiece::Text(rest.to_owned()));
        }
        Ok(Self(pieces))
    }

    pub fn text(&self, variables: &RequestVariables<'_>) -> String {
        self.0.iter().map(|piece| piece.value(variables)).collect()
    }

    /// Encodes the characters of the variables that a URL cannot contain.
    pub fn url(&self, variables: &RequestVariables<'_>) -> String {
        let value = |piece: &TemplatePiece| match piece {
            TemplatePiece::Text(text) => text.clone(),
            variable => percent_encode(variable.value(variables).as_bytes(), NOT_IN_URL).to_string(),
        };
        self.0.iter().map(value).collect()
    }

    /// As `rewrite` of nginx: only a written `?` begins the query, and one at the end drops the client's query.
    pub fn rewritten(&self, variables: &RequestVariables<'_>, is_redirect: bool) -> String {
        let mut target = String::new();
        for piece in &self.0 {
            let unfit = match piece {
                TemplatePiece::Text(_) if is_redirect => CONTROLS,
                TemplatePiece::Text(_) => NOT_IN_URL,
                _ if is_redirect || target.contains('?') => NOT_IN_URL,
                _ => NOT_IN_PATH,
            };
            target.extend(percent_encode(piece.value(variables).as_bytes(), unfit));
        }
        if matches!(self.0.last(), Some(TemplatePiece::Text(text)) if text.ends_with('?')) {
            target.pop();
        } else if let Some(query) = variables.request.uri.query() {
            target.push(if target.contains('?') { '&' } else { '?' });
            target.push_str(query);
        }
        target
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::ListenerAddress;

    #[test]
    fn variables_have_the_values_of_the_request() {
        let request = http::Request::get("/%40a/b%20c?x=1").header("cookie", "a=1; Id=7").header("x-team", "a b?");
        let variables = RequestVariables {
            origin: &ClientConnection::new([192, 0, 2, 1].into(), ListenerAddress::shared(443), true),
            host: "a.example:443",
            name: "a.example",
            pattern: None,
            request: &request.body(()).unwrap().into_parts().0,
            route: &RouteVariables { regex: "^/@(a)/(.*)".parse().ok(), ..RouteVariables::default() },
        };
        for (text, expected) in [
            ("/v1$uri", "/v1/%40a/b%20c?x=1"),
            ("/$1x/$2$3?", "/ax/b%20c"),
            ("/${host}_$scheme?from=$remote_addr", "/a.example_https?from=192.0.2.1&x=1"),
            ("/$http_x_team/$cookie_id/$arg_x$arg_y?", "/a%20b%3F/7/1"),
        ] {
            assert_eq!(VariableTemplate::new(text).unwrap().rewritten(&variables, false), expected);
        }
        for text in ["/$nonsense", "/$", "/${uri", "/$0", "a\nb"] {
            assert!(VariableTemplate::new(text).is_err(), "{text}");
        }
    }
}

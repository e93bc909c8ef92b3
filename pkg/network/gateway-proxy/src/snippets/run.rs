//! Applies snippets to a request: the server's rewrites, the choice of a location, its rewrites, its address rules, and
//! the headers.
//!
//! A location of a snippet has no backend in nginx. Here a request that it lets pass goes on to its route, with all
//! protections of that route.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, LOCATION};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use regex::bytes::Regex;

use super::directives::{DirectiveBlock, HeaderTemplate, LocationMatch, RewriteAction, RewriteFlag, Snippet};
use crate::origin::ClientConnection;
use crate::refusal::RequestRefusal;
use crate::response_body::ResponseBody;
use crate::target::{AMBIGUOUS_PATH, decoded, leads_upwards, lenient_readings, normalize};
use crate::variables::{OriginalTarget, RequestVariables, RouteVariables};

/// The limit of a rewritten target, and of the headers of one kind together. Variables can repeat a request many times.
const EXPANDED_MAX: usize = 32 << 10;
/// The statuses that get a header of `add_header` without `always`.
const USUAL_STATUSES: [u16; 10] = [200, 201, 204, 206, 301, 302, 303, 304, 307, 308];

/// The snippets of a route.
#[derive(Debug, Default)]
pub struct RouteSnippets {
    pub server: Arc<Snippet>,
    /// Whether `server` is that of another namespace, which must not change what the route's guard has judged.
    pub is_server_foreign: bool,
    pub location: Arc<Snippet>,
}

pub enum SnippetStep {
    Proceed,
    /// A rewrite with `break` has made the target for the backend.
    Forward,
    /// The target has changed, and needs a route again. Without `is_last`, a `rewrite-target` still comes first.
    Search {
        is_last: bool,
    },
    Respond(Box<Response<ResponseBody>>),
}

pub struct SnippetRequest<'a> {
    pub parts: &'a mut Parts,
    pub origin: &'a ClientConnection,
    /// The origin for address rules.
    pub visitor: &'a ClientConnection,
    pub host: &'a str,
    pub name: &'a str,
    pub route: &'a RouteVariables,
}

impl RouteSnippets {
    /// Applies the rewrites outside of all locations.
    pub(crate) fn enter_server(
        &self,
        request: &mut SnippetRequest<'_>,
        headers: &mut SnippetHeaders,
    ) -> Result<SnippetStep, RequestRefusal> {
        let step = request.rewrite(&self.server.top, None)?;
        if matches!(step, SnippetStep::Respond(_)) {
            *headers = SnippetHeaders::new(&self.server.top, &DirectiveBlock::default(), &request.variables(None))?;
        }
        Ok(if matches!(step, SnippetStep::Forward) { SnippetStep::Search { is_last: true } } else { step })
    }

    pub(crate) fn enter_location(
        &self,
        request: &mut SnippetRequest<'_>,
        headers: &mut SnippetHeaders,
    ) -> Result<SnippetStep, RequestRefusal> {
        let find = |path: &[u8]| self.server.find_location(path, &request.route.location_path);
        let found = in_all_readings(request.parts.uri.path(), find)?.map(|index| &self.server.locations[index]);
        let (pattern, block) = match found {
            Some((LocationMatch::Pattern(regex), block)) => (Some(regex), block),
            Some((_, block)) => (None, block),
            None => (None, &self.location.top),
        };
        *headers = SnippetHeaders::new(&self.server.top, block, &request.variables(pattern))?;

        let mut step = request.rewrite(block, pattern)?;
        if found.is_some() && self.is_server_foreign {
            headers.of_request.clear();
            if matches!(step, SnippetStep::Forward | SnippetStep::Search { .. }) {
                step = SnippetStep::Search { is_last: true };
            }
        }
        if found.is_some() && !matches!(step, SnippetStep::Respond(_)) {
            // The route's own snippet may be its protection.
            request.check_access(&self.location.top)?;
            headers.of_request.extend(expand(&self.location.top.request_headers, &request.variables(None))?);
            if matches!(step, SnippetStep::Proceed) {
                step = request.rewrite(&self.location.top, None)?;
            }
        }
        if !matches!(step, SnippetStep::Respond(_) | SnippetStep::Search { is_last: true }) {
            request.check_access(if block.access.is_empty() { &self.server.top } else { block })?;
        }
        Ok(step)
    }
}

/// Refuses a path whose result depends on how a backend reads it, as `//config` does with `^/config`.
fn in_all_readings<T: PartialEq>(path: &str, judge: impl Fn(&[u8]) -> T) -> Result<T, RequestRefusal> {
    let result = judge(&decoded(path));
    let is_clear = lenient_readings(path).iter().all(|reading| judge(&decoded(reading)) == result);
    if is_clear { Ok(result) } else { Err(AMBIGUOUS_PATH) }
}

impl Snippet {
    /// An exact location comes first, then the longest prefix if it has `^~`, then the first pattern, then that prefix.
    /// The route's path competes with the prefixes.
    fn find_location(&self, path: &[u8], route_path: &str) -> Option<usize> {
        let mut prefix = None;
        let mut longest = crate::locations::literal_start(route_path).len();
        let mut pattern = None;
        for (index, (wanted, _)) in self.locations.iter().enumerate() {
            match wanted {
                LocationMatch::Exact(text) if text.as_bytes() == path => return Some(index),
                LocationMatch::Prefix { start, stops_patterns }
                    if start.len() >= longest && path.starts_with(start.as_bytes()) =>
                {
                    longest = start.len();
                    prefix = Some((index, *stops_patterns));
                }
                LocationMatch::Pattern(regex) if pattern.is_none() && regex.is_match(path) => pattern = Some(index),
                _ => {}
            }
        }

        match prefix {
            Some((index, true)) => Some(index),
            _ => pattern.or(prefix.map(|(index, _)| index)),
        }
    }

    pub(crate) fn set_request_headers(
        &self,
        variables: &RequestVariables<'_>,
        headers: &mut HeaderMap,
    ) -> Result<(), RequestRefusal> {
        replace(&expand(&self.top.request_headers, variables)?, headers);
        Ok(())
    }
}

impl SnippetRequest<'_> {
    fn variables<'a>(&'a self, pattern: Option<&'a Regex>) -> RequestVariables<'a> {
        let Self { origin, host, name, route, .. } = *self;
        RequestVariables { origin, host, name, request: self.parts, route, pattern }
    }

    fn check_access(&self, block: &DirectiveBlock) -> Result<(), RequestRefusal> {
        let ClientConnection { client, is_anonymous, .. } = self.visitor;
        // A client without an address may be in any denied range, and is in no allowed one.
        let first = block.access.iter().find(|rule| {
            rule.range.is_none_or(|range| if *is_anonymous { !rule.allows } else { range.contains(client) })
        });
        if first.is_none_or(|rule| rule.allows) { Ok(()) } else { Err(RequestRefusal::WRONG_ADDRESS) }
    }

    /// Runs the directives `return` and `rewrite` in their order. `pattern` is that of the location.
    fn rewrite(&mut self, block: &DirectiveBlock, pattern: Option<&Regex>) -> Result<SnippetStep, RequestRefusal> {
        let mut step = SnippetStep::Proceed;
        for action in &block.actions {
            let (regex, target, flag) = match action {
                RewriteAction::Return(status, text) if status.is_redirection() => {
                    return self.redirect(*status, text.url(&self.variables(pattern)));
                }
                RewriteAction::Return(status, text) => {
                    let kind = block.content_type.clone().unwrap_or(HeaderValue::from_static("text/html"));
                    return respond(*status, (CONTENT_TYPE, kind), text.text(&self.variables(pattern)));
                }
                RewriteAction::Rewrite(regex, target, flag) => (regex, &target.template, *flag),
            };
            if !in_all_readings(self.parts.uri.path(), |path| regex.is_match(path))? {
                continue;
            }

            let variables = self.variables(Some(regex));
            if let RewriteFlag::Redirect(status) = flag {
                return self.redirect(status, target.rewritten(&variables, true));
            }
            self.set_target(target.rewritten(&variables, false))?;
            match flag {
                RewriteFlag::Break => return Ok(SnippetStep::Forward),
                RewriteFlag::Last => return Ok(SnippetStep::Search { is_last: true }),
                _ => step = SnippetStep::Search { is_last: false },
            }
        }
        Ok(step)
    }

    fn set_target(&mut self, text: String) -> Result<(), RequestRefusal> {
        if text.len() > EXPANDED_MAX {
            return Err(RequestRefusal::UNFIT_REWRITE);
        }
        let text = if text.starts_with('/') { text } else { format!("/{text}") };
        let target = PathAndQuery::try_from(text).map_err(|_| RequestRefusal::UNFIT_REWRITE)?;
        if leads_upwards(target.path()) {
            return Err(AMBIGUOUS_PATH);
        }

        let before = std::mem::replace(&mut self.parts.uri, target.into());
        self.parts.extensions.get_or_insert(OriginalTarget(before));
        normalize(&mut self.parts.uri)
    }

    /// A path becomes a URL of the own host, so that `//other.example` does not lead away.
    fn redirect(&self, status: StatusCode, mut location: String) -> Result<SnippetStep, RequestRefusal> {
        if location.starts_with('/') {
            location = format!("{}://{}{location}", self.origin.scheme(), self.host);
        }
        let location = location.into_bytes().try_into().map_err(|_| RequestRefusal::UNFIT_REWRITE)?;
        respond(status, (LOCATION, location), String::new())
    }
}

fn respond(status: StatusCode, (name, value): Header, body: String) -> Result<SnippetStep, RequestRefusal> {
    if value.len().max(body.len()) > EXPANDED_MAX {
        return Err(RequestRefusal::UNFIT_REWRITE);
    }
    let mut response = Response::new(Bytes::from(body).into());
    *response.status_mut() = status;
    response.headers_mut().insert(name, value);
    Ok(SnippetStep::Respond(Box::new(response)))
}

type Header = (HeaderName, HeaderValue);

/// The headers that the snippets give one request and its response.
#[derive(Default)]
pub struct SnippetHeaders {
    of_request: Vec<Header>,
    hidden: Vec<HeaderName>,
    added: Vec<(Header, bool)>,
    replaced: Vec<Header>,
}

impl SnippetHeaders {
    /// A location inherits the directives of a kind only if it has none. Every location of ingress-nginx has its own
    /// `proxy_set_header`.
    fn new(
        server: &DirectiveBlock,
        location: &DirectiveBlock,
        variables: &RequestVariables<'_>,
    ) -> Result<Self, RequestRefusal> {
        let added = if location.added.is_empty() { &server.added } else { &location.added };
        let values = expand(added.iter().map(|(header, _)| header), variables)?;
        Ok(Self {
            of_request: expand(&location.request_headers, variables)?,
            hidden: if location.hidden.is_empty() { &server.hidden } else { &location.hidden }.clone(),
            added: values.into_iter().zip(added.iter().map(|(_, is_for_all)| *is_for_all)).collect(),
            replaced: expand(server.replaced.iter().chain(&location.replaced), variables)?,
        })
    }

    pub fn change_request(&self, headers: &mut HeaderMap) {
        replace(&self.of_request, headers);
    }

    pub fn change_response(&self, response: &mut Response<ResponseBody>) {
        let is_usual = USUAL_STATUSES.contains(&response.status().as_u16());
        let headers = response.headers_mut();
        for name in &self.hidden {
            headers.remove(name);
        }
        replace(&self.replaced, headers);
        for ((name, value), is_for_all) in &self.added {
            if (is_usual || *is_for_all) && !value.is_empty() {
                headers.append(name, value.clone());
            }
        }
    }
}

fn expand<'a>(
    templates: impl IntoIterator<Item = &'a HeaderTemplate>,
    variables: &RequestVariables<'_>,
) -> Result<Vec<Header>, RequestRefusal> {
    let mut room = EXPANDED_MAX;
    let mut headers = Vec::new();
    for (name, template) in templates {
        let text = template.text(variables);
        room = room.checked_sub(text.len()).ok_or(RequestRefusal::UNFIT_REWRITE)?;
        headers.push((name.clone(), text.into_bytes().try_into().map_err(|_| RequestRefusal::UNFIT_REWRITE)?));
    }
    Ok(headers)
}

fn replace(new: &[Header], headers: &mut HeaderMap) {
    for (name, value) in new {
        if value.is_empty() {
            headers.remove(name);
        } else {
            headers.insert(name, value.clone());
        }
    }
}

//! From the matches of a rule to a place in the routing table, and the conditions that a request must meet there.

use std::sync::Arc;

use gateway_proxy::rule::{MatchConditions, WantedValue};
use regex::bytes::Regex;

use super::route_types::{GrpcMethod, MethodMatch, Route, RouteMatch, ValueMatch};
use crate::budget::pattern_size;

const PATTERN: &str = "RegularExpression";

/// A path and the requests for it.
#[derive(Debug)]
pub struct CompiledMatch {
    pub path: String,
    pub is_exact: bool,
    pub conditions: Arc<MatchConditions>,
}

/// Leaves out a condition that it cannot read, and notes the fault. The rule then fails all requests that it could mean,
/// so that none reaches another rule.
pub struct MatchCompiler<'a> {
    pub pattern: &'a mut dyn FnMut(&str) -> Option<Regex>,
    pub fault: Option<String>,
}

impl MatchCompiler<'_> {
    pub fn compile(&mut self, spec: &RouteMatch) -> CompiledMatch {
        let mut conditions = MatchConditions::default();
        for header in &spec.headers {
            conditions.headers.extend(self.parse(&header.name, "the name of a header").zip(self.value(header)));
        }
        for parameter in &spec.query_params {
            conditions.query.extend(self.value(parameter).map(|value| (parameter.name.clone(), value)));
        }
        match &spec.method {
            Some(MethodMatch::Http(method)) => conditions.method = self.parse(method, "a method"),
            Some(MethodMatch::Grpc(GrpcMethod { kind, service, method }))
                if service.is_empty() && !method.is_empty() && kind.as_deref() != Some(PATTERN) =>
            {
                conditions.grpc_method = Some(method.clone());
            }
            _ => {}
        }

        let wanted = path_of(spec);
        let mut path = wanted.value.as_deref().unwrap_or("/");
        let kind = wanted.kind.as_deref().unwrap_or("PathPrefix");
        if !matches!(kind, "Exact" | "PathPrefix") {
            // An invalid pattern keeps its precedence.
            conditions.path = self.value(&wanted).or_else(|| (self.pattern)("").map(WantedValue::Pattern));
            path = fixed_directory(path);
        }
        CompiledMatch { path: path.to_owned(), is_exact: kind == "Exact", conditions: Arc::new(conditions) }
    }

    fn parse<T: std::str::FromStr>(&mut self, text: &str, what: &str) -> Option<T> {
        text.parse().map_err(|_| self.fault = Some(format!("{text:?} is not {what}"))).ok()
    }

    /// A pattern must match the whole value.
    fn value(&mut self, spec: &ValueMatch) -> Option<WantedValue> {
        let text = spec.value.as_deref().unwrap_or_default();
        self.fault = Some(match spec.kind.as_deref() {
            None | Some("Exact") => return Some(WantedValue::Exact(text.to_owned())),
            Some(PATTERN) => match (self.pattern)(&format!("(?-i)^(?:{text})$")) {
                Some(regex) => return Some(WantedValue::Pattern(regex)),
                None => format!("{text:?} is too large, or no regular expression in RE2's syntax"),
            },
            Some(kind) => format!("matches of type {kind} are not supported"),
        });
        None
    }
}

/// A method of gRPC is a path too.
fn path_of(spec: &RouteMatch) -> ValueMatch {
    let Some(MethodMatch::Grpc(GrpcMethod { kind, service, method })) = &spec.method else {
        return spec.path.clone().unwrap_or_default();
    };
    let element = |text: &str| match text.trim_start_matches('^').trim_end_matches('$') {
        "" => "/[^/]+".to_owned(),
        pattern => format!("/(?:{pattern})"),
    };
    let (kind, path) = match kind.as_deref().unwrap_or("Exact") {
        "Exact" if service.is_empty() || method.is_empty() => ("PathPrefix", format!("/{service}")),
        "Exact" => ("Exact", format!("/{service}/{method}")),
        kind => (kind, element(service) + &element(method)),
    };
    ValueMatch { kind: Some(kind.to_owned()), value: Some(path), ..ValueMatch::default() }
}

/// The whole elements with which all matches of a pattern begin.
fn fixed_directory(pattern: &str) -> &str {
    let pattern = pattern.trim_start_matches('^');
    let is_fixed = |c: char| c.is_ascii_alphanumeric() || "/-_~".contains(c);
    let (mut start, rest) = pattern.split_at(pattern.find(|c| !is_fixed(c)).unwrap_or(pattern.len()));
    if has_outer_alternative(rest) {
        return "/";
    }
    if ["", "$", "(/.*)?", "(/.*)?$"].contains(&rest) {
        return start;
    }
    if rest.starts_with(['?', '*', '{']) {
        start = &start[..start.len().saturating_sub(1)];
    }
    start.rfind('/').map_or("/", |slash| &start[..=slash])
}

fn has_outer_alternative(pattern: &str) -> bool {
    let mut depth = 0;
    let mut rest = pattern.chars();
    while let Some(next) = rest.next() {
        match next {
            '\\' => _ = rest.next(),
            '[' => _ = rest.find(|c| *c == ']'),
            '(' => depth += 1,
            ')' => depth -= 1,
            '|' if depth <= 0 => return true,
            _ => {}
        }
    }
    false
}

/// The memory for a route at so many listeners, in KiB. Each match has an entry for each host at each listener.
pub fn route_size(route: &Route, listeners: usize) -> usize {
    const ENTRY_BYTES: usize = 256;
    let mut entry_bytes = route.spec.rules.len() * ENTRY_BYTES;
    let mut size = route.spec.rules.len();
    for spec in route.spec.rules.iter().flat_map(|rule| &rule.matches) {
        let path = path_of(spec);
        entry_bytes += ENTRY_BYTES + path.value.as_ref().map_or(0, String::len);
        let values = spec.headers.iter().chain(&spec.query_params).chain([&path]);
        let patterns = values.filter(|value| value.kind.as_deref() == Some(PATTERN));
        size += patterns.map(|value| pattern_size(value.value.as_deref().unwrap_or_default())).sum::<usize>();
    }
    size + ((entry_bytes * route.spec.hostnames.len().max(1) * listeners) >> 10)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_pattern_stands_at_the_directory_of_all_its_matches() {
        for (pattern, expected) in [
            ("^/api/v[0-9]+", "/api/"),
            ("/api/(a|b)", "/api/"),
            ("/api(/.*)?", "/api"),
            ("/api/?x", "/"),
            ("/api/a|/b", "/"),
            ("/a.i/x", "/"),
            ("(?i)/api/x", "/"),
        ] {
            assert_eq!(super::fixed_directory(pattern), expected, "{pattern}");
        }
    }
}

//! From the rules of a route to what the proxy does with requests.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::duration::parse_go_duration;
use client::ObjectKey;
use gateway_proxy::backend::{Backend, BackendPort};
use gateway_proxy::filters::{HeaderChanges, Mirror, PathChange, Redirect, RouteFilters};
use gateway_proxy::headers::is_framing;
use gateway_proxy::owner::RouteOwner;
use gateway_proxy::rule::{Rule, WeightedBackend};
use gateway_proxy::types::PortReference;
use gateway_proxy::types::Service;
use http::StatusCode;
use http::header::{HeaderName, HeaderValue};
use regex::bytes::Regex;

use super::matches::{CompiledMatch, MatchCompiler};
use super::references::{ConditionFault, ReferenceGrants};
use super::route_types::{
    BackendReference, Filter, HeaderModifier, PathModifier, RequestRedirect, Route, RouteKind, RouteMatch, RouteRule,
};
use super::unread;

/// The API's own limit, which keeps the sum of all weights small.
const WEIGHT_MAX: u32 = 1_000_000;

/// The Services and the regular expressions that routes refer to.
pub trait RouteBackends {
    fn service(&self, key: &ObjectKey) -> Option<Arc<Service>>;
    fn pattern(&mut self, text: &str) -> Option<Regex>;
    fn backend(&mut self, key: &ObjectKey, port: BackendPort) -> Arc<Backend>;
}

#[derive(Debug, Default)]
pub struct CompiledRoute {
    /// `None` for a route that is left out.
    pub owner: Option<Arc<RouteOwner>>,
    pub rules: Vec<(Arc<Rule>, Vec<CompiledMatch>)>,
    /// The first reference that does not lead to a backend.
    pub unresolved: Option<ConditionFault>,
    /// Rules with something that is not supported. Their requests get an error: without a filter, they could reach
    /// what it protects.
    pub invalid: Vec<String>,
}

pub struct RuleCompiler<'a> {
    pub kind: RouteKind,
    pub namespace: &'a str,
    pub grants: ReferenceGrants<'a>,
    pub backends: &'a mut dyn RouteBackends,
    unresolved: Option<ConditionFault>,
}

/// A part of a rule that is not supported.
type Unsupported = String;

impl<'a> RuleCompiler<'a> {
    pub fn compile(
        kind: RouteKind,
        route: &'a Route,
        grants: ReferenceGrants<'a>,
        backends: &'a mut dyn RouteBackends,
    ) -> CompiledRoute {
        let namespace = &route.metadata.namespace;
        let mut compiler = Self { kind, namespace, grants, backends, unresolved: None };
        let mut compiled =
            CompiledRoute { owner: Some(RouteOwner::new(kind.name(), &route.metadata)), ..CompiledRoute::default() };
        for (index, spec) in route.spec.rules.iter().enumerate() {
            // A rule without matches is for all requests.
            let all = [RouteMatch::default()];
            let matches = if spec.matches.is_empty() { &all[..] } else { &spec.matches };
            let mut matcher = MatchCompiler { pattern: &mut |text| compiler.backends.pattern(text), fault: None };
            let matches = matches.iter().map(|spec| matcher.compile(spec)).collect();
            let fault = matcher.fault.or_else(|| unread::of_rule(route, spec));
            let rule = fault.map_or(Ok(()), Err).and(compiler.rule(spec)).unwrap_or_else(|error| {
                compiled.invalid.push(format!("rule {index}: {error}"));
                Rule::default()
            });
            compiled.rules.push((Arc::new(rule), matches));
        }
        compiled.unresolved = compiler.unresolved;
        compiled
    }

    fn rule(&mut self, spec: &RouteRule) -> Result<Rule, Unsupported> {
        let mut targets = Vec::new();
        for reference in &spec.backend_refs {
            // The gateway answers a preflight request before it chooses a backend.
            if reference.filters.iter().any(|filter| filter.cors.is_some()) {
                return Err("the filter CORS is supported only for a whole rule".to_owned());
            }
            let weight = reference.weight.unwrap_or(1).min(WEIGHT_MAX);
            targets.push(WeightedBackend {
                backend: self.find(reference),
                weight,
                filters: self.filters(&reference.filters)?,
            });
        }
        Ok(Rule {
            filters: self.filters(&spec.filters)?,
            targets,
            request_limit: limit(spec.timeouts.request.as_deref())?,
            attempt_limit: limit(spec.timeouts.backend_request.as_deref())?,
            ..Rule::default()
        })
    }

    /// Returns the backend of a reference, or notes why there is none.
    fn find(&mut self, reference: &BackendReference) -> Option<Arc<Backend>> {
        let found = self.resolve(reference);
        found.map_err(|fault| self.unresolved.get_or_insert(fault).clone()).ok()
    }

    fn resolve(&mut self, reference: &BackendReference) -> Result<Arc<Backend>, ConditionFault> {
        let from = (self.kind.name(), self.namespace);
        let key = self.grants.resolve(from, &reference.object, "Service", "InvalidKind")?;
        let missing = |what: String| ConditionFault::new("BackendNotFound", what);
        let service = self.backends.service(&key).ok_or_else(|| missing(format!("no Service {key}")))?;
        if service.spec.kind == "ExternalName" {
            // Whoever may create Services could reach any host with the gateway's rights.
            return Err(ConditionFault::new("InvalidKind", format!("the Service {key} is of type ExternalName")));
        }
        let port = PortReference { name: String::new(), number: reference.port };
        let found = port.find(&service);
        let found = found.ok_or_else(|| missing(format!("the Service {key} has no TCP port {}", reference.port)))?;
        if self.kind == RouteKind::Grpc && matches!(found.app_protocol.as_str(), "https" | "HTTPS") {
            let message = format!("the Service {key} wants TLS, which is not supported for gRPC");
            return Err(ConditionFault::new("UnsupportedProtocol", message));
        }
        Ok(self.backends.backend(
            &key,
            BackendPort {
                is_of_traefik: false,
                port,
                protocol: (self.kind == RouteKind::Grpc).then_some(gateway_proxy::backend::BackendProtocol::Http2),
            },
        ))
    }

    fn filters(&mut self, specs: &[Filter]) -> Result<RouteFilters, Unsupported> {
        let mut filters = RouteFilters::default();
        for spec in specs {
            match spec {
                Filter { request_header_modifier: Some(changes), .. } => {
                    filters.request_headers = header_changes(changes)?;
                }
                Filter { response_header_modifier: Some(changes), .. } => {
                    filters.response_headers = header_changes(changes)?;
                }
                Filter { url_rewrite: Some(rewrite), .. } => {
                    filters.host = rewrite.hostname.as_deref().map(header_value).transpose()?;
                    filters.path = rewrite.path.as_ref().and_then(path_change);
                }
                Filter { request_redirect: Some(redirect), .. } => filters.redirect = Some(compile_redirect(redirect)?),
                Filter { cors: Some(cors), .. } => filters.cors = Some(Box::new(cors.clone())),
                Filter { request_mirror: Some(mirror), .. } => {
                    let share = match (&mirror.fraction, mirror.percent) {
                        (Some(fraction), _) => (fraction.numerator, fraction.denominator.unwrap_or(100)),
                        (None, percent) => (percent.unwrap_or(100), 100),
                    };
                    let backend = self.find(&mirror.backend_ref);
                    filters.mirrors.extend(backend.map(|backend| Mirror { backend, share }));
                }
                _ => return Err(format!("the filter {} is not supported", spec.kind)),
            }
        }
        Ok(filters)
    }
}

fn header_value(text: &str) -> Result<HeaderValue, Unsupported> {
    HeaderValue::from_bytes(text.as_bytes()).map_err(|_| format!("{text:?} is not valid in a header"))
}

fn header_name(text: &str) -> Result<HeaderName, Unsupported> {
    let name: HeaderName = text.parse().map_err(|_| format!("{text:?} is not the name of a header"))?;
    match is_framing(&name) {
        true => Err(format!("the header {name} belongs to the connection")),
        false => Ok(name),
    }
}

fn header_changes(spec: &HeaderModifier) -> Result<HeaderChanges, Unsupported> {
    let pairs = |headers: &[super::route_types::Header]| -> Result<Vec<_>, Unsupported> {
        headers.iter().map(|header| Ok((header_name(&header.name)?, header_value(&header.value)?))).collect()
    };
    let remove = spec.remove.iter().map(|name| header_name(name)).collect::<Result<_, _>>()?;
    Ok(HeaderChanges { set: pairs(&spec.set)?, add: pairs(&spec.add)?, remove })
}

fn path_change(spec: &PathModifier) -> Option<PathChange> {
    let prefix = || spec.replace_prefix_match.clone().map(PathChange::Prefix);
    spec.replace_full_path.clone().map(PathChange::Whole).or_else(prefix)
}

fn compile_redirect(spec: &RequestRedirect) -> Result<Redirect, Unsupported> {
    let code = spec.status_code.unwrap_or(302);
    let status = StatusCode::from_u16(code).ok().filter(StatusCode::is_redirection);
    Ok(Redirect {
        status: status.ok_or_else(|| format!("{code} is not a redirect"))?,
        scheme: spec.scheme.clone(),
        host: spec.hostname.clone(),
        port: spec.port,
        path: spec.path.as_ref().and_then(path_change),
    })
}

/// Zero means no limit.
fn limit(text: Option<&str>) -> Result<Option<Duration>, Unsupported> {
    let Some(text) = text else { return Ok(None) };
    let nanos = parse_go_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
    let nanos = nanos.ok_or_else(|| format!("{text:?} is not a duration"))?;
    Ok(Some(Duration::from_nanos(nanos)).filter(|limit| !limit.is_zero()))
}

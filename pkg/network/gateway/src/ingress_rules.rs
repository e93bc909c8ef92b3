//! From the annotations of an Ingress to the rules of its paths.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use regex::bytes::{Regex, RegexBuilder};

use crate::annotations::{HttpsUse, IngressSettings, NGINX, PasswordSource};
use crate::backend::{Backend, BackendPort, BackendProtocol};
use crate::compile::PathClaim;
use crate::external_auth::{AuthSettings, ExternalAuth, ExternalAuthTarget};
use crate::guard::{AccessGuard, BasicAuth, PlainHttp};
use crate::hosts::covers;
use crate::locations::{Location, PathType, literal_start};
use crate::notices::EventNotice;
use crate::passwords::BasicAuthPasswords;
use crate::rule::Rule;
use crate::types::{Ingress, PortReference, Secret};
use crate::variables::RouteVariables;

/// The memory of one regular expression, compiled and for matching.
const PATTERN_SIZE_MAX: usize = 256 << 10;

/// Regular expressions and passwords, which are costly to prepare. Those that a round does not use are forgotten.
#[derive(Default)]
pub struct CompiledAnnotationCache {
    patterns: [HashMap<String, Option<Regex>>; 2],
    /// By the Secret, its version, and whether it is a map.
    passwords: [HashMap<(ObjectKey, String, bool), Arc<BasicAuthPasswords>>; 2],
}

/// Returns a value of this round or the previous one, or else makes it.
fn reuse<K: std::hash::Hash + Eq, V: Clone>(rounds: &mut [HashMap<K, V>; 2], key: K, make: impl FnOnce() -> V) -> V {
    let [current, previous] = rounds;
    current.entry(key).or_insert_with_key(|key| previous.remove(key).unwrap_or_else(make)).clone()
}

impl CompiledAnnotationCache {
    pub fn begin(&mut self) {
        self.patterns[1] = std::mem::take(&mut self.patterns[0]);
        self.passwords[1] = std::mem::take(&mut self.passwords[0]);
    }

    /// Adds the regular expression that a path is, or becomes beside another one.
    pub fn with_regex(&mut self, location: Location) -> Location {
        let text = &location.text;
        let regex = match location.path_type {
            _ if !location.is_pattern && literal_start(text) == text => None,
            // ingress-nginx anchors only the first alternative of `/a|/b`.
            _ if location.is_protected => self.pattern(&format!("^{text}")),
            PathType::Exact => None,
            _ => self.pattern(&format!("^(?:{text})")),
        };
        Location { regex, ..location }
    }

    fn pattern(&mut self, text: &str) -> Option<Regex> {
        reuse(&mut self.patterns, text.to_owned(), || {
            let mut builder = RegexBuilder::new(text);
            builder.unicode(false).case_insensitive(true).dot_matches_new_line(true);
            builder.size_limit(PATTERN_SIZE_MAX).dfa_size_limit(PATTERN_SIZE_MAX).build().ok()
        })
    }

    fn passwords(&mut self, key: ObjectKey, secret: &Secret, is_map: bool) -> Arc<BasicAuthPasswords> {
        reuse(&mut self.passwords, (key, secret.metadata.resource_version.clone(), is_map), || {
            let data = &secret.data;
            Arc::new(if is_map {
                BasicAuthPasswords::new(data.hashes.clone())
            } else {
                BasicAuthPasswords::from_file(&data.auth)
            })
        })
    }
}

/// What the paths of one Ingress share.
pub struct IngressRules {
    pub settings: IngressSettings,
    basic: Option<BasicAuth>,
    auth_target: Option<ExternalAuthTarget>,
}

impl IngressRules {
    pub fn new(
        ingress: &Ingress,
        prepared: &mut CompiledAnnotationCache,
        find_secret: impl Fn(&ObjectKey) -> Option<Arc<Secret>>,
        find_backend: impl FnOnce(&ObjectKey, BackendPort) -> Arc<Backend>,
    ) -> Self {
        let mut settings = IngressSettings::read(&ingress.metadata.annotations);
        let mut close = |problem| settings.notices.push(EventNotice::Closed(problem));
        let namespace = &ingress.metadata.namespace;
        let basic = settings.passwords.as_ref().map(|source| basic_auth(namespace, source, prepared, find_secret));
        let basic = basic.and_then(|found| found.map_err(&mut close).ok());
        let auth_target = settings.external.as_ref().and_then(|external| {
            let found = find_decider(external, find_backend);
            found.ok_or_else(|| close(format!("the annotation {NGINX}auth-url is no HTTP or HTTPS URL"))).ok()
        });
        if let Some(count @ 1..) = basic.as_ref().map(|basic| basic.passwords.count_unusable()) {
            settings.notices.push(EventNotice::Ignored(format!("{count} password hashes are of no supported kind")));
        }
        Self { settings, basic, auth_target }
    }

    /// Returns the rule of a path, and which requests it matches. `closure` is a reason outside of the Ingress to close it.
    pub fn rule(
        &mut self,
        claim: &PathClaim<'_>,
        backend: Arc<Backend>,
        closure: Option<String>,
        prepared: &mut CompiledAnnotationCache,
    ) -> (Rule, Location) {
        let mut guard = self.guard(claim);
        let settings = &mut self.settings;
        if let Some(reason) = closure.filter(|_| !guard.is_closed) {
            guard.is_closed = true;
            settings.notices.push(EventNotice::PathClosed(reason));
        }
        let plain = claim.location();
        let may_be_pattern = claim.path.is_some() && !claim.is_challenge();
        let mut rewrites = settings.rewrites.clone();
        // As in ingress-nginx, a target that equals the path changes nothing.
        rewrites.target.take_if(|target| !may_be_pattern || target.text == plain.text);
        rewrites.redirect.take_if(|_| claim.is_challenge());
        let is_pattern = may_be_pattern && (settings.uses_regex || rewrites.target.is_some());
        let mut location = prepared.with_regex(Location { is_pattern, is_protected: guard.protects(), ..plain });
        if is_pattern && location.regex.is_none() && location.path_type != PathType::Exact {
            guard.is_closed = true;
            settings.notices.push(close_literal_start(&mut location, prepared));
        }
        let variables = route_variables(claim, &location);
        (Rule { guard: Some(guard), limits: settings.limits, rewrites, variables, ..Rule::to(backend) }, location)
    }

    fn guard(&self, claim: &PathClaim<'_>) -> AccessGuard {
        let settings = &self.settings;
        let is_closed = settings.notices.iter().any(|notice| matches!(notice, EventNotice::Closed(_)));
        let guard = AccessGuard { is_closed, ranges: settings.ranges.clone(), ..AccessGuard::default() };
        if claim.is_challenge() {
            return guard;
        }
        let plain_http = match settings.https {
            HttpsUse::Only => PlainHttp::Refused,
            HttpsUse::Redirect => PlainHttp::Redirected,
            HttpsUse::RedirectIfListed if has_tls(claim) => PlainHttp::Redirected,
            _ => PlainHttp::Served,
        };
        let external = self.auth_target.clone().zip(settings.external.clone());
        let external = external.map(|(auth_target, settings)| ExternalAuth { auth_target, settings });
        AccessGuard { plain_http, basic: self.basic.clone(), external, ..guard }
    }
}

/// Lets an invalid pattern match all that it could mean. Otherwise its requests would reach a route with less protection.
fn close_literal_start(location: &mut Location, prepared: &mut CompiledAnnotationCache) -> EventNotice {
    let path = &location.text;
    let start = literal_start(path).to_owned();
    let problem = format!("the path {path:?} is no regular expression in RE2's syntax, so {start:?} is closed");
    location.regex = prepared.pattern(&format!("^{start}"));
    // Only a protection is worth closing the shorter paths of other Ingresses.
    if !location.is_protected {
        location.text = start;
    }
    EventNotice::PathClosed(problem)
}

fn route_variables(claim: &PathClaim<'_>, location: &Location) -> RouteVariables {
    RouteVariables {
        namespace: claim.ingress.metadata.namespace.clone(),
        ingress_name: claim.ingress.metadata.name.clone(),
        service_name: claim.service.name.clone(),
        service_port: claim.service.port.to_string(),
        location_path: location.text.clone(),
        regex: location.regex.clone(),
    }
}

fn has_tls(claim: &PathClaim<'_>) -> bool {
    claim
        .ingress
        .spec
        .tls
        .iter()
        .any(|tls| tls.hosts.is_empty() || tls.hosts.iter().any(|name| covers(name, claim.host)))
}

fn basic_auth(
    namespace: &str,
    source: &PasswordSource,
    prepared: &mut CompiledAnnotationCache,
    find_secret: impl Fn(&ObjectKey) -> Option<Arc<Secret>>,
) -> Result<BasicAuth, String> {
    let name = source.secret.strip_prefix(&format!("{namespace}/")).unwrap_or(&source.secret);
    let key = ObjectKey::new(namespace, name);
    let missing = || format!("the annotation {NGINX}auth-secret names no Secret of this namespace: {name:?}");
    let secret = find_secret(&key).ok_or_else(missing)?;
    let passwords = prepared.passwords(key, &secret, source.is_map);
    if !passwords.has_usable_hash() {
        return Err(format!("the Secret {name} has no password hash of a supported kind"));
    }
    Ok(BasicAuth { realm: source.realm.clone(), passwords })
}

/// The machine cannot resolve the names of Services, so their endpoints get the question directly.
fn find_decider(
    external: &AuthSettings,
    find_backend: impl FnOnce(&ObjectKey, BackendPort) -> Arc<Backend>,
) -> Option<ExternalAuthTarget> {
    let (scheme, authority) = external.origin()?;
    if matches!(authority, "$host" | "$http_host" | "$best_http_host") {
        return Some(ExternalAuthTarget::OwnHost);
    }
    let (protocol, usual_port) = match scheme {
        "http" => (BackendProtocol::Http1, 80),
        "https" => (BackendProtocol::Https, 443),
        _ => return None,
    };
    // The client must not choose who decides.
    let authority: http::uri::Authority = authority.parse().ok().filter(|_| !authority.contains('$'))?;
    let [name, namespace, "svc", ..] = authority.host().split('.').collect::<Vec<_>>()[..] else {
        return Some(ExternalAuthTarget::Outside);
    };
    let port = PortReference { name: String::new(), number: authority.port_u16().unwrap_or(usual_port) };
    let backend = find_backend(&ObjectKey::new(namespace, name), BackendPort { port, protocol: Some(protocol) });
    Some(ExternalAuthTarget::Service(backend))
}

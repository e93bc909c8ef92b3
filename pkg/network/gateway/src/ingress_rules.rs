//! From the annotations of an Ingress to the rules of its paths.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::annotation_reader::NGINX;
use gateway_proxy::backend::{Backend, BackendPort, BackendProtocol};
use gateway_proxy::canary::Canary;
use gateway_proxy::client_limits::{ClientLimitSettings, ClientLimits};
use gateway_proxy::external_auth::{AuthSettings, ExternalAuth, ExternalAuthTarget};
use gateway_proxy::guard::{AccessGuard, BasicAuth, PlainHttp, SourceRanges};
use gateway_proxy::locations::{Location, PathType, literal_start};
use gateway_proxy::notices::EventNotice;
use gateway_proxy::owner::RouteOwner;
use gateway_proxy::passwords::BasicAuthPasswords;
use gateway_proxy::patterns;
use gateway_proxy::rule::Rule;
use gateway_proxy::snippets::{RouteSnippets, Snippet};
use gateway_proxy::types::{Ingress, PortReference, Secret};
use gateway_proxy::variables::RouteVariables;
use regex::bytes::Regex;

use crate::annotations::{HttpsUse, IngressSettings, PasswordSource};
use crate::class::IngressDialect;
use crate::compile::PathClaim;
use crate::host_settings::HostSettings;
use crate::service_settings::ServiceSettings;

/// The memory of one regular expression, compiled and for matching.
const PATTERN_SIZE_MAX: usize = 256 << 10;

/// Regular expressions and passwords, which are costly to prepare, and the counts of rate limits. Those that a round does
/// not use are forgotten.
#[derive(Default)]
pub struct CompiledAnnotationCache {
    patterns: [HashMap<String, Option<Regex>>; 2],
    /// By the Secret, its version, and whether it is a map.
    passwords: [HashMap<(ObjectKey, String, bool), Arc<BasicAuthPasswords>>; 2],
    client_limits: [HashMap<(ObjectKey, ClientLimitSettings), Arc<ClientLimits>>; 2],
}

/// Returns a value of this round or the previous one, or else makes it.
fn reuse<K: std::hash::Hash + Eq, V: Clone>(rounds: &mut [HashMap<K, V>; 2], key: K, make: impl FnOnce() -> V) -> V {
    let [current, previous] = rounds;
    current.entry(key).or_insert_with_key(|key| previous.remove(key).unwrap_or_else(make)).clone()
}

impl CompiledAnnotationCache {
    /// The routes of the kept namespaces stay, and so do their passwords and counts.
    pub fn begin(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.patterns[1] = std::mem::take(&mut self.patterns[0]);
        self.passwords[1] = self.passwords[0].extract_if(|(secret, ..), _| !is_kept(&secret.namespace)).collect();
        self.client_limits[1] =
            self.client_limits[0].extract_if(|(ingress, _), _| !is_kept(&ingress.namespace)).collect();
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

    /// It ignores case, unless it begins with `(?-i)`.
    pub fn pattern(&mut self, text: &str) -> Option<Regex> {
        reuse(&mut self.patterns, text.to_owned(), || {
            patterns::builder(text, PATTERN_SIZE_MAX)?.case_insensitive(true).dot_matches_new_line(true).build().ok()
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

/// What a path gets from outside of its Ingress.
pub struct PathContext {
    pub backend: Arc<Backend>,
    pub service: ServiceSettings,
    pub canary: Option<Canary>,
    /// A reason to close the path.
    pub closure: Option<String>,
    pub host: HostSettings,
    pub peer_ranges: Option<Arc<SourceRanges>>,
}

impl PathContext {
    pub fn is_plain(&self) -> bool {
        self.canary.is_none()
            && self.host.snippet.is_none()
            && self.closure.is_none()
            && self.service.affinity.is_none()
            && !self.service.hides_host
    }
}

/// What the paths of one Ingress share.
pub struct IngressRules {
    pub settings: IngressSettings,
    pub owner: Arc<RouteOwner>,
    basic: Option<BasicAuth>,
    auth_target: Option<ExternalAuthTarget>,
    client_limits: Option<Arc<ClientLimits>>,
}

impl IngressRules {
    pub fn new(
        ingress: &Ingress,
        dialect: IngressDialect,
        prepared: &mut CompiledAnnotationCache,
        find_secret: impl Fn(&ObjectKey) -> Option<Arc<Secret>>,
        find_backend: impl FnOnce(&str, BackendPort) -> Result<ExternalAuthTarget, String>,
    ) -> Self {
        let mut settings = IngressSettings::read(&ingress.metadata.annotations, dialect);
        let mut close = |problem| settings.notices.push(EventNotice::Closed(problem));
        let namespace = &ingress.metadata.namespace;
        let basic = settings.passwords.as_ref().map(|source| basic_auth(namespace, source, prepared, find_secret));
        let basic = basic.and_then(|found| found.map_err(&mut close).ok());
        let auth_target = settings.external.as_ref().and_then(|external| {
            let found = find_decider(external, find_backend);
            found.map_err(|why| close(format!("the annotation {NGINX}auth-url cannot be applied: {why}"))).ok()
        });
        if let Some(count @ 1..) = basic.as_ref().map(|basic| basic.passwords.count_unusable()) {
            settings.notices.push(EventNotice::Ignored(format!("{count} password hashes are of no supported kind")));
        }
        let client_limits = settings.client_limits.clone().map(|limits| {
            let key = (ObjectKey::of(ingress), limits.clone());
            reuse(&mut prepared.client_limits, key, || Arc::new(ClientLimits::new(limits)))
        });
        Self { owner: RouteOwner::new("Ingress", &ingress.metadata), settings, basic, auth_target, client_limits }
    }

    /// Returns the rule of a path, and which requests it matches.
    pub fn rule(
        &mut self,
        claim: &PathClaim<'_>,
        context: PathContext,
        prepared: &mut CompiledAnnotationCache,
    ) -> (Rule, Location) {
        let PathContext { backend, service, canary, closure, host, peer_ranges } = context;
        let mut guard = self.guard(claim, host.has_certificate);
        let settings = &mut self.settings;
        if let Some(reason) = closure.filter(|_| !guard.is_closed) {
            guard.is_closed = true;
            settings.notices.push(EventNotice::PathClosed(reason));
        }
        let mut plain = claim.location();
        if settings.dialect == IngressDialect::Nginx && plain.path_type == PathType::ImplementationSpecific {
            plain.path_type = PathType::Characters;
        }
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
        let mut affinity = settings.affinity.clone().or(service.affinity).map(Box::new);
        // A browser would not send the cookie back for a pattern.
        if let Some(affinity) = affinity.as_mut().filter(|_| location.regex.is_none() && !location.text.is_empty()) {
            affinity.path.get_or_insert_with(|| location.text.replace(';', "%3B"));
        }
        let has_snippets = host.snippet.is_some() || settings.location_snippet.is_some();
        let snippets = (has_snippets && !guard.is_closed && !claim.is_challenge()).then(|| RouteSnippets {
            server: host.snippet.unwrap_or_default(),
            is_server_foreign: host.is_snippet_foreign,
            location: settings.location_snippet.clone().unwrap_or_default(),
        });
        let rule = Rule {
            dialect: settings.dialect,
            peer_ranges,
            snippets: snippets.map(Box::new),
            hash_key: settings.hash_key.clone(),
            guard: Some(guard),
            limits: settings.limits,
            client_limits: self.client_limits.clone(),
            cors: settings.cors.clone(),
            affinity,
            canary: canary.map(Box::new),
            hides_host: service.hides_host,
            rewrites,
            variables: route_variables(claim, &location),
            ..Rule::to(backend)
        };
        (rule, location)
    }

    fn guard(&self, claim: &PathClaim<'_>, has_certificate: bool) -> AccessGuard {
        let settings = &self.settings;
        let is_closed = settings.notices.iter().any(|notice| matches!(notice, EventNotice::Closed(_)));
        let guard = AccessGuard { is_closed, ranges: settings.ranges.clone(), ..AccessGuard::default() };
        if claim.is_challenge() {
            return guard;
        }
        let plain_http = match settings.https {
            HttpsUse::Only => PlainHttp::Refused,
            HttpsUse::Redirect => PlainHttp::Redirected,
            HttpsUse::RedirectIfListed if claim.has_tls() => PlainHttp::Redirected,
            HttpsUse::RedirectIfCertified if has_certificate => PlainHttp::Redirected,
            _ if !settings.redirects_login => PlainHttp::Served,
            _ if has_certificate || claim.wants_certificate() => PlainHttp::Redirected,
            _ => PlainHttp::RedirectedIfCertified,
        };
        let external = self.auth_target.clone().zip(settings.external.clone());
        let external = external.map(|(auth_target, settings)| ExternalAuth { auth_target, settings });
        let has_denying_snippet = settings.location_snippet.as_deref().is_some_and(Snippet::denies);
        AccessGuard { has_denying_snippet, plain_http, basic: self.basic.clone(), external, ..guard }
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

fn find_decider(
    external: &AuthSettings,
    find_backend: impl FnOnce(&str, BackendPort) -> Result<ExternalAuthTarget, String>,
) -> Result<ExternalAuthTarget, String> {
    const NO_URL: &str = "it is no HTTP or HTTPS URL with a fixed host";
    let (scheme, authority) = external.origin().ok_or(NO_URL)?;
    if matches!(authority, "$host" | "$http_host" | "$best_http_host") {
        return Ok(ExternalAuthTarget::OwnHost);
    }
    let (protocol, usual_port) = match scheme {
        "http" => (BackendProtocol::Http1, 80),
        "https" => (BackendProtocol::Https, 443),
        _ => return Err(NO_URL.to_owned()),
    };
    // The client must not choose who decides.
    let authority: http::uri::Authority = authority.parse().ok().filter(|_| !authority.contains('$')).ok_or(NO_URL)?;
    let port = PortReference { name: String::new(), number: authority.port_u16().unwrap_or(usual_port) };
    find_backend(
        &authority.host().to_ascii_lowercase(),
        BackendPort { port, protocol: Some(protocol), is_of_traefik: false },
    )
}

//! From the annotations of an Ingress to the rules of its paths.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use http::HeaderName;
use regex::bytes::{Regex, RegexBuilder};

use crate::annotations::{HttpsUse, NGINX, Notice, PasswordSource, Settings};
use crate::backend::{Backend, BackendPort, Protocol};
use crate::compile::Claim;
use crate::external_auth::{AuthSettings, Decider, ExternalAuth};
use crate::filters::PathChange;
use crate::guard::{BasicAuth, Guard, PlainHttp};
use crate::passwords::Passwords;
use crate::rule::Rule;
use crate::table::Pattern;
use crate::types::{Ingress, PortReference, Secret};

/// The paths of cert-manager's solver. An authority asks there over HTTP and without a password.
const ACME_CHALLENGE: &str = "/.well-known/acme-challenge/";
/// The memory of one regular expression, compiled and for matching.
const PATTERN_SIZE_MAX: usize = 256 << 10;
const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// Regular expressions and passwords, which are costly to prepare. Those that a round does not use are forgotten.
#[derive(Default)]
pub struct Prepared {
    patterns: [HashMap<String, Option<Regex>>; 2],
    /// By the Secret, its version, and whether it is a map.
    passwords: [HashMap<(ObjectKey, String, bool), Arc<Passwords>>; 2],
}

/// Returns a value of this round or the previous one, or else makes it.
fn reuse<K: std::hash::Hash + Eq, V: Clone>(rounds: &mut [HashMap<K, V>; 2], key: K, make: impl FnOnce() -> V) -> V {
    let [current, previous] = rounds;
    current.entry(key).or_insert_with_key(|key| previous.remove(key).unwrap_or_else(make)).clone()
}

impl Prepared {
    pub fn begin(&mut self) {
        self.patterns[1] = std::mem::take(&mut self.patterns[0]);
        self.passwords[1] = std::mem::take(&mut self.passwords[0]);
    }

    /// Like nginx: from the start of the path, in any case.
    fn pattern(&mut self, text: &str) -> Option<Regex> {
        reuse(&mut self.patterns, text.to_owned(), || {
            let mut builder = RegexBuilder::new(&format!("^(?:{text})"));
            builder.unicode(false).case_insensitive(true);
            builder.size_limit(PATTERN_SIZE_MAX).dfa_size_limit(PATTERN_SIZE_MAX).build().ok()
        })
    }

    fn passwords(&mut self, key: ObjectKey, secret: &Secret, is_map: bool) -> Arc<Passwords> {
        reuse(&mut self.passwords, (key, secret.metadata.resource_version.clone(), is_map), || {
            let data = &secret.data;
            Arc::new(if is_map { Passwords::new(data.hashes.clone()) } else { Passwords::from_file(&data.auth) })
        })
    }
}

/// What the paths of one Ingress share.
pub struct IngressRules {
    pub settings: Settings,
    basic: Option<BasicAuth>,
    decider: Option<Decider>,
}

impl IngressRules {
    pub fn new(
        ingress: &Ingress,
        prepared: &mut Prepared,
        find_secret: impl Fn(&ObjectKey) -> Option<Arc<Secret>>,
        find_backend: impl FnOnce(&ObjectKey, BackendPort) -> Arc<Backend>,
    ) -> Self {
        let mut settings = Settings::read(&ingress.metadata.annotations);
        let mut close = |problem| settings.notices.push(Notice::Closed(problem));
        let namespace = &ingress.metadata.namespace;
        let basic = settings.passwords.as_ref().map(|source| basic_auth(namespace, source, prepared, find_secret));
        let basic = basic.and_then(|found| found.map_err(&mut close).ok());
        let decider = settings.external.as_ref().and_then(|external| {
            let found = find_decider(external, find_backend);
            found.ok_or_else(|| close(format!("the annotation {NGINX}auth-url is no HTTP or HTTPS URL"))).ok()
        });
        if let Some(count @ 1..) = basic.as_ref().map(|basic| basic.passwords.count_unusable()) {
            settings.notices.push(Notice::Ignored(format!("{count} password hashes are of no supported kind")));
        }
        Self { settings, basic, decider }
    }

    /// Returns the rule of a path, and its regular expression if it is one.
    pub fn rule(
        &mut self,
        claim: &Claim<'_>,
        backend: Arc<Backend>,
        prepared: &mut Prepared,
    ) -> (Rule, Option<Pattern>) {
        let path = claim.path.map_or("", |path| path.path.as_str());
        let is_challenge = path.starts_with(ACME_CHALLENGE);
        let (mut rule, mut guard, settings) = (Rule::to(backend), self.guard(claim, is_challenge), &mut self.settings);
        rule.limits = settings.limits;
        rule.filters.host.clone_from(&settings.backend_host);
        rule.filters.request_headers.set.extend(settings.forwarded_prefix.clone().map(|text| (FORWARDED_PREFIX, text)));

        let mut pattern = None;
        if settings.uses_patterns && !is_challenge && !path.is_empty() {
            let is_exact = claim.path.is_some_and(|path| path.path_type == "Exact");
            let regex = prepared.pattern(&if is_exact { regex::escape(path) } else { path.to_owned() });
            // Like ingress-nginx, a target that equals the path changes nothing.
            let target = settings.rewrite_target.as_deref().filter(|target| *target != path);
            rule.filters.path = regex.clone().zip(target).map(|(regex, target)| PathChange::pattern(regex, target));
            pattern = regex.map(|regex| Pattern { regex, length: path.len() });
            if pattern.is_none() {
                // Otherwise its requests would reach a route with less protection.
                let start = path.split(|c| r"\^$.|?*+()[]{}".contains(c)).next().unwrap_or_default();
                pattern = prepared.pattern(&regex::escape(start)).map(|regex| Pattern { regex, length: start.len() });
                guard.is_closed = true;
                let problem =
                    format!("the path {path:?} is no regular expression in RE2's syntax, so {start:?} is closed");
                settings.notices.push(Notice::PathClosed(problem));
            }
            pattern = pattern.filter(|_| !is_exact);
        }
        (Rule { guard: Some(guard), ..rule }, pattern)
    }

    fn guard(&self, claim: &Claim<'_>, is_challenge: bool) -> Guard {
        let settings = &self.settings;
        let is_closed = settings.notices.iter().any(|notice| matches!(notice, Notice::Closed(_)));
        let guard = Guard { is_closed, ranges: settings.ranges.clone(), ..Guard::default() };
        if is_challenge {
            return guard;
        }
        let plain_http = match settings.https {
            HttpsUse::Only => PlainHttp::Refused,
            HttpsUse::Redirect => PlainHttp::Redirected,
            HttpsUse::RedirectIfListed if has_tls(claim) => PlainHttp::Redirected,
            _ => PlainHttp::Served,
        };
        let external = self.decider.clone().zip(settings.external.clone());
        let external = external.map(|(decider, settings)| ExternalAuth { decider, settings });
        Guard { plain_http, basic: self.basic.clone(), external, ..guard }
    }
}

fn has_tls(claim: &Claim<'_>) -> bool {
    let parent = claim.host.split_once('.').map(|(_, parent)| parent);
    let covers = |listed: &String| listed == claim.host || (parent.is_some() && listed.strip_prefix("*.") == parent);
    claim.ingress.spec.tls.iter().any(|tls| tls.hosts.is_empty() || tls.hosts.iter().any(covers))
}

fn basic_auth(
    namespace: &str,
    source: &PasswordSource,
    prepared: &mut Prepared,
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
    Ok(BasicAuth { challenge: source.challenge.clone(), passwords })
}

/// The machine cannot resolve the names of Services, so their endpoints get the question directly.
fn find_decider(
    external: &AuthSettings,
    find_backend: impl FnOnce(&ObjectKey, BackendPort) -> Arc<Backend>,
) -> Option<Decider> {
    let (scheme, authority) = external.url.origin()?;
    if matches!(authority, "$host" | "$http_host" | "$best_http_host") {
        return Some(Decider::OwnHost);
    }
    let (protocol, usual_port) = match scheme {
        "http" => (Protocol::Http1, 80),
        "https" => (Protocol::Https, 443),
        _ => return None,
    };
    // The client must not choose who decides.
    let authority: http::uri::Authority = authority.parse().ok().filter(|_| !authority.contains('$'))?;
    let [name, namespace, "svc", ..] = authority.host().split('.').collect::<Vec<_>>()[..] else {
        return Some(Decider::Outside);
    };
    let port = PortReference { name: String::new(), number: authority.port_u16().unwrap_or(usual_port) };
    let backend = find_backend(&ObjectKey::new(namespace, name), BackendPort { port, protocol: Some(protocol) });
    Some(Decider::Service(backend))
}

//! The paths of the class `traefik`, in Traefik's order: the highest priority counts, whatever the host.
//! See <https://doc.traefik.io/traefik/reference/routing-configuration/http/routing/rules-and-priority/>.

use std::cmp::Reverse;

use regex::bytes::Regex;

use crate::annotation_reader::{AnnotationReader, TRAEFIK, flag, list, number};
use crate::hosts::{ByHost, Rank};
use crate::target::decoded;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum MatcherKind {
    Path,
    #[default]
    PathPrefix,
    PathRegexp,
}

/// The `router.*` annotations of an Ingress.
#[derive(Clone, Copy, Debug)]
pub struct RouterSettings {
    pub serves_http: bool,
    pub serves_https: bool,
    /// `None` for the length of the rule.
    pub priority: Option<i64>,
    /// For paths of the type ImplementationSpecific.
    pub matcher: MatcherKind,
}

impl Default for RouterSettings {
    fn default() -> Self {
        Self { serves_http: true, serves_https: true, priority: None, matcher: MatcherKind::default() }
    }
}

impl RouterSettings {
    /// Reads only the ports. Other entry points than `web` and `websecure` are ports that the gateway does not have.
    pub fn read_ports(reader: &mut AnnotationReader<'_>) -> Self {
        let points = reader.traefik("router.entrypoints", |text| {
            let points = ["web", "websecure"].map(|name| list(text).any(|point| point == name));
            points.contains(&true).then_some(points)
        });
        let [web, websecure] = points.unwrap_or([true; 2]);
        let needs_tls = reader.traefik("router.tls", flag) == Some(true);
        Self { serves_http: web && !needs_tls, serves_https: websecure, ..Self::default() }
    }

    pub fn read(reader: &mut AnnotationReader<'_>) -> Self {
        let ports = Self::read_ports(reader);
        let matcher = reader.traefik("router.pathmatcher", |text| match text {
            "Path" => Some(MatcherKind::Path),
            "PathPrefix" => Some(MatcherKind::PathPrefix),
            "PathRegexp" => Some(MatcherKind::PathRegexp),
            _ => None,
        });
        Self {
            // Any detail of TLS turns it on.
            serves_http: ports.serves_http && !reader.has_any(&format!("{TRAEFIK}router.tls.")),
            priority: reader.traefik("router.priority", number).filter(|priority| *priority != 0),
            matcher: matcher.unwrap_or_default(),
            ..ports
        }
    }
}

#[derive(Clone, Debug)]
pub enum PathMatcher {
    Exact(String),
    /// By characters: `/foo` matches `/foobar`.
    Prefix(String),
    Pattern(Regex),
}

impl PathMatcher {
    fn matches(&self, path: &[u8]) -> bool {
        match self {
            Self::Exact(text) => *decoded(text) == *path,
            Self::Prefix(text) => path.starts_with(&decoded(text)),
            Self::Pattern(regex) => regex.is_match(path),
        }
    }
}

/// The priority without an annotation: the length of the rule that Traefik writes for a path of an Ingress.
pub fn rule_length(host: &str, kind: MatcherKind, path: &str) -> i64 {
    let host = (!host.is_empty()).then(|| format!("Host({host:?})"));
    let path = (!path.is_empty()).then(|| format!("{kind:?}({path:?})"));
    i64::try_from(host.into_iter().chain(path).collect::<Vec<_>>().join(" && ").len()).unwrap_or(i64::MAX)
}

#[derive(Clone, Debug)]
pub struct TraefikRouter<R> {
    pub matcher: PathMatcher,
    pub priority: i64,
    pub is_protected: bool,
    pub route: R,
}

impl<R> TraefikRouter<R> {
    /// Traefik leaves the order of equal priorities to chance. Here a protection comes first.
    fn order(&self) -> Reverse<(i64, bool)> {
        Reverse((self.priority, self.is_protected))
    }
}

/// The routers of one port.
#[derive(Debug)]
pub struct TraefikRouters<R>(ByHost<Vec<TraefikRouter<R>>>);

impl<R> TraefikRouters<R> {
    /// Takes routers with their hosts. Of equal routers, the first one counts.
    pub fn new(all: Vec<(&str, TraefikRouter<R>)>) -> Self {
        let mut hosts = ByHost::with_short_wildcards();
        for (host, router) in all {
            hosts.entry(host, Vec::new).push(router);
        }
        for routers in hosts.values_mut() {
            routers.sort_by_key(TraefikRouter::order);
        }
        Self(hosts)
    }

    /// Returns the route of a request, and how precisely its host matches.
    pub fn find(&self, host: &str, path: &str) -> Option<(Rank, &R)> {
        let best_of_hosts = self.0.find(host).filter_map(|(rank, routers)| {
            let path = decoded(path);
            Some((rank, routers.iter().find(|router| router.matcher.matches(&path))?))
        });
        best_of_hosts.min_by_key(|(_, router)| router.order()).map(|(rank, router)| (rank, &router.route))
    }
}

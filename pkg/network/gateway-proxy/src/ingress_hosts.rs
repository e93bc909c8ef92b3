//! The routes of Ingresses, and the choice between those of different namespaces.
//!
//! Each namespace has tables of its own, so its patterns and priorities never change the paths of another. Only the best
//! routes of the namespaces compete for a request.

use std::sync::Arc;

use crate::ACME_CHALLENGE;
use crate::hosts::{ByHost, Rank};
use crate::locations::fixed_start;
use crate::owner::RouteOwner;
use crate::rule::Rule;
use crate::table::RoutingTable;
use crate::target::decoded;
use crate::traefik_routers::TraefikRouters;

/// Among the routes without a host, the last kind counts.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum RouteSource {
    DefaultBesideRules,
    DefaultAlone,
    Path,
}

/// A path or the default backend of an Ingress.
#[derive(Clone, Debug)]
pub struct IngressRoute {
    pub rule: Arc<Rule>,
    pub owner: Arc<RouteOwner>,
    pub source: RouteSource,
    /// As the Ingress has it; empty for a default backend.
    pub path: Arc<str>,
}

impl IngressRoute {
    /// The start of a request's path that this route spells out. Only this part counts between namespaces, because a
    /// long pattern can match a short path.
    pub fn spelt_part<'a>(&self, path: &'a [u8]) -> &'a [u8] {
        let fixed = fixed_start(&self.path, path);
        let fixed = decoded(fixed.trim_end_matches('/'));
        path.get(..fixed.len()).filter(|start| start.eq_ignore_ascii_case(&fixed)).unwrap_or_default()
    }

    /// Whether a newer route of another namespace may have the requests for `longer`, a path below this one. For a
    /// challenge, [`ChallengeRights`](crate::owner::ChallengeRights) has already left out the namespaces that may not.
    pub fn makes_room_for(&self, other: &RouteOwner, longer: &[u8], rank: Rank) -> bool {
        self.owner.shares_with(other).unwrap_or_else(|| {
            // Sign-in services, such as oauth2-proxy, have a path on each host that they protect.
            let external = self.rule.guard.as_ref().and_then(|guard| guard.external.as_ref());
            let is_sign_in = external.is_some_and(|external| external.settings.path().as_bytes().starts_with(longer));
            rank == 0 || !self.rule.protects() || is_sign_in || longer.starts_with(ACME_CHALLENGE.as_bytes())
        })
    }
}

pub type IngressTable = RoutingTable<IngressRoute>;
/// A route, and how precisely its host matches.
pub type RankedRoute<'a> = (Rank, &'a IngressRoute);

/// The routes that the Ingresses of one namespace have on a port.
#[derive(Debug)]
pub struct NamespaceRoutes {
    pub table: Arc<IngressTable>,
    /// Those of the class `traefik`.
    pub traefik: TraefikRouters<IngressRoute>,
    /// The redirects of the path `/`.
    pub app_roots: Arc<ByHost<IngressRoute>>,
}

impl NamespaceRoutes {
    /// Between classes, the more precise host counts, then the longer path, then a protection, then the older Ingress.
    /// A default backend comes last.
    fn find<'a>(&'a self, host: &str, path: &str) -> Option<RankedRoute<'a>> {
        let order = |&(rank, route): &RankedRoute<'a>| {
            let is_protected = route.rule.protects();
            let length = if is_protected { &route.path } else { crate::locations::literal_start(&route.path) }.len();
            (length > 0 || is_protected, rank, length, is_protected, std::cmp::Reverse(route.owner.creation_order()))
        };
        let found = match (self.traefik.find(host, path), self.table.find(host, path, Some)) {
            (Some(of_traefik), Some(own)) => Some(std::cmp::max_by_key(of_traefik, own, order)),
            (of_traefik, own) => own.or(of_traefik),
        };

        let app_root = (path == "/").then(|| self.app_roots.find(host).next()).flatten();
        app_root.filter(|(rank, _)| found.is_none_or(|(other, _)| *rank >= other)).or(found)
    }
}

/// The routes of all Ingresses on a port.
#[derive(Debug, Default)]
pub struct IngressHosts(ByHost<Vec<Arc<NamespaceRoutes>>>);

impl IngressHosts {
    pub fn with_capacity(hosts: usize) -> Self {
        Self(ByHost::with_capacity(hosts))
    }

    /// `hosts` are all that `routes` has, each once.
    pub fn add(&mut self, hosts: &[String], routes: &Arc<NamespaceRoutes>) {
        for host in hosts {
            self.0.entry(host, || Vec::with_capacity(1)).push(routes.clone());
        }
    }

    /// The best route of each namespace.
    pub fn candidates<'a>(&'a self, host: &str, path: &str) -> impl Iterator<Item = RankedRoute<'a>> {
        self.0.find(host).flat_map(|(_, namespaces)| namespaces).filter_map(move |routes| routes.find(host, path))
    }

    /// Only the routes of the objects that `admits` accepts compete.
    pub fn find(&self, host: &str, path: &str, admits: impl Fn(&RouteOwner) -> bool) -> Option<RankedRoute<'_>> {
        let mut candidates = self.candidates(host, path).filter(|(_, route)| admits(&route.owner));
        let first = candidates.next()?;
        let mut all: Vec<_> = candidates.filter(|(_, other)| !std::ptr::eq(*other, first.1)).collect();
        if all.is_empty() {
            return Some(first);
        }

        all.push(first);
        all.sort_by_key(|(_, route)| route.owner.creation_order());
        let path = decoded(path);
        all.into_iter().reduce(|older, newer| if replaces(newer, older, &path) { newer } else { older })
    }
}

/// A newer route needs a more precise host, or a longer path that the older one makes room for.
fn replaces((new_rank, newer): RankedRoute<'_>, (rank, older): RankedRoute<'_>, path: &[u8]) -> bool {
    if new_rank != rank {
        let is_fallback = newer.source != RouteSource::Path && !newer.rule.protects();
        return new_rank > rank && !(is_fallback && older.source == RouteSource::Path);
    }
    if rank == 0 && newer.source != older.source {
        return newer.source > older.source;
    }

    let longer = newer.spelt_part(path);
    longer.len() > older.spelt_part(path).len() && older.makes_room_for(&newer.owner, longer, rank)
}

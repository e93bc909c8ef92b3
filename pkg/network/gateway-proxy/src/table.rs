//! The routing table: from the host and path of a request to its route.
//!
//! A lookup costs a few hash lookups, however many routes there are: one for each form of the host and, in each, one
//! for each path element down to the deepest prefix. The [`Locations`] of a host are tried one by one.

use std::borrow::Cow;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

use crate::hosts::{ByHost, Rank};
use crate::locations::Locations;

/// The part of the paths that a route matches.
#[derive(Clone, Copy, Debug)]
pub enum PathMatch<'a> {
    Exact(&'a str),
    /// Matches whole elements: `/a` matches `/a/b`, but not `/ab`. A slash at the end makes no difference.
    Prefix(&'a str),
}

/// The routes of one host.
#[derive(Debug)]
struct HostPaths<R> {
    exact: HashMap<String, R>,
    /// Without the slash at the end.
    prefixes: HashMap<String, R>,
    /// The number of elements in the longest prefix, which bounds the cost of a lookup.
    depth: usize,
    /// A host with these has no other paths.
    locations: Option<Locations<R>>,
    /// For paths without a route.
    default: Option<R>,
}

impl<R> Default for HostPaths<R> {
    fn default() -> Self {
        Self { exact: HashMap::new(), prefixes: HashMap::new(), depth: 0, locations: None, default: None }
    }
}

impl<R> HostPaths<R> {
    fn entry(&mut self, path: PathMatch<'_>) -> Entry<'_, String, R> {
        match path {
            PathMatch::Exact(path) => self.exact.entry(path.to_owned()),
            PathMatch::Prefix(path) => {
                let path = path.strip_suffix('/').unwrap_or(path);
                self.depth = self.depth.max(path.matches('/').count());
                self.prefixes.entry(path.to_owned())
            }
        }
    }

    fn find<'a, F>(&'a self, path: &str, choose: &mut impl FnMut(&'a R) -> Option<F>) -> Option<F> {
        if let Some(locations) = &self.locations {
            return choose(&locations.find(path)?.1);
        }
        if let Some(found) = self.exact.get(path).and_then(&mut *choose) {
            return Some(found);
        }
        // Each slash ends a possible prefix, and so does the end of the path.
        let slashes = path.match_indices('/').map(|(index, _)| index);
        let mut prefix = &path[..slashes.chain([path.len()]).take(self.depth + 1).last()?];
        loop {
            if let Some(found) = self.prefixes.get(prefix).and_then(&mut *choose) {
                return Some(found);
            }
            prefix = &prefix[..prefix.rfind('/')?];
        }
    }
}

/// The routes of several hosts.
#[derive(Debug)]
pub struct RoutingTable<R>(ByHost<HostPaths<R>>);

impl<R> RoutingTable<R> {
    pub fn of_ingresses() -> Self {
        Self(ByHost::with_short_wildcards())
    }

    pub fn of_gateways() -> Self {
        Self(ByHost::with_long_wildcards())
    }

    /// The place of a route. An empty host means all hosts, and `*.` at the start is a wildcard.
    pub fn entry(&mut self, host: &str, path: PathMatch<'_>) -> Entry<'_, String, R> {
        self.0.entry(host, HostPaths::default).entry(path)
    }

    pub fn set_locations(&mut self, host: &str, locations: Locations<R>) {
        self.0.entry(host, HostPaths::default).locations = Some(locations);
    }

    /// Sets the route for requests to `host` that no other route of any host matches, unless there is one already.
    pub fn add_default(&mut self, host: &str, route: R) {
        self.0.entry(host, HostPaths::default).default.get_or_insert(route);
    }

    /// Returns the first result of `choose` for the routes that match, and how precisely their host does. The more
    /// precise host comes first, then the exact path, then the longest prefix. `host` is in the form of [`host_name`].
    pub fn find<'a, F>(
        &'a self,
        host: &str,
        path: &str,
        mut choose: impl FnMut(&'a R) -> Option<F>,
    ) -> Option<(Rank, F)> {
        let found = self.0.find(host).find_map(|(rank, paths)| Some((rank, paths.find(path, &mut choose)?)));
        let mut default = |(rank, paths): (Rank, &'a HostPaths<R>)| Some((rank, choose(paths.default.as_ref()?)?));
        found.or_else(|| self.0.find(host).find_map(&mut default))
    }
}

/// The host of a `Host` header or authority: lower case, without the port and the dot at the end.
pub fn host_name(authority: &str) -> Cow<'_, str> {
    let host = match authority.rsplit_once(':') {
        // The colons of an IPv6 address are in brackets.
        Some((host, port)) if !port.ends_with(']') => host,
        _ => authority,
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    match host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => Cow::Owned(host.to_ascii_lowercase()),
        false => Cow::Borrowed(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(routes: &[(&str, PathMatch<'_>, &'static str)]) -> RoutingTable<&'static str> {
        let mut table = RoutingTable::of_ingresses();
        for (host, path, route) in routes {
            table.entry(host, *path).or_insert(*route);
        }
        table
    }

    fn find(table: &RoutingTable<&'static str>, host: &str, path: &str) -> Option<&'static str> {
        table.find(host, path, |route| Some(*route)).map(|(_, route)| route)
    }

    #[test]
    fn paths_match_by_element() {
        use PathMatch::{Exact, Prefix};
        // The table in the documentation of Ingress: route, path, whether they match.
        let cases = [
            (Prefix("/"), "/any/path", true),
            (Exact("/foo"), "/foo", true),
            (Exact("/foo"), "/bar", false),
            (Exact("/foo"), "/foo/", false),
            (Exact("/foo/"), "/foo", false),
            (Prefix("/foo"), "/foo", true),
            (Prefix("/foo"), "/foo/", true),
            (Prefix("/foo"), "/FOO", false),
            (Prefix("/foo/"), "/foo", true),
            (Prefix("/foo/"), "/foo/", true),
            (Prefix("/aaa/bb"), "/aaa/bbb", false),
            (Prefix("/aaa/bbb"), "/aaa/bbb", true),
            (Prefix("/aaa/bbb/"), "/aaa/bbb", true),
            (Prefix("/aaa/bbb"), "/aaa/bbb/", true),
            (Prefix("/aaa/bbb"), "/aaa/bbb/ccc", true),
            (Prefix("/aaa/bbb"), "/aaa/bbbxyz", false),
            (Prefix("/aaa/bbb"), "/aaa", false),
            (Prefix(""), "/", true),
            (Prefix("/"), "*", false),
        ];
        for (route, path, matches) in cases {
            let found = find(&table(&[("", route, "backend")]), "a.example", path).is_some();
            assert_eq!(found, matches, "{route:?} and {path}");
        }
    }

    #[test]
    fn the_most_specific_route_counts() {
        use PathMatch::{Exact, Prefix};
        let mut table = table(&[
            ("a.example", Prefix("/"), "root"),
            ("a.example", Prefix("/x"), "x"),
            ("a.example", Prefix("/x/y"), "xy"),
            ("a.example", Exact("/x/y"), "exactly xy"),
            ("a.example", Exact("/x/y"), "too late"),
            ("*.example", Prefix("/"), "wildcard"),
            ("b.example", Prefix("/only"), "only"),
            ("", Prefix("/shared"), "shared"),
        ]);
        table.add_default("c.d.example", "default of c.d");
        table.add_default("", "default");
        let cases = [
            ("a.example", "/", "root"),
            ("a.example", "/x/z/y", "x"),
            ("a.example", "/x/y", "exactly xy"),
            ("a.example", "/x/y/", "xy"),
            ("z.example", "/x/y", "wildcard"),
            ("b.example", "/only/1", "only"),
            ("b.example", "/other", "wildcard"),
            ("example", "/", "default"),
            ("c.d.example", "/shared/1", "shared"),
            ("c.d.example", "/", "default of c.d"),
            ("", "/shared", "shared"),
        ];
        for (host, path, backend) in cases {
            assert_eq!(find(&table, host, path), Some(backend), "{host}{path}");
        }
    }

    #[test]
    fn hosts_lose_port_and_case() {
        let cases = [
            ("Web.Example:8080", "web.example"),
            ("web.example.", "web.example"),
            ("192.0.2.1:80", "192.0.2.1"),
            ("[2001:db8::1]:80", "[2001:db8::1]"),
            ("[2001:db8::1]", "[2001:db8::1]"),
            ("", ""),
        ];
        for (authority, host) in cases {
            assert_eq!(host_name(authority), host);
        }
    }
}

//! The paths of a host that has regular expressions or protections, in the order of ingress-nginx: the longest text
//! first, then the reverse order of bytes.
//!
//! One regular expression makes all paths of its host case-insensitive. ingress-nginx then also ignores their
//! `pathType`. Here only a protected path grows like that, so an open one never exposes more than its type says.

use std::cmp::Reverse;

use regex::bytes::Regex;

use crate::target::decoded;

/// The characters that only a regular expression has. A dot is too common in plain paths.
const OPERATORS: &str = r"\^$|?*+()[]{}";

/// The text before the first operator of a regular expression.
pub fn literal_start(path: &str) -> &str {
    match path.split_once(|c| OPERATORS.contains(c)) {
        Some((start, _)) => start.trim_end_matches('.'),
        None => path,
    }
}

/// The fixed text that a path of an Ingress has in common with a request: `/db` for `/(admin|db)` and `/db/x`.
pub fn fixed_start(pattern: &str, path: &[u8]) -> String {
    let start = literal_start(pattern);
    let group = pattern[start.len()..].strip_prefix('(').and_then(|rest| rest.split_once(')'));
    let words = group.map_or("", |(words, _)| words.trim_start_matches("?:"));
    let mut longer = words.split('|').map(|word| format!("{start}{}", literal_start(word)));
    let found =
        longer.find(|text| path.get(..text.len()).is_some_and(|sent| sent.eq_ignore_ascii_case(text.as_bytes())));
    found.unwrap_or_else(|| start.to_owned())
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum PathType {
    Exact,
    #[default]
    Prefix,
    ImplementationSpecific,
    /// The meaning of `ImplementationSpecific` in ingress-nginx: `/foo` matches `/foobar`.
    Characters,
    /// `/a` on behalf of the prefix `/a/`.
    WithoutSlash,
}

/// A path of an Ingress.
#[derive(Clone, Debug, Default)]
pub struct Location {
    pub text: String,
    pub path_type: PathType,
    /// Whether its own Ingress declares the path a regular expression.
    pub is_pattern: bool,
    /// Counts if any path of the host is a pattern.
    pub regex: Option<Regex>,
    pub is_protected: bool,
}

impl Location {
    /// Whether a lookup of the text alone gives the right answer. Clients may encode other characters.
    pub fn is_simple(&self) -> bool {
        let is_plain = |byte| byte == b'/' || crate::target::is_unreserved(byte);
        !self.is_pattern
            && !self.is_protected
            && self.path_type != PathType::Characters
            && self.text.bytes().all(is_plain)
    }

    /// `sent` is the path of a request, and `path` is its decoded form.
    fn matches(&self, sent: &str, path: &[u8], has_patterns: bool) -> bool {
        if let Some(regex) = self.regex.as_ref().filter(|_| has_patterns)
            && (regex.is_match(path) || (self.text.contains('%') && regex.is_match(sent.as_bytes())))
        {
            return true;
        }
        let text = decoded(&self.text);
        let Some((start, rest)) = path.split_at_checked(text.len()) else { return false };
        let is_start = if has_patterns { start.eq_ignore_ascii_case(&text) } else { *start == *text };
        is_start
            && match self.path_type {
                PathType::WithoutSlash => rest.is_empty(),
                PathType::Characters => true,
                PathType::ImplementationSpecific if self.is_protected => true,
                _ if self.is_protected && has_patterns => true,
                PathType::Exact => rest.is_empty(),
                _ => rest.is_empty() || rest.starts_with(b"/") || text.ends_with(b"/"),
            }
    }

    /// Whether this pattern reaches into `other` without naming it, as `/(.*)` and `/[a-z]+/[0-9]+` do with `/api`. Both
    /// match `path`.
    fn swallows(&self, other: &Self, path: &[u8]) -> bool {
        let start = fixed_start(&other.text, path);
        let (own_start, rest) = self.text.split_at(literal_start(&self.text).len());
        let skips_any_text =
            [".*", ".+", "[^"].iter().any(|any| rest.trim_start_matches(['(', '?', ':']).starts_with(any));
        let name = start.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let lacks_name = !self.text.to_ascii_lowercase().contains(&name.to_ascii_lowercase());
        own_start.len() < start.len()
            && self.text != other.text
            && self.regex.as_ref().is_some_and(|regex| skips_any_text || lacks_name || regex.is_match(start.as_bytes()))
    }

    fn without_slash(&self) -> Option<Self> {
        let text = self.text.strip_suffix('/').filter(|_| !self.is_pattern && self.path_type != PathType::Exact)?;
        Some(Self { text: text.to_owned(), path_type: PathType::WithoutSlash, regex: None, ..*self })
    }
}

#[derive(Debug)]
pub struct Locations<R> {
    sorted: Vec<(Location, R)>,
    has_patterns: bool,
}

impl<R: Clone> Locations<R> {
    /// Of equal paths, the first one counts.
    pub fn new(mut all: Vec<(Location, R)>) -> Self {
        let shortened = all.iter().filter_map(|(location, route)| Some((location.without_slash()?, route.clone())));
        all.extend(shortened.collect::<Vec<_>>());
        all.sort_by_cached_key(|(location, _)| {
            Reverse((location.text.len(), location.text.clone(), location.path_type == PathType::Exact))
        });
        Self { has_patterns: all.iter().any(|(location, _)| location.is_pattern), sorted: all }
    }
}

impl<R> Locations<R> {
    pub fn find(&self, sent: &str) -> Option<&(Location, R)> {
        let path = decoded(sent);
        let mut matching = self.sorted.iter().filter(|(location, _)| location.matches(sent, &path, self.has_patterns));
        let first = matching.next()?;
        if !self.has_patterns {
            return Some(first);
        }
        let is_spelt_so = |location: &Location| path.starts_with(location.text.as_bytes());
        let is_exact = |location: &Location| location.path_type == PathType::Exact && location.text == sent;
        if is_exact(&first.0) {
            return Some(first);
        }
        let overrules = |later: &Location| match (first.0.is_protected, later.is_protected) {
            (true, false) => false,
            (false, true) if first.0.swallows(later, &path) => true,
            // `/Admin` must not lose its protection to `/admin`, which sorts before it.
            (false, true) if later.text.eq_ignore_ascii_case(&first.0.text) && !is_spelt_so(&first.0) => {
                is_spelt_so(later)
            }
            _ => is_exact(later),
        };
        matching.find(|(later, _)| overrules(later)).or(Some(first))
    }

    /// The open path that gets the requests of a protected one.
    pub fn find_rival(&self, protected: &Location) -> Option<&Location> {
        let is_exact = protected.path_type == PathType::Exact;
        let found = if literal_start(&protected.text) != protected.text {
            self.sorted.iter().find(|(other, _)| other.text == protected.text)
        } else if is_exact {
            self.find(&protected.text)
        } else {
            self.find(&format!("{}/~", protected.text.trim_end_matches('/')))
        };
        found.map(|(location, _)| location).filter(|location| !location.is_protected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Before each path, `!` marks a protection, `~` a pattern, `=` Exact and `?` ImplementationSpecific.
    fn locations(paths: &str) -> Locations<&str> {
        let location = |word: &str| {
            let (marks, text) = word.split_at(word.find('/').unwrap());
            let types = [('=', PathType::Exact), ('?', PathType::ImplementationSpecific)];
            let is_pattern = marks.contains('~');
            Location {
                text: text.to_owned(),
                path_type: types.iter().find(|(mark, _)| marks.contains(*mark)).map_or(PathType::Prefix, |t| t.1),
                is_pattern,
                regex: (is_pattern || literal_start(text) != text).then(|| format!("(?i)^{text}").parse().unwrap()),
                is_protected: marks.contains('!'),
            }
        };
        Locations::new(paths.split(' ').map(|word| (location(word), word)).collect())
    }

    #[test]
    fn the_order_is_that_of_ingress_nginx_and_never_opens_a_protected_path() {
        for (paths, request, expected) in [
            ("~/(.*) /docs", "/docs", "/docs"),
            ("~/(.*) /api/", "/api/x", "/api/"),
            ("~/(.*) /api", "/api", "~/(.*)"),
            ("~/(.*) ~/a/.*", "/a/b", "~/a/.*"),
            ("~/(.*) !/docs", "/DOCS/x", "!/docs"),
            ("~/(.*) !/docs", "/docs.php", "!/docs"),
            ("~/(.*) !=/docs", "/docs/", "!=/docs"),
            ("~/x / !/a/[0-9]+", "/a/1", "!/a/[0-9]+"),
            ("!~/(.*) =/up", "/up", "!~/(.*)"),
            ("~/(.*) !/", "/x", "~/(.*)"),
            ("~/.*[.]css !/", "/a.css", "~/.*[.]css"),
            ("~/admin/.*[.]css !/admin", "/admin/a.css", "~/admin/.*[.]css"),
            ("~/(shop|admin)/open !/admin", "/admin/open", "~/(shop|admin)/open"),
            ("~/(admin|db)/open !~/(admin|db)", "/db/open", "~/(admin|db)/open"),
            ("~/v[0-9]+/admin/open !/v1/admin", "/v1/admin/open", "~/v[0-9]+/admin/open"),
            ("~/.*[.]css !~/(.*)", "/a.css", "~/.*[.]css"),
            ("~/x !/admin /admin/open", "/admin/open/x", "/admin/open"),
            ("/ !?/admin", "/admin.php", "!?/admin"),
            ("/ !/admin", "/admin.php", "/"),
            ("/ !/admin", "/ADMIN", "/"),
            ("/a !/a/", "/a/x", "!/a/"),
            ("/a/ !/a", "/a", "!/a"),
            ("!/a =/a", "/a", "=/a"),
            ("/ !/@me", "/%40me", "!/@me"),
            ("/ !/café", "/caf%c3%A9/x", "!/café"),
            ("/ !~/a:.+", "/a%3Ab", "!~/a:.+"),
            // ingress-nginx chooses the other path in these cases.
            ("~/.*[.]php !/admin", "/admin/a.php", "!/admin"),
            ("~/([^/]+)/.*[.]php !/admin", "/admin/a.php", "!/admin"),
            ("~/[a-z]+/[0-9]+ !/admin", "/admin/1", "!/admin"),
            (r"~/(\w+)/(.*) !/admin", "/admin/a", "!/admin"),
            ("~/.*[.](css|php) !~/(admin|db)", "/DB/a.php", "!~/(admin|db)"),
            ("~/([^/]+)/(.*) !~/(?:a|b)", "/b/c", "!~/(?:a|b)"),
            ("~/(.*) !/api", "/api/x", "!/api"),
            ("~/(.*) !/api/", "/api", "!/api/"),
            ("~/(.*) =/up", "/up", "=/up"),
            ("!~/(.*) =/health", "/health/secret", "!~/(.*)"),
            ("!~/(.*) /public", "/publications", "!~/(.*)"),
            ("~/x /admin !/Admin", "/Admin", "!/Admin"),
        ] {
            assert_eq!(locations(paths).find(request).map(|found| found.1), Some(expected), "{request} in {paths}");
        }
    }
}

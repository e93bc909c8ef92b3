//! Values by host name, some of them for wildcards.

use std::collections::HashMap;

use compact_str::CompactString;

/// How precisely a host is named. The highest counts.
pub type Rank = usize;

/// Finds the values for a host by a few hash lookups, however many there are.
#[derive(Clone, Debug)]
pub struct ByHost<T> {
    exact: HashMap<CompactString, T>,
    /// By the part after `*.`.
    wildcards: HashMap<CompactString, T>,
    any: Option<T>,
    /// How many labels an asterisk stands for at most.
    labels_max: usize,
}

impl<T> Default for ByHost<T> {
    fn default() -> Self {
        Self::with_short_wildcards()
    }
}

impl<T> ByHost<T> {
    /// For hosts of Ingresses and certificates, where an asterisk is one label.
    pub fn with_short_wildcards() -> Self {
        Self::new(1)
    }

    /// For hosts of the Gateway API, where `*.example.com` includes `a.b.example.com`.
    pub fn with_long_wildcards() -> Self {
        Self::new(usize::MAX)
    }

    /// With short wildcards, and room for so many other hosts.
    pub fn with_capacity(hosts: usize) -> Self {
        Self { exact: HashMap::with_capacity(hosts), ..Self::with_short_wildcards() }
    }

    fn new(labels_max: usize) -> Self {
        Self { exact: HashMap::new(), wildcards: HashMap::new(), any: None, labels_max }
    }

    /// Returns the value for exactly this name, which may have an asterisk or be empty for all hosts. A missing one is
    /// created.
    pub fn entry(&mut self, host: &str, create: impl FnOnce() -> T) -> &mut T {
        let mut host = CompactString::from(host);
        host.make_ascii_lowercase();
        match host.strip_prefix("*.") {
            _ if host.is_empty() => self.any.get_or_insert_with(create),
            Some(parent) => self.wildcards.entry(parent.into()).or_insert_with(create),
            None => self.exact.entry(host).or_insert_with(create),
        }
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.exact.values_mut().chain(self.wildcards.values_mut()).chain(&mut self.any)
    }

    /// Returns the values for a host in lower case, the most precise first.
    pub fn find<'a>(&'a self, host: &str) -> impl Iterator<Item = (Rank, &'a T)> {
        let labels = if self.wildcards.is_empty() { 0 } else { self.labels_max };
        let parents = host.match_indices('.').take(labels).map(|(dot, _)| &host[dot + 1..]);
        let wildcards = parents.filter_map(|parent| Some((parent.len() + 1, self.wildcards.get(parent)?)));
        let exact = self.exact.get(host).map(|value| (Rank::MAX, value));
        exact.into_iter().chain(wildcards).chain(self.any.as_ref().map(|value| (0, value)))
    }
}

/// Whether `name` is `host`, or a wildcard for its first label.
pub fn covers(name: &str, host: &str) -> bool {
    let parents = name.strip_prefix("*.").zip(host.split_once('.'));
    name.eq_ignore_ascii_case(host) || parents.is_some_and(|(wanted, (_, parent))| wanted.eq_ignore_ascii_case(parent))
}

/// Returns the value with the more precise host; with equal ones, the first.
pub fn preferred<T>(first: Option<(Rank, T)>, second: Option<(Rank, T)>) -> Option<T> {
    match (first, second) {
        (Some((rank, _)), Some((other, value))) if other > rank => Some(value),
        (first, second) => first.or(second).map(|(_, value)| value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_precise_host_comes_first() {
        let fill = |mut hosts: ByHost<&'static str>| {
            for name in ["A.example", "*.example", "*.b.example", ""] {
                hosts.entry(name, || name);
            }
            hosts
        };
        let short = fill(ByHost::with_short_wildcards());
        let long = fill(ByHost::with_long_wildcards());
        let cases: [(&str, &[&str], &[&str]); 4] = [
            ("a.example", &["A.example", "*.example", ""], &["A.example", "*.example", ""]),
            ("a.b.example", &["*.b.example", ""], &["*.b.example", "*.example", ""]),
            ("example", &[""], &[""]),
            ("", &[""], &[""]),
        ];
        for (host, in_short, in_long) in cases {
            let names = |hosts: &ByHost<&'static str>| hosts.find(host).map(|(_, name)| *name).collect::<Vec<_>>();
            assert_eq!((names(&short), names(&long)), (in_short.to_vec(), in_long.to_vec()), "{host}");
            assert!(long.find(host).is_sorted_by(|a, b| a.0 > b.0));
        }
    }
}

//! The resolver settings of a node or a pod.

/// A parsed resolv.conf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvConf {
    pub servers: Vec<String>,
    pub searches: Vec<String>,
    pub options: Vec<String>,
}

impl ResolvConf {
    pub fn parse(text: &str) -> Self {
        let mut parsed = Self::default();
        for line in text.lines() {
            let line = line.split(['#', ';']).next().unwrap_or_default();
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => parsed.servers.extend(words.next().map(str::to_owned)),
                // systemd-resolved writes `.` if there is no search domain, but with that musl resolves nothing.
                Some("search" | "domain") => {
                    let domains = words.map(|domain| domain.strip_suffix('.').unwrap_or(domain));
                    parsed.searches = domains.filter(|domain| !domain.is_empty()).map(str::to_owned).collect();
                }
                Some("options") => parsed.options = words.map(str::to_owned).collect(),
                _ => {}
            }
        }
        parsed
    }

    /// Reads the file that the user has named.
    pub fn read(path: &std::path::Path) -> std::io::Result<Self> {
        std::fs::read_to_string(path).map(|text| Self::parse(&text))
    }

    /// The node's own resolv.conf, or the real one if systemd-resolved's stub is configured there.
    pub fn of_node() -> Self {
        let read = |path: &str| std::fs::read_to_string(path).map(|text| Self::parse(&text)).ok();
        let own = read("/etc/resolv.conf").unwrap_or_default();
        if own.servers.iter().any(|s| s == "127.0.0.53") {
            return read("/run/systemd/resolve/resolv.conf").unwrap_or(own);
        }
        own
    }
}

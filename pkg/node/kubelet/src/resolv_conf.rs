//! The resolver settings of a node or a pod.

use std::path::{Path, PathBuf};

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
                Some("options") => parsed.set_options(words.map(str::to_owned)),
                _ => {}
            }
        }
        parsed
    }

    /// An option replaces an earlier one with the same name.
    pub fn set_options(&mut self, options: impl Iterator<Item = String>) {
        for option in options {
            self.options.retain(|earlier| earlier.split(':').next() != option.split(':').next());
            self.options.push(option);
        }
    }

    fn read(path: impl AsRef<Path>) -> std::io::Result<Self> {
        std::fs::read_to_string(path).map(|text| Self::parse(&text))
    }
}

/// Where the node's settings are. As in Kubernetes, each new pod gets the present ones.
#[derive(Clone, Debug)]
pub enum ResolvConfSource {
    /// The node's own resolv.conf, or the real one if systemd-resolved's stub is configured there.
    Node,
    /// A file that the user has named. Its first contents count while it cannot be read.
    File { path: PathBuf, first: ResolvConf },
    #[cfg(test)]
    Fixed(ResolvConf),
}

impl ResolvConfSource {
    pub fn file(path: &Path) -> std::io::Result<Self> {
        Ok(Self::File { path: path.to_owned(), first: ResolvConf::read(path)? })
    }

    pub fn read(&self) -> ResolvConf {
        match self {
            Self::Node => {
                let own = ResolvConf::read("/etc/resolv.conf").unwrap_or_default();
                if own.servers.iter().any(|server| server == "127.0.0.53") {
                    return ResolvConf::read("/run/systemd/resolve/resolv.conf").unwrap_or(own);
                }
                own
            }
            Self::File { path, first } => ResolvConf::read(path).unwrap_or_else(|_| first.clone()),
            #[cfg(test)]
            Self::Fixed(settings) => settings.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_file_is_seen() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let source = ResolvConfSource::file(file.path()).unwrap();
        std::fs::write(&file, "search office.example").unwrap();
        assert_eq!(source.read().searches, ["office.example"]);
    }

    #[test]
    fn lines_of_options_add_up() {
        assert_eq!(ResolvConf::parse("options rotate ndots:1\noptions ndots:2").options, ["rotate", "ndots:2"]);
    }
}

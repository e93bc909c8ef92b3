//! Reads resolv.conf like the C library. The crate `resolv-conf` would drop the options that it does not know, which pods
//! must get, and servers on a link with a name such as `br-lan` or `eth0.100`.

use std::io;
use std::path::Path;

/// The machine's own file.
pub const OF_MACHINE: &str = "/etc/resolv.conf";

/// A parsed resolv.conf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvConf {
    pub servers: Vec<String>,
    pub searches: Vec<String>,
    pub options: Vec<String>,
}

impl ResolvConf {
    /// The file has no encoding, so a byte that is not UTF-8 spoils only its own word.
    pub fn read(path: &Path) -> io::Result<Self> {
        Ok(Self::parse(&String::from_utf8_lossy(&std::fs::read(path)?)))
    }

    /// For a component that goes on without the file. One that cannot be read is a problem in the status.
    pub fn read_or_problem(path: impl AsRef<Path>) -> Option<Self> {
        crate::files::or_problem(path.as_ref(), Self::read(path.as_ref()))
    }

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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_may_have_any_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = b"# B\xfcro\nnameserver 192.0.2.1 # B\xfcro\r\nnameserver fe80::1%br-lan\ndomain old.example\n\
                     search a.example. . b.example ; B\xfcro\noptions novel ndots:1\noptions ndots:2\n";
        std::fs::write(&file, text).unwrap();

        let read = ResolvConf::read(file.path()).unwrap();
        assert_eq!(read.servers, ["192.0.2.1", "fe80::1%br-lan"]);
        assert_eq!(read.searches, ["a.example", "b.example"]);
        assert_eq!(read.options, ["novel", "ndots:2"]);
    }
}

//! The releases of Coracle that may run in one cluster: this one and the last.
//!
//! Of two machines, the newer one decides, because only it knows which calls and fields it has dropped. The rule does not
//! concern stored data, which opens whatever release has written it.

use std::fmt;

use crate::manual::ManualPage;

/// The oldest release that runs beside this one.
pub const OLDEST_PEER: Release = Release { major: 0, minor: 6 };

/// The last release whose joins and comparisons name no release. Those before it lack a call or a field that it has.
const UNNAMED: Release = Release { major: 0, minor: 6 };

/// The first two numbers of a version of Coracle. The third one never changes what machines say to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

/// Another machine, or the program that an installation replaces, is too old. The field is the subject of the sentence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0} runs a release of Coracle before {OLDEST_PEER}, and this one runs only beside {OLDEST_PEER} and later. \
     First upgrade all machines to {OLDEST_PEER}, one at a time. Or stop Coracle on all machines (with systemd: \
     systemctl stop coracle, or coracle-agent), and then upgrade them, all servers together: see {page}",
    page = ManualPage("docs/reference/upgrade.md")
)]
pub struct TooOld(pub String);

impl Release {
    /// Reads Coracle's own version, such as `0.6.0`.
    pub fn parse(version: &str) -> Option<Self> {
        let mut numbers = version.split('.');
        Some(Self { major: numbers.next()?.parse().ok()?, minor: numbers.next()?.parse().ok()? })
    }

    /// Reads a version of Kubernetes, such as `v1.37.0+coracle0.6.0`. That of another distribution names no release.
    pub fn in_git_version(version: &str) -> Option<Self> {
        Self::parse(version.split_once("+coracle")?.1)
    }

    /// Reads the version in a message that only Coracle sends.
    pub fn of_peer(git_version: &str) -> Self {
        Self::in_git_version(git_version).unwrap_or(UNNAMED)
    }

    /// Checks that `machine`, which has this release, may run beside this program.
    pub fn check(self, machine: impl fmt::Display) -> Result<(), TooOld> {
        (self >= OLDEST_PEER).ok_or_else(|| TooOld(machine.to_string()))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_peer_is_the_last_release() {
        let own = Release::in_git_version(&crate::version::git_version()).unwrap();
        let next = Release { minor: OLDEST_PEER.minor + 1, ..OLDEST_PEER };
        assert!((OLDEST_PEER..=next).contains(&own), "raise OLDEST_PEER, and delete what serves only {OLDEST_PEER}");
    }

    #[test]
    fn only_an_older_release_is_refused() {
        let passes = |version| Release::parse(version).unwrap().check("a").is_ok();
        assert_eq!(["0.5.9", "0.6.0", "0.7.0-rc.1", "0.10.0", "1.0.0"].map(passes), [false, true, true, true, true]);

        let refusal = Release::of_peer("v1.37.0+coracle0.5.0.578eb27").check("node a").unwrap_err().to_string();
        assert!(refusal.starts_with("node a runs a release of Coracle before 0.6,"), "{refusal}");
    }

    #[test]
    fn the_debian_package_refuses_the_same_releases_in_the_same_words() {
        let script = include_str!("../../../../hack/package/preinst").replace("\\\n", "");
        let refusal = TooOld("this machine".to_owned()).to_string();
        let (text, _page) = refusal.rsplit_once(": see ").unwrap();
        assert!(script.contains(text) && script.contains(&format!(" lt {OLDEST_PEER} ")), "{script}");
    }

    #[test]
    fn a_version_of_kubernetes_alone_names_no_release() {
        assert_eq!(["v1.37.0", "v1.37.0+k3s1", "v1.37.0+coracle", ""].map(Release::in_git_version), [None; 4]);
        assert_eq!(Release::of_peer("v1.37.0"), UNNAMED);
    }
}

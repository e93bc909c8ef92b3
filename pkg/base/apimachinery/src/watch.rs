//! Kinds of watch events, and what the head of a watch says about the server's past.

use std::fmt;
use std::time::Duration;

/// The start of a server's store, in the header [`Self::HEADER`] of a watch.
///
/// A server that returns from an older image of its disk assigns the same revisions a second time. A watch from such a
/// revision works, but misses changes and keeps objects that no longer exist. Only the client can tell, because only it knows
/// when it got its revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreStart {
    /// The revision with which the store was opened.
    pub revision: u64,
    pub age: Duration,
}

impl StoreStart {
    pub const HEADER: &str = "x-coracle-store-start";

    pub fn parse(text: &str) -> Option<Self> {
        let (revision, millis) = text.split_once(' ')?;
        Some(Self { revision: revision.parse().ok()?, age: Duration::from_millis(millis.parse().ok()?) })
    }

    /// Whether the store started without a revision that the client had got before, `age` ago.
    pub fn lacked(self, revision: u64, age: Duration) -> bool {
        self.revision < revision && self.age < age
    }
}

impl fmt::Display for StoreStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.revision, self.age.as_millis())
    }
}

/// `type` of a `meta/v1` `WatchEvent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EventType {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
}

impl EventType {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
            Self::Bookmark => "BOOKMARK",
            Self::Error => "ERROR",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Added, Self::Modified, Self::Deleted, Self::Bookmark, Self::Error]
            .into_iter()
            .find(|t| t.as_str() == text)
    }
}

impl std::fmt::Display for EventType {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_started_later_with_less_may_have_gone_back() {
        let start = StoreStart { revision: 100, age: Duration::from_secs(10) };
        assert_eq!(StoreStart::parse(&start.to_string()), Some(start));

        let lacked = |(revision, age)| start.lacked(revision, Duration::from_secs(age));
        assert_eq!([(150, 20), (100, 20), (150, 5)].map(lacked), [true, false, false]);
    }
}

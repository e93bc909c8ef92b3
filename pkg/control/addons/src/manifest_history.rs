//! Decides between the servers' copies of one manifest: the latest change wins. It does no I/O.

use serde::{Deserialize, Serialize};

const SERVERS_MAX: usize = 16;
const REPLACED_MAX: usize = 32;

/// A file as one server has it.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct ManifestCopy {
    /// A machine that replaces the server has the same name, but another identity.
    pub identity: String,
    pub server: String,
    pub hash: String,
    /// In Unix seconds.
    pub modified: i64,
}

/// What the cluster knows about the files of one name.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ManifestHistory {
    pub file: String,
    /// The copy in effect. If it `is_removed`, this names the server that has removed it.
    pub current: ManifestCopy,
    pub is_removed: bool,
    /// A server raises it when it may have overwritten the objects of `current`, which is then applied again.
    pub round: u64,
    /// The last copy that each server has shown.
    seen: Vec<ManifestCopy>,
    /// The hashes that were in effect before, the newest first.
    replaced: Vec<String>,
}

impl ManifestHistory {
    pub fn is_in_effect(&self, copy: &ManifestCopy) -> bool {
        !self.is_removed && self.current.hash == copy.hash
    }

    fn last_copy(&self, identity: &str) -> Option<&ManifestCopy> {
        self.seen.iter().find(|copy| copy.identity == identity)
    }

    fn is_change(&self, copy: &ManifestCopy) -> bool {
        match self.last_copy(&copy.identity) {
            Some(last) => last.hash != copy.hash,
            None if self.current.hash.is_empty() || self.current.hash == copy.hash => true,
            None if self.current.identity == copy.identity => true,
            // Clocks decide only between versions of which the cluster knows no order.
            None => !self.replaced.contains(&copy.hash) && copy.modified >= self.current.modified,
        }
    }

    pub fn note_copy(&mut self, copy: &ManifestCopy) {
        if !self.is_in_effect(copy) && self.is_change(copy) {
            self.replaced.insert(0, std::mem::replace(&mut self.current, copy.clone()).hash);
            self.replaced.truncate(REPLACED_MAX);
            self.is_removed = false;
        }

        if self.last_copy(&copy.identity).is_none_or(|last| last.hash != copy.hash) {
            self.seen.retain(|other| other.identity != copy.identity);
            self.seen.insert(0, copy.clone());
            self.seen.truncate(SERVERS_MAX);
        }
    }

    /// Whether this server had the file when it last looked.
    pub fn expects_copy_on(&self, identity: &str) -> bool {
        self.last_copy(identity).is_some()
    }

    /// The removal of an outdated copy changes nothing.
    pub fn note_removal(&mut self, identity: &str) {
        if let Some(last) = self.last_copy(identity).filter(|last| self.is_in_effect(last)) {
            self.current = last.clone();
            self.is_removed = true;
        }
        self.seen.retain(|copy| copy.identity != identity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_change_wins() {
        // A step has a server, a version or `x` for a removal, the file's time, and `+` if the server applies the file.
        for (story, steps) in [
            ("a restart does not revert an edit", "a11+ b11+ a22+ b11- b19- a22+"),
            ("an edit wins whatever the clocks say", "a15+ b15+ b21+ a15- a31+ b21-"),
            ("an edit may go back", "a11+ b11+ a22+ a13+ b11+"),
            ("a new server brings a replaced version", "a11+ a22+ b19- b39+"),
            ("the servers differ from the start", "a15+ b24- c36+ a15- b24-"),
            ("a removed file stays out", "a11+ b11+ ax0- b11- a11+ b11+"),
            ("an outdated copy is removed", "a11+ b11+ a22+ bx0- a22+ b13-"),
            ("the only copy is replaced by an old one", "a11+ a22+ ax0- a11+"),
            ("a rollback removes the file first", "a11+ b11+ a22+ b22+ ax0- a11+ b22-"),
        ] {
            let mut history = ManifestHistory::default();
            for step in steps.split(' ') {
                let [identity, hash, time] = [0, 1, 2].map(|at| step[at..=at].to_owned());
                let copy = ManifestCopy { identity, hash, modified: time.parse().unwrap(), server: String::new() };
                match copy.hash.as_str() {
                    "x" => history.note_removal(&copy.identity),
                    _ => history.note_copy(&copy),
                }
                assert_eq!(history.is_in_effect(&copy), step.ends_with('+'), "{story}: {step}");
            }
        }
    }
}

//! How running servers get to new values.

use crate::messages::ServerSettingsReport;
use crate::rules::{RuleBook, SettingEffect};
use crate::value::{SettingValues, mixed};

/// After an edit of a file, all servers must have been ready for this long. The user may be restarting them in turn.
const QUIET_SECONDS: u64 = 30;

pub struct FollowPlan {
    /// The parts that start again must not see a value that the others get only with a restart.
    pub usable: SettingValues,
    /// The parts that start again now.
    pub effect: Option<SettingEffect>,
    /// The keys that wait for a restart.
    pub pending: Vec<String>,
}

impl FollowPlan {
    /// The server has `started` with some values, and has since `applied` others as far as it can.
    pub fn new(started: &SettingValues, applied: &SettingValues, wanted: &SettingValues, book: &RuleBook) -> Self {
        let keys_of = |effect| book.rules.iter().filter(move |(_, rules)| rules.effect == effect).map(|(key, _)| key);
        let has_changed = |effect: &SettingEffect| keys_of(*effect).any(|key| applied.get(key) != wanted.get(key));
        let is_new = |key: &&String| !book.are_equal(key, started.get(*key), wanted.get(*key));
        Self {
            usable: mixed(wanted, started, |key| book.has(key, |rules| rules.effect == SettingEffect::Restart)),
            effect: [SettingEffect::Gateway, SettingEffect::Loops].into_iter().find(has_changed),
            pending: keys_of(SettingEffect::Restart).filter(is_new).cloned().collect(),
        }
    }
}

/// The server that may restart now: all must be ready, and agree on the record. `is_awaited`: a command waits for it.
pub fn next_to_restart(servers: &[ServerSettingsReport], is_awaited: bool) -> Option<&str> {
    let quiet_seconds = if is_awaited { 1 } else { QUIET_SECONDS };
    let revision = servers.first()?.revision;
    if !servers.iter().all(|server| server.revision == revision && server.ready_seconds >= Some(quiet_seconds)) {
        return None;
    }
    Some(&servers.iter().find(|server| server.wants_restart())?.name)
}

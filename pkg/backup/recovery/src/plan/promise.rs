//! The printed plan for the data of claims, by which the result is judged.

use apimachinery::stored_time::is_in_future;
use apimachinery::time::format;
use client::ObjectKey;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use volume_api::volume_operation::{ClaimPlan, DataSource};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PromisedData {
    /// With its namespace.
    pub claim: String,
    pub source: DataSource,
    /// Empty if the claim neither has nor gets a local volume.
    pub node: String,
    /// The source is the backup that followed the deletion of the claim.
    #[serde(default)]
    pub has_all_writes: bool,
}

/// Describes what data of this time lacks.
pub fn writes_since(time: Timestamp, now: Timestamp) -> String {
    if is_in_future(time, now) {
        return "the writes of an unknown time: a clock was wrong".to_owned();
    }
    format!("the writes of the last {:#}", SignedDuration::from_secs(now.duration_since(time).as_secs().max(1)))
}

impl PromisedData {
    pub fn of(namespace: &str, plan: &ClaimPlan) -> Self {
        let node = if plan.volume.is_empty() && !plan.is_new { String::new() } else { plan.node.clone() };
        Self { claim: format!("{namespace}/{}", plan.claim), source: plan.source.clone(), node, has_all_writes: false }
    }

    pub fn without_node(claim: &ObjectKey, source: DataSource) -> Self {
        Self { claim: claim.to_string(), source, node: String::new(), has_all_writes: false }
    }

    pub fn key(&self) -> Option<ObjectKey> {
        self.claim.split_once('/').map(|(namespace, name)| ObjectKey::new(namespace, name))
    }

    pub fn origin(&self) -> String {
        let node = &self.node;
        match &self.source {
            DataSource::Empty => "an empty volume".to_owned(),
            DataSource::Backup { time, .. } => format!("the backup of {}", format(*time)),
            DataSource::Standby { time } => format!("the standby copy of {} on {node}", format(*time)),
            DataSource::SetAside { time, .. } => format!("the directory that {node} set aside at {}", format(*time)),
            _ if node.is_empty() => "its volume".to_owned(),
            DataSource::Moved => format!("its directory, which moves to {node}"),
            DataSource::Unchanged | DataSource::Directory => format!("its directory on {node}"),
        }
    }

    pub fn loss(&self, now: Timestamp) -> String {
        match self.source.time() {
            _ if self.has_all_writes => "nothing".to_owned(),
            Some(time) => writes_since(time, now),
            None if self.source == DataSource::Empty => "everything".to_owned(),
            None => "nothing".to_owned(),
        }
    }

    pub fn is_of(&self, moment: Timestamp) -> bool {
        self.source.time().is_some_and(|time| time.as_second() <= moment.as_second())
    }

    fn freshness(&self) -> Timestamp {
        if self.source == DataSource::Empty { Timestamp::MIN } else { self.source.time().unwrap_or(Timestamp::MAX) }
    }

    /// Says how `actual` falls short of this promise. Newer data keeps it, unless the user has asked for a `moment`.
    pub fn breach(&self, actual: &[Self], moment: Option<Timestamp>) -> Option<String> {
        let Some(actual) = actual.iter().find(|one| one.claim == self.claim) else {
            return Some(format!("{} does not get {}", self.claim, self.origin()));
        };

        let is_kept = match moment {
            Some(moment) if self.is_of(moment) => actual.source == self.source,
            _ => actual.freshness() >= self.freshness(),
        };
        (!is_kept).then(|| format!("{} gets {} instead of {}", self.claim, actual.origin(), self.origin()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_promised_data_or_newer_data_is_a_success() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let backup = |second| DataSource::Backup { repository: "r".into(), time: at(second) };
        let data = |source| PromisedData { claim: "shop/data".into(), source, node: "a".into(), has_all_writes: false };
        for (promised, actual, moment, is_kept) in [
            (backup(5), backup(5), Some(at(9)), true),
            (backup(5), DataSource::Standby { time: at(6) }, None, true),
            (backup(5), DataSource::Unchanged, None, true),
            (backup(5), DataSource::Unchanged, Some(at(9)), false),
            (backup(5), backup(4), None, false),
            (backup(5), DataSource::Empty, None, false),
            (DataSource::Unchanged, backup(5), None, false),
            (DataSource::Empty, DataSource::Unchanged, Some(at(9)), true),
        ] {
            let breach = data(promised).breach(&[data(actual)], moment);
            assert_eq!(breach.is_none(), is_kept, "{breach:?}");
        }
        assert!(data(DataSource::Empty).breach(&[], None).is_some());
    }
}

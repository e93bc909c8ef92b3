//! Tells whether a directory has gone back in time, as when its node's disk is restored from an older image.
//!
//! A directory's stamp has its [`Timeline`]: the backups and standby copies that it has given. Each of those carries its
//! [`TimelinePoint`]. The node notes the point on its disk before it commits the copy, so no crash leaves a copy that the
//! directory does not know. A directory that lacks the point of a copy is therefore older than that copy.

use apimachinery::json;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::stamp::DataVersion;

/// The stamp should fit into one block, so that a node can overwrite it on a full disk.
const SPANS_MAX: usize = 32;
/// A prime near a second, in microseconds.
const STEP_MAX: i64 = 999_983;
/// The point's key in the description of a backup.
const POINT: &str = "point";

/// The place of a copy in the history of its directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelinePoint {
    pub version: DataVersion,
    /// Rises with each copy of the directory. It follows the time in microseconds, unless a clock was set back.
    pub position: i64,
}

impl TimelinePoint {
    /// Reads the point from the description of a backup. Not every backup has one.
    pub fn read(description: &str) -> Option<Self> {
        json::from_value(json::from_str::<Value>(description).ok()?.get(POINT)?).ok()
    }

    /// Returns the description of a backup with this point, or `None` if the text is no such description.
    pub fn attach(&self, description: &str) -> Option<String> {
        let mut fields: Map<String, Value> = json::from_str(description).ok()?;
        fields.insert(POINT.to_owned(), serde_json::to_value(self).ok()?);
        serde_json::to_string(&fields).ok()
    }
}

/// The positions of a directory's copies, as spans from a first to a last one, in ascending order.
///
/// The last position alone would not do. A restored directory may give further copies before it meets one of those that it
/// has missed, and that one then lies in a gap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timeline {
    spans: Vec<(i64, i64)>,
    /// The version with which it begins, unless that is the version of its stamp.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first: Option<DataVersion>,
}

impl Timeline {
    pub fn has_copies(&self) -> bool {
        !self.spans.is_empty()
    }

    pub fn contains(&self, position: i64) -> bool {
        self.spans.iter().any(|(first, last)| (*first..=*last).contains(&position))
    }

    /// Notes a copy of this instant, and returns its position.
    pub fn advance(&mut self, time: Timestamp) -> i64 {
        let by_clock = time.as_microsecond();
        // The step varies, so that a restored directory does not repeat the positions that it has missed.
        let by_step = self.spans.last().map(|(_, last)| last.saturating_add(1 + by_clock.rem_euclid(STEP_MAX)));
        let position = by_clock.max(by_step.unwrap_or(by_clock));

        self.spans.push((position, position));
        if self.spans.len() > SPANS_MAX {
            self.close_gap(position);
        }
        position
    }

    /// Gives up the gap that is narrowest for its age. So a gap of a night stays for about two weeks.
    fn close_gap(&mut self, newest: i64) {
        let age_in_widths = |index: &usize| {
            let (start, end) = (self.spans[*index - 1].1, self.spans[*index].0);
            newest.abs_diff(start) / end.abs_diff(start).max(1)
        };
        if let Some(index) = (1..self.spans.len()).max_by_key(age_in_widths) {
            self.spans[index - 1].1 = self.spans.remove(index).1;
        }
    }
}

/// The finding that a volume's directory has gone back, with the places that have later writes or may have them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NewerData {
    pub standby_node: Option<String>,
    /// It holds until the controller has read the backups, and found none with later writes.
    pub is_in_backups: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    #[test]
    fn a_directory_knows_all_its_copies_whatever_the_clock_does() {
        let mut timeline = Timeline::default();
        let seconds = (0..500).map(|count| count * 10 + [0, 90_000, -90_000][count as usize / 100 % 3]);
        let positions: Vec<_> = seconds.map(|second| timeline.advance(at(second))).collect();
        assert!(positions.is_sorted() && positions.iter().all(|position| timeline.contains(*position)));
        assert!(serde_json::to_string(&timeline).unwrap().len() < 1200);
    }

    #[test]
    fn a_restored_directory_lacks_a_missed_copy_also_after_a_week_of_its_own() {
        let mut original = Timeline::default();
        original.advance(at(0));
        let mut restored = original.clone();
        let missed = original.advance(at(43_000));
        assert!(!restored.contains(missed));

        for minute in 0..7 * 24 * 60 {
            restored.advance(at(43_200 + minute * 60));
        }
        assert!(!restored.contains(missed));
    }

    #[test]
    fn the_point_travels_in_the_description() {
        let point = TimelinePoint { version: DataVersion::after([], "c", 2), position: 7 };
        assert_eq!(TimelinePoint::read(&point.attach("{}").unwrap()), Some(point));
        assert_eq!(TimelinePoint::read("{}"), None);
    }
}

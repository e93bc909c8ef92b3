//! Says which history some data belongs to, and how two histories are related.
//!
//! A timeline is one unbroken history. Whatever may lead back to older data begins a new one, which names the earlier ones as
//! its ancestors. A cluster does so at each restore and reset, and its log at each change of the leader. Stored forms, such as
//! the header of a snapshot, turn themselves into a [`Timeline`] to be compared.
//!
//! It must not know what a position counts, and does no I/O. Start reading at [`Timeline::compare`].

mod id;

use std::cmp::Ordering;

pub use crate::id::{NotAnId, TimelineId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    pub id: TimelineId,
    /// The newest comes first. The oldest ones may be forgotten.
    pub ancestors: Vec<Ancestor>,
    /// How far the data has come, as a revision or an index of the log. `None` if only the descent is known.
    pub position: Option<u64>,
}

/// A timeline that another one continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ancestor {
    pub id: TimelineId,
    /// The last position that its successor has taken over, if that is known.
    pub end: Option<u64>,
}

/// What one timeline is to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Same,
    /// The other one continues it.
    Behind,
    /// It continues the other one.
    Ahead,
    /// They have a common past, and each has gone on in its own way.
    Forked,
    /// Neither knows of a common past.
    Unrelated,
}

impl Timeline {
    /// A timeline without positions. `earlier` has the IDs of its ancestors, the newest first.
    pub fn new(id: u64, earlier: &[u64]) -> Self {
        let ancestors = earlier.iter().map(|id| Ancestor { id: TimelineId(*id), end: None }).collect();
        Self { id: TimelineId(id), ancestors, position: None }
    }

    #[must_use]
    pub fn at(self, position: u64) -> Self {
        Self { position: Some(position), ..self }
    }

    /// Its own ID, and then those of its ancestors.
    pub fn ids(&self) -> impl Iterator<Item = TimelineId> {
        [self.id].into_iter().chain(self.ancestors.iter().map(|ancestor| ancestor.id))
    }

    pub fn parent(&self) -> Option<TimelineId> {
        self.ancestors.first().map(|parent| parent.id)
    }

    /// Without positions, an ancestor is always behind, because nothing shows that it has gone on.
    pub fn compare(&self, other: &Self) -> Relation {
        if self.id == other.id {
            return match self.position.zip(other.position).map(|(own, other)| own.cmp(&other)) {
                Some(Ordering::Less) => Relation::Behind,
                Some(Ordering::Greater) => Relation::Ahead,
                Some(Ordering::Equal) | None => Relation::Same,
            };
        }

        if other.continues(self) {
            Relation::Behind
        } else if self.continues(other) {
            Relation::Ahead
        } else if self.ids().any(|own| other.ids().any(|id| id == own)) {
            Relation::Forked
        } else {
            Relation::Unrelated
        }
    }

    pub fn is_related_to(&self, other: &Self) -> bool {
        self.compare(other) != Relation::Unrelated
    }

    /// Whether `other` is an ancestor that has not gone beyond the point where this timeline left it.
    fn continues(&self, other: &Self) -> bool {
        let ancestor = self.ancestors.iter().find(|ancestor| ancestor.id == other.id);
        ancestor.is_some_and(|ancestor| ancestor.end.zip(other.position).is_none_or(|(end, position)| position <= end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_agree_on_their_relation() {
        let first = || Timeline::new(1, &[]);
        let second =
            || Timeline { ancestors: vec![Ancestor { id: TimelineId(1), end: Some(10) }], ..Timeline::new(2, &[]) };
        for (case, own, other, expected) in [
            ("one timeline", first().at(5), first().at(5), Relation::Same),
            ("one position is unknown", first(), first().at(5), Relation::Same),
            ("it lags", first().at(4), first().at(5), Relation::Behind),
            ("it has stopped where the other began", first().at(10), second().at(99), Relation::Behind),
            ("it has gone on", first().at(11), second().at(99), Relation::Forked),
            ("nothing shows that it has gone on", first(), second(), Relation::Behind),
            ("a grandparent", first().at(11), Timeline::new(3, &[2, 1]), Relation::Behind),
            ("two restores of one snapshot", Timeline::new(3, &[1]), second(), Relation::Forked),
            ("another cluster", Timeline::new(9, &[8]), second(), Relation::Unrelated),
        ] {
            assert_eq!(own.compare(&other), expected, "{case}");
            let reversed = if expected == Relation::Behind { Relation::Ahead } else { expected };
            assert_eq!(other.compare(&own), reversed, "{case}");
        }
    }
}

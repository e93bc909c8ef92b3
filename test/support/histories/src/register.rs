//! Decides whether the observations of a register are linearizable: whether a sequential order explains them in which
//! each operation takes effect between its beginning and its end.
//!
//! Uses the search of Wing and Gong with memoization. An operation can be next if it began before every other open
//! operation ended. An operation with an unknown end may take effect at any time after its beginning, or never.

use std::collections::{HashMap, HashSet};
use std::fmt;

/// An operation of a client and its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Writes a value that no other write uses.
    Write(u64),
    /// Returned this value, or none before the first write and after a removal.
    Read(Option<u64>),
    /// Wrote a value because the other value was present.
    Swap(Option<u64>, u64),
    /// Removed the register because the value was present.
    Remove(u64),
    /// Failed because an unknown other value was present.
    Differs(Option<u64>),
}

/// An operation with its time.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub action: Action,
    pub begun: u64,
    /// `None` if the outcome is unknown.
    pub ended: Option<u64>,
}

impl Action {
    /// Returns the register's next value if the operation can follow `value`.
    fn follow(self, value: Option<u64>) -> Option<Option<u64>> {
        match self {
            Self::Write(new) => Some(Some(new)),
            Self::Read(seen) => (seen == value).then_some(value),
            Self::Swap(expected, new) => (expected == value).then_some(Some(new)),
            Self::Remove(expected) => (value == Some(expected)).then_some(None),
            Self::Differs(expected) => (expected != value).then_some(value),
        }
    }

    fn written(self) -> Option<u64> {
        match self {
            Self::Write(value) | Self::Swap(_, value) => Some(value),
            Self::Read(_) | Self::Remove(_) | Self::Differs(_) => None,
        }
    }

    fn seen(self) -> Option<u64> {
        match self {
            Self::Read(value) | Self::Swap(value, _) => value,
            Self::Remove(value) => Some(value),
            Self::Write(_) | Self::Differs(_) => None,
        }
    }
}

/// Finds the operations with an unknown end that must have taken effect: some client saw their value before that
/// client's own operation ended. Removals leave no value, so they stay open, as do operations that only a removal may
/// have seen. All others can be omitted: if an order exists with such an operation, it also exists without it.
fn decide_unknown(history: &[Operation]) -> Vec<Operation> {
    let mut history = history.to_vec();
    loop {
        let mut first_seen = HashMap::new();
        for operation in &history {
            if let (Some(value), Some(ended)) = (operation.action.seen(), operation.ended) {
                let first = first_seen.entry(value).or_insert(ended);
                *first = ended.min(*first);
            }
        }
        let before = history.iter().filter(|operation| operation.ended.is_none()).count();
        for operation in history.iter_mut().filter(|operation| operation.ended.is_none()) {
            operation.ended = operation.action.written().and_then(|value| first_seen.get(&value).copied());
        }
        // An operation that took effect late may itself depend on another one.
        if history.iter().filter(|operation| operation.ended.is_none()).count() == before {
            return without_unseen(history);
        }
    }
}

/// Omits open writes that nothing depends on: no removal can have seen them, not even indirectly, and no client failed
/// because of the values they replaced.
fn without_unseen(mut history: Vec<Operation>) -> Vec<Operation> {
    let refused: HashSet<Option<u64>> = history
        .iter()
        .filter_map(|operation| match operation.action {
            Action::Differs(expected) => Some(expected),
            _ => None,
        })
        .collect();
    loop {
        let seen: HashSet<u64> = history.iter().filter_map(|operation| operation.action.seen()).collect();
        let before = history.len();
        history.retain(|operation| {
            let explains = match operation.action {
                Action::Remove(_) => true,
                Action::Swap(old, _) => refused.contains(&old),
                Action::Write(_) => !refused.is_empty(),
                Action::Read(_) | Action::Differs(_) => false,
            };
            explains
                || operation.ended.is_some()
                || operation.action.written().is_some_and(|value| seen.contains(&value))
        });
        if history.len() == before {
            return history;
        }
    }
}

/// The place in a history that no order explains.
#[derive(Debug)]
pub struct Unexplained {
    /// No order includes this operation.
    pub operation: Operation,
    /// The operations around it, and all that wrote or saw one of its values.
    pub context: Vec<Operation>,
}

impl Unexplained {
    /// How many operations before the unexplained one belong to the context.
    const BEFORE: usize = 12;

    fn new(operation: Operation, history: &[Operation]) -> Self {
        let mut history = history.to_vec();
        history.sort_by_key(|other| other.begun);
        let end = history.partition_point(|other| Some(other.begun) <= operation.ended);
        let start = history.partition_point(|other| other.begun < operation.begun).saturating_sub(Self::BEFORE);
        let values_of = |action: Action| action.seen().into_iter().chain(action.written());
        let values: HashSet<u64> = values_of(operation.action).collect();
        let related = |(at, other): &(usize, Operation)| {
            (start..end).contains(at) || values_of(other.action).any(|value| values.contains(&value))
        };
        Self { operation, context: history.into_iter().enumerate().filter(related).map(|(_, other)| other).collect() }
    }
}

impl fmt::Display for Unexplained {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "no order explains {:?}", self.operation)?;
        for Operation { action, begun, ended } in &self.context {
            let ended = ended.map_or("unconfirmed".to_owned(), |ended| ended.to_string());
            write!(out, "\n  {begun} to {ended}: {action:?}")?;
        }
        Ok(())
    }
}

/// Succeeds if an order exists.
pub fn check(whole: &[Operation]) -> Result<(), Unexplained> {
    let mut history = decide_unknown(whole);
    history.sort_by_key(|operation| operation.begun);
    let words = history.len().div_ceil(64);
    let mut seen = HashSet::new();
    // The operation that stops the order that gets furthest.
    let mut obstacle: Option<Operation> = None;
    // The operations that are already in order, and the value after them.
    let mut open = vec![(vec![0_u64; words], None)];
    while let Some((done, value)) = open.pop() {
        let is_done = |at: usize| done[at / 64] & (1 << (at % 64)) != 0;
        let rest = || history.iter().enumerate().filter(|(at, _)| !is_done(*at));
        let confirmed = rest().map(|(_, operation)| *operation).filter(|operation| operation.ended.is_some());
        let Some(first) = confirmed.min_by_key(|operation| operation.ended) else { return Ok(()) };
        obstacle = obstacle.filter(|known| known.ended > first.ended).or(Some(first));
        for (at, operation) in rest().take_while(|(_, operation)| Some(operation.begun) <= first.ended) {
            let Some(value) = operation.action.follow(value) else { continue };
            let mut done = done.clone();
            done[at / 64] |= 1 << (at % 64);
            if seen.insert((done.clone(), value)) {
                open.push((done, value));
            }
        }
    }
    obstacle.map_or(Ok(()), |operation| Err(Unexplained::new(operation, whole)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operation with its beginning, and its end or 0.
    type Row = (Action, u64, u64);

    fn history(operations: &[Row]) -> Vec<Operation> {
        let ended = |ended: u64| (ended > 0).then_some(ended);
        operations.iter().map(|&(action, begun, end)| Operation { action, begun, ended: ended(end) }).collect()
    }

    #[test]
    fn histories_that_can_have_happened_pass() {
        use Action::{Differs, Read, Remove, Swap, Write};
        let cases: &[&[Row]] = &[
            &[],
            &[(Read(None), 1, 2), (Write(1), 3, 4), (Read(Some(1)), 5, 6)],
            // Concurrent: the read can come before or after.
            &[(Write(1), 1, 10), (Read(None), 2, 3), (Read(Some(1)), 4, 5)],
            // An unconfirmed write took effect late; another one never did.
            &[(Write(1), 1, 0), (Write(2), 2, 0), (Read(None), 3, 4), (Read(Some(1)), 5, 6)],
            // A visible unconfirmed write depends on another unconfirmed write.
            &[(Write(1), 1, 0), (Swap(Some(1), 2), 2, 0), (Write(9), 3, 0), (Read(Some(2)), 4, 5)],
            &[(Write(1), 1, 2), (Swap(Some(1), 2), 3, 6), (Swap(Some(2), 3), 4, 7), (Read(Some(3)), 8, 9)],
            &[(Swap(None, 1), 1, 2), (Remove(1), 3, 4), (Read(None), 5, 6), (Swap(None, 2), 7, 8)],
            // One unconfirmed removal took effect, another did not.
            &[(Swap(None, 1), 1, 2), (Remove(1), 3, 0), (Read(Some(1)), 4, 5), (Read(None), 6, 7)],
            &[(Swap(None, 1), 1, 2), (Remove(1), 3, 0), (Read(Some(1)), 4, 5)],
            // It removed an unconfirmed value. No client saw that value, but the register is empty.
            &[(Swap(None, 1), 1, 2), (Swap(Some(1), 2), 3, 0), (Remove(2), 4, 0), (Swap(None, 3), 5, 6)],
            &[(Differs(Some(1)), 1, 2), (Write(1), 1, 3), (Differs(None), 4, 5)],
            // No client saw the unconfirmed value, but an operation failed because of it.
            &[(Swap(None, 1), 1, 2), (Swap(Some(1), 2), 3, 0), (Differs(Some(1)), 4, 5)],
            &[(Swap(None, 1), 1, 0), (Differs(None), 4, 5)],
            &[(Write(1), 1, 2), (Write(2), 3, 0), (Differs(Some(1)), 4, 5)],
        ];
        for case in cases {
            assert!(check(&history(case)).is_ok(), "{case:?}");
        }
    }

    #[test]
    fn planted_faults_are_found() {
        use Action::{Differs, Read, Remove, Swap, Write};
        let cases: &[(&str, &[Row])] = &[
            ("a stale read", &[(Write(1), 1, 2), (Write(2), 3, 4), (Read(Some(1)), 5, 6)]),
            ("a lost write", &[(Write(1), 1, 2), (Read(None), 3, 4)]),
            ("a read back in time", &[(Write(1), 1, 10), (Read(Some(1)), 2, 3), (Read(None), 4, 5)]),
            ("a value that nobody wrote", &[(Write(1), 1, 2), (Read(Some(7)), 3, 4)]),
            ("a write before it began", &[(Read(Some(1)), 1, 2), (Write(1), 3, 4)]),
            (
                "one that happened twice",
                &[
                    (Write(1), 1, 0),
                    (Read(Some(1)), 2, 3),
                    (Write(2), 4, 5),
                    (Read(Some(2)), 6, 7),
                    (Read(Some(1)), 8, 9),
                ],
            ),
            ("an unconfirmed one after it was seen", &[(Write(1), 5, 0), (Read(Some(1)), 1, 2)]),
            ("two swaps of one value", &[(Write(1), 1, 2), (Swap(Some(1), 2), 3, 6), (Swap(Some(1), 3), 4, 7)]),
            ("a removed value that is back", &[(Write(1), 1, 2), (Remove(1), 3, 4), (Read(Some(1)), 5, 6)]),
            ("a creation of what is there", &[(Swap(None, 1), 1, 2), (Swap(None, 2), 3, 4)]),
            (
                "an unconfirmed removal that happened twice",
                &[(Write(1), 1, 2), (Remove(1), 3, 0), (Read(None), 4, 5), (Write(2), 6, 7), (Read(None), 8, 9)],
            ),
            ("two removals of one value", &[(Write(1), 1, 2), (Remove(1), 3, 6), (Remove(1), 4, 7)]),
            (
                "a refusal for what was never there",
                &[(Swap(None, 1), 1, 2), (Swap(Some(7), 2), 3, 0), (Differs(Some(1)), 4, 5)],
            ),
            ("a refusal without cause", &[(Write(1), 1, 2), (Differs(Some(1)), 3, 4)]),
            ("a refusal of a creation where nothing is", &[(Differs(None), 1, 2), (Write(1), 3, 4)]),
        ];
        for (what, case) in cases {
            assert!(check(&history(case)).is_err(), "{what}");
        }
    }

    #[test]
    fn the_report_names_the_stale_read() {
        use Action::{Read, Write};
        let stale = history(&[(Write(1), 1, 2), (Write(2), 3, 4), (Read(Some(1)), 5, 6), (Read(Some(2)), 7, 8)]);
        let found = check(&stale).unwrap_err();
        assert_eq!((found.operation.begun, found.context.len()), (5, 3));
    }
}

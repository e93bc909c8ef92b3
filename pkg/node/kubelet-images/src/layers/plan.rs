//! Chooses the snapshots to discard.

use std::collections::{BTreeMap, BTreeSet};

use cri::snapshots::Snapshot;

/// The name of each snapshot, with the name of the one below it.
struct Parents<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Parents<'a> {
    fn of(snapshots: &'a [Snapshot]) -> Self {
        Self(snapshots.iter().map(|it| (it.name.as_str(), it.parent.as_str())).collect())
    }

    /// The snapshot and all below it, from the top. It is empty for an unknown name.
    fn chain(&self, top: &str) -> Vec<&'a str> {
        let find = |name: &str| self.0.get_key_value(name);
        std::iter::successors(find(top), |(_, parent)| find(parent)).map(|(name, _)| *name).collect()
    }
}

/// These snapshots and all that they are built on.
pub fn with_parents<'a, 'b>(snapshots: &'a [Snapshot], tops: impl IntoIterator<Item = &'b str>) -> BTreeSet<&'a str> {
    let parents = Parents::of(snapshots);
    tops.into_iter().flat_map(|top| parents.chain(top)).collect()
}

/// The doubted snapshots that no kept one is built on, and all that are built on them. Each comes before its parent.
pub fn to_discard<'a>(snapshots: &'a [Snapshot], doubted: &BTreeSet<&str>, kept: &BTreeSet<&str>) -> Vec<&'a str> {
    let needed = with_parents(snapshots, kept.iter().copied());
    let parents = Parents::of(snapshots);
    let mut chains = Vec::from_iter(snapshots.iter().map(|snapshot| parents.chain(&snapshot.name)));
    chains.retain(|chain| chain.iter().any(|name| doubted.contains(name) && !needed.contains(name)));
    chains.sort_by_key(|chain| std::cmp::Reverse(chain.len()));
    chains.iter().filter_map(|chain| chain.first().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two applications share a base, and the first has a container. A third image has nothing in common with them.
    fn snapshots() -> Vec<Snapshot> {
        let pairs = [("base", ""), ("first", "base"), ("second", "base"), ("container", "first"), ("other", "")];
        let snapshot = |(name, parent): (&str, &str)| Snapshot {
            name: name.to_owned(),
            parent: parent.to_owned(),
            is_committed: name != "container",
            created: 0,
        };
        pairs.map(snapshot).to_vec()
    }

    #[test]
    fn a_layer_goes_after_all_that_is_built_on_it() {
        let all = snapshots();
        assert_eq!(to_discard(&all, &["base"].into(), &[].into()), ["container", "first", "second", "base"]);
        assert_eq!(to_discard(&all, &["second", "gone"].into(), &[].into()), ["second"]);
    }

    #[test]
    fn nothing_below_a_kept_snapshot_goes() {
        let all = snapshots();
        let kept = BTreeSet::from(["container"]);
        assert_eq!(to_discard(&all, &with_parents(&all, ["second"]), &kept), ["second"]);
        assert_eq!(to_discard(&all, &with_parents(&all, ["first"]), &kept), [""; 0]);
    }
}

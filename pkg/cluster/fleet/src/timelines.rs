//! Finds the servers that a restore or reset has left behind. Pure.
//!
//! A restore gives the cluster a new ID, so the servers of a file may fall into several sides. One side counts only if the
//! machines prove that it came after all others. Neither the order of the file, nor clocks, nor the size of a side decide.

use std::collections::{BTreeMap, BTreeSet};

use timeline::{Relation, Timeline, TimelineId};

use crate::facts::{MachineFacts, StoreFacts};
use crate::file::Machine;

/// A machine of the file with its facts.
type Found<'a> = (&'a Machine, &'a MachineFacts);

/// The servers with one cluster ID.
#[derive(Default)]
struct ServersOfCluster<'a> {
    servers: Vec<Found<'a>>,
    /// With as many ancestors as any of them knows.
    timeline: Timeline,
    replaced: BTreeSet<TimelineId>,
    authorities: BTreeSet<&'a str>,
    is_new_restore: bool,
}

impl ServersOfCluster<'_> {
    /// Whether this side came directly after the other. Two restores of one snapshot have the same earlier IDs, so only
    /// the data that was set aside orders them. That data proves nothing if the machine has merely moved to another cluster.
    fn follows(&self, other: &Self) -> bool {
        let relation = self.timeline.compare(&other.timeline);
        let is_related = relation != Relation::Unrelated
            || !self.authorities.is_disjoint(&other.authorities)
            || self.timeline.ancestors.iter().any(|ancestor| other.replaced.contains(&ancestor.id));
        relation == Relation::Ahead
            || (self.replaced.contains(&other.timeline.id) && (self.is_new_restore || is_related))
    }
}

fn addresses<'a>(servers: impl IntoIterator<Item = &'a Found<'a>>) -> String {
    servers.into_iter().map(|(machine, _)| machine.address()).collect::<Vec<_>>().join(", ")
}

fn sides<'a>(found: &[Found<'a>]) -> BTreeMap<u64, ServersOfCluster<'a>> {
    let mut sides: BTreeMap<u64, ServersOfCluster<'a>> = BTreeMap::new();
    for &(machine, facts) in found {
        let Some(store @ StoreFacts { ids: Some(ids), .. }) = &facts.store else { continue };
        let side = sides.entry(ids.timeline.id.0).or_default();
        side.servers.push((machine, facts));
        if ids.timeline.ancestors.len() >= side.timeline.ancestors.len() {
            side.timeline.clone_from(&ids.timeline);
        }
        side.replaced.extend(store.replaced);
        side.authorities.extend(Some(store.authority.as_str()).filter(|digest| !digest.is_empty()));
        side.is_new_restore |= store.is_new_restore;
    }
    sides
}

/// The IDs of the other sides that came before one.
fn predecessors(sides: &BTreeMap<u64, ServersOfCluster<'_>>, of: u64) -> BTreeSet<u64> {
    let mut found = BTreeSet::from([of]);
    let mut left = vec![of];
    while let Some(side) = left.pop().and_then(|id| sides.get(&id)) {
        left.extend(sides.iter().filter(|(id, other)| side.follows(other) && found.insert(**id)).map(|(id, _)| id));
    }
    found.remove(&of);
    found
}

/// The ID of the cluster that counts, if any server has one. Servers with another ID are outdated. Any doubt is an error.
pub(crate) fn current_cluster(found: &[Found<'_>]) -> Result<Option<u64>, String> {
    const WAY_OUT: &str =
        "stop Coracle on each server whose data shall go, and move `server` out of its data directory";
    let sides = sides(found);
    if sides.len() < 2 {
        return Ok(sides.into_keys().next());
    }
    let last: Vec<_> = sides.iter().filter(|(id, _)| predecessors(&sides, **id).len() + 1 == sides.len()).collect();
    let [(&id, current)] = last[..] else {
        let mut all: Vec<String> = sides.values().map(|side| addresses(&side.servers)).collect();
        all.sort();
        return Err(format!(
            "the servers have the data of different clusters ({}), and nothing proves which one counts. Take the servers of \
             other clusters out of the file, or {WAY_OUT}",
            all.join(" against ")
        ));
    };
    let outdated = sides.iter().filter(|(other, _)| **other != id).flat_map(|(_, side)| &side.servers);
    let running = addresses(outdated.filter(|(_, facts)| facts.running.is_some()));
    let restored = addresses(&current.servers);
    if !running.is_empty() {
        return Err(format!(
            "{restored} has a restored or reset cluster, but the earlier one still runs on {running}, and may have newer data. To \
             keep the restored one, run `systemctl stop coracle` on {running}. To keep the earlier one, {WAY_OUT}"
        ));
    }
    if !current.servers.iter().any(|(machine, _)| machine.can_found()) {
        return Err(format!(
            "{restored} has the restored cluster, but no other server can join it: it lacks the API or a vote"
        ));
    }
    Ok(Some(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::StoreIds;
    use crate::ssh::SshLogin;

    /// A stopped server with its cluster's ID, the earlier IDs, and the ID of the data that it has set aside.
    fn server(cluster: u64, earlier: &[u64], replaced: Option<u64>) -> MachineFacts {
        let ids = Some(StoreIds { member: 1, timeline: Timeline::new(cluster, earlier) });
        let replaced = replaced.map(TimelineId);
        MachineFacts { store: Some(StoreFacts { ids, replaced, ..StoreFacts::default() }), ..MachineFacts::default() }
    }

    fn with(mut facts: MachineFacts, change: fn(&mut StoreFacts)) -> MachineFacts {
        facts.store.iter_mut().for_each(change);
        facts
    }

    /// The verdict, which must be the same for every order of the servers.
    fn current(servers: &[MachineFacts]) -> Result<Option<u64>, String> {
        let machine = Machine {
            is_server: true,
            login: SshLogin { address: "a".into(), ..SshLogin::default() },
            ..Machine::default()
        };
        let mut found: Vec<Found<'_>> = servers.iter().map(|facts| (&machine, facts)).collect();
        let verdict = current_cluster(&found);
        for _ in 1..servers.len() {
            found.rotate_left(1);
            assert_eq!(current_cluster(&found).ok(), verdict.clone().ok());
        }
        verdict
    }

    #[test]
    fn the_last_restore_counts() {
        let first = || server(1, &[], None);
        let same_keys = |facts| with(facts, |store| store.authority = "a".into());
        let cases = [
            ("no restore", vec![first(), first()], 1),
            ("a restore", vec![server(2, &[1], Some(1)), first(), first()], 2),
            ("on a new machine", vec![server(2, &[1], None), first(), first()], 2),
            ("an interrupted run", vec![server(2, &[1], Some(1)), server(2, &[], Some(1)), first()], 2),
            ("of a restore", vec![server(3, &[2, 1], Some(2)), server(2, &[1], Some(1))], 3),
            ("one server missed two", vec![server(3, &[2], Some(2)), server(2, &[1], Some(1)), first()], 3),
            ("the same snapshot again", vec![server(3, &[1], Some(2)), server(2, &[1], Some(1))], 3),
            ("the same, without earlier IDs", vec![server(3, &[1], Some(2)), server(2, &[], Some(1))], 3),
            ("only joined servers are left", vec![same_keys(server(2, &[], Some(1))), same_keys(first())], 2),
            (
                "a snapshot of another cluster",
                vec![with(server(9, &[8], Some(1)), |store| store.is_new_restore = true), first()],
                9,
            ),
        ];
        for (name, servers, expected) in cases {
            assert_eq!(current(&servers), Ok(Some(expected)), "{name}");
        }
        assert_eq!(current(&[MachineFacts::default()]), Ok(None));
    }

    #[test]
    fn no_side_is_chosen_in_doubt() {
        let first = || server(1, &[], None);
        let cases = [
            ("two clusters", vec![first(), first(), server(9, &[], None)]),
            ("a server that moved to another cluster", vec![first(), first(), server(9, &[8], Some(1))]),
            ("two restores", vec![server(2, &[1], Some(1)), server(3, &[1], Some(1)), first()]),
            ("the same snapshot on a new machine", vec![server(3, &[1], None), server(2, &[1], Some(1))]),
            ("each has replaced the other", vec![server(2, &[1], Some(3)), server(3, &[1], Some(2))]),
            ("a restore and a stranger", vec![server(2, &[1], Some(1)), first(), server(9, &[], None)]),
        ];
        for (name, servers) in cases {
            assert!(current(&servers).is_err_and(|why| why.contains("nothing proves")), "{name}");
        }
        let running = MachineFacts { running: Some(String::new()), ..first() };
        assert!(current(&[server(2, &[1], Some(1)), running]).is_err_and(|why| why.contains("still runs")));
    }
}

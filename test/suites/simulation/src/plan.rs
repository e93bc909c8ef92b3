//! What a seed plays: the form of its cluster, and its rounds of faults. It depends on nothing but the seed.
//!
//! Acts, forms, stories and kinds of faults are dealt like cards, so that each group of five seeds has all of them.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::kinds::Fault;
use crate::kinds::{Act, ActKind, Story};
use crate::random::seeded;

/// The first seed of a group has one long round without an act. The others share the acts.
pub const GROUP: u64 = 5;
const LONG_ROUND: Duration = Duration::from_mins(2);
const AFTER_ACT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Form {
    /// The second and the third join through the address of the first.
    ThreeServers,
    /// They have the same flags, and find each other at the virtual IP.
    ThreeServersAtVip,
    /// As in `docs/two-machines.md`: only one of them votes.
    TwoMachines,
}

impl Form {
    pub const ALL: [Self; 3] = [Self::ThreeServers, Self::ThreeServersAtVip, Self::TwoMachines];

    /// The numbers of the servers' machines.
    pub fn servers(self) -> &'static [u8] {
        if self == Self::TwoMachines { &[1, 2] } else { &[1, 2, 3] }
    }

    pub fn has_vip(self) -> bool {
        self != Self::ThreeServers
    }
}

/// The cluster is whole before and after a round.
#[derive(Debug)]
pub struct Round {
    /// A round takes only some kinds, so that each of them is frequent.
    pub faults: Vec<Fault>,
    pub act: Option<Act>,
    /// No fault begins later than this after the act, or after the start of a round without one.
    pub duration: Duration,
}

impl Round {
    /// Only it has room for the long faults, and an administrator with time for the ordinary tasks.
    fn long(seed: u64) -> Self {
        let mut random = seeded((seed, "kinds"));
        let count = random.random_range(1..=5);
        let mut faults = vec![Fault::Settings, Fault::Rotation, Fault::LostNode, Fault::Replacement];
        faults.extend(Fault::short().sample(&mut random, count));
        Self { faults, act: None, duration: LONG_ROUND }
    }

    /// It always has power cuts, because much depends on who is there when a machine returns.
    fn around(act: Act, mut faults: Vec<Fault>, seed: u64) -> Self {
        let mut random = seeded((seed, act));
        let count = random.random_range(0..=2);
        faults.push(Fault::PowerCut);
        faults.extend(Fault::short().sample(&mut random, count));
        Self::with(act, faults)
    }

    pub fn with(act: Act, faults: Vec<Fault>) -> Self {
        Self { faults, act: Some(act), duration: AFTER_ACT }
    }
}

#[derive(Debug)]
pub struct Plan {
    pub form: Form,
    pub rounds: Vec<Round>,
}

impl Plan {
    pub fn deal(seed: u64) -> Self {
        let mut random = seeded((seed / GROUP, "cards"));
        let mut acts = Vec::from_iter(Act::all());
        acts.shuffle(&mut random);
        let mut forms = [&Form::ALL[..], &Form::ALL[1..]].concat();
        forms.shuffle(&mut random);

        let mut faults = Fault::short();
        faults.shuffle(&mut random);

        let place = (seed % GROUP) as usize;
        let Some(hand) = place.checked_sub(1) else { return Self { form: forms[0], rounds: vec![Round::long(seed)] } };
        let mut rounds = Vec::new();
        for card in (hand..acts.len()).step_by(GROUP as usize - 1) {
            let dealt = faults.iter().copied().skip(card).step_by(acts.len()).collect();
            rounds.push(Round::around(acts[card], dealt, seed));
        }
        Self { form: forms[place], rounds }
    }
}

impl Story {
    /// Each seed gets two, and the workloads, whose pods the rule for permits needs.
    pub fn deal(seed: u64) -> [Self; 3] {
        let [workloads, mut cards @ ..] = Self::ALL;
        cards.shuffle(&mut seeded((seed / GROUP, "stories")));
        let place = (seed % GROUP) as usize;
        [workloads, cards[place], cards[(place + GROUP as usize) % cards.len()]]
    }
}

impl Act {
    pub fn all() -> impl Iterator<Item = Self> {
        ActKind::ALL.into_iter().flat_map(|kind| [false, true].map(|has_kill| Self { kind, has_kill }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_of_seeds_has_each_act_form_and_fault() {
        let plans = Vec::from_iter((7 * GROUP..8 * GROUP).map(Plan::deal));
        let acts = Vec::from_iter(plans.iter().flat_map(|plan| &plan.rounds).filter_map(|round| round.act));

        assert!(Act::all().all(|act| acts.contains(&act)), "{acts:?}");
        let faults = Vec::from_iter(plans.iter().flat_map(|plan| &plan.rounds).flat_map(|round| &round.faults));
        assert!(Fault::ALL.iter().all(|fault| faults.contains(&fault)), "{faults:?}");
        assert!(Form::ALL.iter().all(|form| plans.iter().any(|plan| plan.form == *form)));
        let stories = Vec::from_iter((7 * GROUP..8 * GROUP).flat_map(Story::deal));
        assert!(Story::ALL.iter().all(|story| stories.contains(story)), "{stories:?}");
    }
}

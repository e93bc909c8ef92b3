//! The faults of one seed. Consecutive seeds go through all incidents.

use std::ops::Range;

use e2e::hosts::application::{NAMES, SERVERS};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::machines::{Fault, Step};

/// After a fault of this many seconds, the pods have moved.
const LONG: Range<u64> = 50..61;
/// A machine that answers pings is given up only when it is NotReady.
const BEYOND_NOT_READY: Range<u64> = 95..105;

pub struct Schedule {
    pub steps: Vec<(u64, Step)>,
    /// Whether the faults last so long that a pod must move.
    pub must_move: bool,
    random: StdRng,
}

pub fn of_seed(seed: u64) -> Schedule {
    let incidents: [fn(&mut Schedule); 10] = [
        |schedule| schedule.lose(&[Fault::Partition], LONG),
        |schedule| schedule.lose(&[Fault::PowerCut], LONG),
        |schedule| schedule.cuts(&[3..6, 6..15, 15..34]),
        // These end while the cluster gives up the machine.
        |schedule| schedule.cuts(&[3..12, 32..40]),
        Schedule::two_agents,
        |schedule| schedule.lose(&[Fault::Partition, Fault::GuardFreeze], LONG),
        |schedule| schedule.lose(&[Fault::Partition, Fault::Freeze, Fault::GuardFreeze], LONG),
        |schedule| schedule.lose(&[Fault::Freeze], BEYOND_NOT_READY),
        Schedule::reboot_while_cut_off,
        Schedule::new_leader_during_the_wait,
    ];
    let mut schedule = Schedule { steps: Vec::new(), must_move: false, random: StdRng::seed_from_u64(seed) };
    incidents[(seed % incidents.len() as u64) as usize](&mut schedule);
    schedule.clock_jumps();
    schedule.steps.sort_by_key(|(at, _)| *at);
    schedule
}

/// The cluster does not wait for the end of the permits.
pub fn without_wait(seed: u64) -> Schedule {
    let mut schedule = Schedule { steps: Vec::new(), must_move: true, random: StdRng::seed_from_u64(seed) };
    let machine = schedule.random.random_range(0..NAMES.len());
    schedule.fault(Fault::Partition, machine, 0..15);
    schedule.steps.insert(1, (1, Step::FenceEarly(machine)));
    schedule
}

impl Schedule {
    fn fault(&mut self, fault: Fault, machine: usize, during: Range<u64>) {
        self.steps.extend([(during.start, Step::Break(fault, machine)), (during.end, Step::Repair(fault, machine))]);
    }

    /// Gives one machine all these faults. Their ends are a few seconds apart, in any order.
    fn lose(&mut self, faults: &[Fault], lasts: Range<u64>) {
        let machine = self.random.random_range(0..NAMES.len());
        for fault in faults {
            let end = self.random.random_range(lasts.clone());
            self.fault(*fault, machine, 0..end);
        }
        self.must_move = true;
    }

    /// Cuts one machine off several times.
    fn cuts(&mut self, lengths: &[Range<u64>]) {
        let machine = self.random.random_range(0..NAMES.len());
        let mut start = 0;
        for length in lengths {
            let end = start + self.random.random_range(length.clone());
            self.fault(Fault::Partition, machine, start..end);
            start = end + self.random.random_range(1..8);
        }
    }

    /// They still reach each other.
    fn two_agents(&mut self) {
        let end = self.random.random_range(LONG);
        (SERVERS..NAMES.len()).for_each(|agent| self.fault(Fault::Partition, agent, 0..end));
        self.must_move = true;
    }

    fn reboot_while_cut_off(&mut self) {
        let machine = self.random.random_range(0..NAMES.len());
        let off = self.random.random_range(1..30);
        self.fault(Fault::Partition, machine, 0..LONG.end);
        self.fault(Fault::PowerCut, machine, off..off + 2);
        self.must_move = true;
    }

    /// The new leader waits from the beginning.
    fn new_leader_during_the_wait(&mut self) {
        let agent = self.random.random_range(SERVERS..NAMES.len());
        let change = self.random.random_range(8..30);
        self.fault(Fault::Partition, agent, 0..change + LONG.start);
        self.steps.push((change, Step::ReplaceLeader));
        self.must_move = true;
    }

    /// In half of the seeds, all wall clocks leap by up to half an hour, each in its own way. They are right at the end.
    fn clock_jumps(&mut self) {
        if self.random.random() {
            let end = self.steps.iter().map(|(at, _)| *at).max().unwrap_or_default();
            for machine in 0..NAMES.len() {
                let leap = Step::SetClock(machine, self.random.random_range(-1800..1800));
                self.steps.extend([(self.random.random_range(1..30), leap), (end, Step::SetClock(machine, 0))]);
            }
        }
    }
}

//! The faults of one seed, as steps with their times. An odd seed and the next one have all incidents between them.

use std::ops::Range;

use e2e::hosts::application::{NAMES, SERVERS};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::machines::{Fault, Step};

/// The shortened grace period of nodes and toleration of pods, in seconds.
pub const GRACE: u64 = 20;
pub const TOLERATION: u64 = 15;
/// Incidents begin within this time, so that most of them overlap.
const BEGINNINGS: Range<u64> = 0..30;

struct Planner {
    random: StdRng,
    steps: Vec<(u64, Step)>,
}

/// Returns the steps in order, each with its second.
pub fn of_seed(seed: u64) -> Vec<(u64, Step)> {
    let mut planner = Planner { random: StdRng::seed_from_u64(seed), steps: Vec::new() };
    let mut incidents: [fn(&mut Planner, u64); 10] = [
        Planner::blackout,
        Planner::lost_quorum,
        Planner::written_off,
        |planner, at| planner.anywhere(Fault::PowerCut, at, 2..40),
        |planner, at| planner.anywhere(Fault::NetworkCut, at, GRACE + 2..GRACE + 8),
        |planner, at| planner.anywhere(Fault::NetworkCut, at, GRACE + TOLERATION + 5..GRACE + TOLERATION + 12),
        |planner, at| planner.anywhere(Fault::Freeze, at, 5..45),
        |planner, at| planner.anywhere(Fault::SlowDisk, at, 15..40),
        |planner, at| planner.anywhere(Fault::FullDisk, at, 10..30),
        |planner, at| planner.steps.push((at + 15, Step::Restore)),
    ];
    incidents.shuffle(&mut StdRng::seed_from_u64(seed.div_ceil(2)));
    for incident in incidents.iter().skip((seed % 2) as usize).step_by(2) {
        let at = planner.random.random_range(BEGINNINGS);
        incident(&mut planner, at);
    }
    planner.changes();
    planner.steps.sort_by_key(|(at, _)| *at);
    planner.steps
}

impl Planner {
    /// Adds a fault and returns the time of its repair.
    fn fault(&mut self, fault: Fault, machine: usize, at: u64, lasts: Range<u64>) -> u64 {
        let end = at + self.random.random_range(lasts);
        self.steps.extend([(at, Step::Break(fault, machine)), (end, Step::Repair(fault, machine))]);
        end
    }

    fn anywhere(&mut self, fault: Fault, at: u64, lasts: Range<u64>) {
        let machine = self.random.random_range(0..NAMES.len());
        self.fault(fault, machine, at, lasts);
    }

    /// All machines lose power, and boot in any order.
    fn blackout(&mut self, at: u64) {
        for machine in 0..NAMES.len() {
            self.fault(Fault::PowerCut, machine, at, 2..30);
        }
    }

    fn lost_quorum(&mut self, at: u64) {
        let survivor = self.random.random_range(0..SERVERS);
        let mut faults = [Fault::PowerCut, Fault::PowerCut, Fault::NetworkCut, Fault::Freeze];
        faults.shuffle(&mut self.random);
        for server in (0..SERVERS).filter(|server| *server != survivor) {
            self.fault(faults[server], server, at, 15..40);
        }
    }

    /// An administrator deletes the pods of a dead agent. It then boots, at first without its network.
    fn written_off(&mut self, at: u64) {
        let agent = self.random.random_range(SERVERS..NAMES.len());
        let boot = self.fault(Fault::PowerCut, agent, at, 5..10);
        let name = NAMES[agent];
        self.fault(Fault::NetworkCut, agent, boot - 1, 12..20);
        let delete = format!("delete pods --force --wait=false --field-selector spec.nodeName={name}");
        self.steps.extend([(at, Step::Change(format!("cordon {name}"))), (at + 2, Step::Change(delete))]);
    }

    fn changes(&mut self) {
        for _ in 0..5 {
            let line = match self.random.random_range(0..5) {
                0 => format!("scale deployment web --replicas={}", self.random.random_range(3..8)),
                1 => format!("scale statefulset db --replicas={}", self.random.random_range(1..4)),
                2 => "set image deployment/web main=coracle.invalid/web:v2".to_owned(),
                3 => "delete pod db-0 --wait=false".to_owned(),
                _ => "delete pod db-0 --force --wait=false".to_owned(),
            };
            self.steps.push((self.random.random_range(0..BEGINNINGS.end + 15), Step::Change(line)));
        }
    }
}

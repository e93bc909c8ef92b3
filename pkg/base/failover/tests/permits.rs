//! A seeded simulation of one pod with a permit: its node's kubelet, guard and kernel, the store, and two controllers.
//!
//! Every actor does one small step at a time and may pause before each, for up to a minute. Links break, answers come
//! late, guards and controllers are replaced, machines reboot, and live nodes count as lost. The judge: the pod never
//! acts after the controller has deleted it.

use std::time::Duration;

use failover::permit::protocol::{
    self, ControllerStep, FEED_EVERY, FencingCountdown, Permit, READ_EVERY, TIMER, WatchdogState, WatchdogStep,
};
use failover::permit::{FencingMethod, PermitRecord, PermitState};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const POD: &str = "pod";
const TICK: Duration = Duration::from_millis(100);
const LENGTH: Duration = Duration::from_secs(300);
const SEEDS: u64 = 500;

/// The Node's annotation and the pod in the store.
#[derive(Clone, Default)]
struct Store {
    version: u64,
    record: Option<PermitRecord>,
    is_deleted: bool,
}

impl Store {
    fn write(&mut self, read: &Self, record: Option<PermitRecord>) -> bool {
        let is_current = self.version == read.version;
        if is_current {
            self.version += 1;
            self.record = record;
        }
        is_current
    }
}

#[derive(Clone, Default)]
enum Kubelet {
    #[default]
    ReadsNode,
    ReadsPod(Store),
    Covers(Store),
    Lists(Store),
    AsksToStart,
    Starts,
    Settles,
}

#[derive(Clone, Copy, Default)]
enum Guard {
    #[default]
    Looks,
    Feeds,
    /// Looks again before it lets the kubelet start.
    Answers,
    Kills,
    StopsWatchdog,
}

/// What a reboot forgets.
#[derive(Default)]
struct Machine {
    kubelet: Kubelet,
    guard: Guard,
    /// The last read, and the pod's own permit.
    read: Option<Permit>,
    permit: Option<Permit>,
    /// Answers that are under way, with the time of their arrival.
    answers: Vec<(Duration, Option<Permit>)>,
    is_starting: bool,
    runs: bool,
    has_dirty_pages: bool,
    /// The ends of the timers in the kernel.
    feedable_until: Duration,
    open_until: Duration,
    reset_at: Option<Duration>,
}

#[derive(Clone, Default)]
struct Controller {
    countdown: FencingCountdown,
    planned: Option<(ControllerStep, Store)>,
}

struct World {
    random: StdRng,
    means: FencingMethod,
    wait: Duration,
    now: Duration,
    store: Store,
    machine: Machine,
    controllers: [Controller; 2],
    /// When the kubelet, the guard, its reader and the controllers take their next steps.
    next: [Duration; 5],
    is_cut: bool,
    is_lost: bool,
    has_acted: bool,
}

impl World {
    fn happens(&mut self, about_every_seconds: u32) -> bool {
        self.random.random_ratio(1, about_every_seconds * 10)
    }

    fn up_to(&mut self, seconds: u64) -> Duration {
        Duration::from_millis(self.random.random_range(0..seconds * 1000))
    }

    fn name(&mut self) -> String {
        self.random.random::<u64>().to_string()
    }

    /// Mostly none. Pauses near the timer's length are the dangerous ones.
    fn pause(&mut self) -> Duration {
        match self.random.random_range(0..60) {
            0 => self.up_to(60),
            1..6 => self.up_to(5),
            _ => Duration::ZERO,
        }
    }

    fn faults(&mut self) {
        self.is_cut ^= self.happens(40);
        self.is_lost ^= self.happens(if self.is_lost == self.is_cut { 60 } else { 5 });
        if self.happens(200) || self.machine.reset_at.is_some_and(|at| at <= self.now) {
            self.machine = Machine::default();
        }
        if self.happens(60) {
            // A new guard has only what the old one saved.
            self.machine.guard = Guard::Looks;
            self.machine.read = None;
            self.next[1] = self.now;
        }
        if self.happens(100) {
            self.controllers[self.random.random_range(0..2)] = Controller::default();
        }
    }

    fn kubelet(&mut self) -> Duration {
        let needs_server =
            matches!(self.machine.kubelet, Kubelet::ReadsNode | Kubelet::ReadsPod(_) | Kubelet::Lists(_));
        if self.is_cut && needs_server {
            // It cannot know that the pod is deleted, and asks the guard.
            self.machine.kubelet =
                if self.machine.permit.is_some() { Kubelet::AsksToStart } else { Kubelet::ReadsNode };
            return TICK;
        }
        self.machine.kubelet = match self.machine.kubelet.clone() {
            Kubelet::ReadsNode => self.read_node(),
            Kubelet::ReadsPod(_) if self.store.is_deleted => Kubelet::AsksToStart,
            Kubelet::ReadsPod(read) => Kubelet::Covers(read),
            Kubelet::Covers(read) => {
                let id = read.record.as_ref().map(|record| &record.id);
                let permit = self.machine.read.clone().filter(|it| Some(&it.record) == id && it.is_valid(self.now));
                let next = if permit.is_some() { Kubelet::Lists(read) } else { Kubelet::ReadsNode };
                self.machine.permit = permit.or(self.machine.permit.take());
                next
            }
            Kubelet::Lists(read) => {
                let listed = read
                    .record
                    .clone()
                    .map(|record| PermitRecord { pods: [(POD.into(), self.means)].into(), ..record });
                self.store.write(&read, listed);
                Kubelet::AsksToStart
            }
            Kubelet::AsksToStart if self.machine.runs => Kubelet::Settles,
            // The guard answers.
            Kubelet::AsksToStart if self.is_permitted() => Kubelet::AsksToStart,
            Kubelet::AsksToStart => {
                // Unmounting needs the link.
                self.machine.has_dirty_pages &= self.is_cut;
                Kubelet::Settles
            }
            Kubelet::Starts => {
                self.machine.runs = true;
                self.machine.has_dirty_pages = self.means == FencingMethod::Watchdog;
                Kubelet::Settles
            }
            Kubelet::Settles => {
                self.machine.is_starting = false;
                Kubelet::ReadsNode
            }
        };
        TICK
    }

    fn read_node(&mut self) -> Kubelet {
        let read = self.store.clone();
        match &read.record {
            Some(record) if record.state == PermitState::Granted => Kubelet::ReadsPod(read),
            Some(_) => Kubelet::AsksToStart,
            None => {
                let record = PermitRecord::new(self.name(), String::new(), 15);
                self.store.write(&read, Some(record));
                Kubelet::ReadsNode
            }
        }
    }

    fn is_permitted(&self) -> bool {
        self.machine.permit.as_ref().is_some_and(|permit| permit.is_valid(self.now))
    }

    fn guard(&mut self) -> Duration {
        let is_permitted = self.is_permitted();
        let machine = &mut self.machine;
        let is_asked = matches!(machine.kubelet, Kubelet::AsksToStart) && !machine.runs;
        machine.guard = match machine.guard {
            Guard::Looks => {
                let standing = match is_permitted {
                    true => WatchdogState::Permitted,
                    false if machine.runs || machine.has_dirty_pages || machine.is_starting => WatchdogState::Overdue,
                    false => WatchdogState::Gone,
                };
                match protocol::watchdog_step(&[standing]) {
                    WatchdogStep::Feed => Guard::Feeds,
                    WatchdogStep::Starve => Guard::Kills,
                    WatchdogStep::Stop => Guard::StopsWatchdog,
                }
            }
            Guard::Feeds if self.means == FencingMethod::Watchdog => {
                machine.reset_at = Some(self.now + TIMER);
                Guard::Answers
            }
            Guard::Feeds => {
                let was_running = self.now < std::mem::replace(&mut machine.feedable_until, self.now + TIMER);
                if was_running {
                    machine.open_until = self.now + TIMER;
                }
                if was_running { Guard::Answers } else { Guard::Looks }
            }
            Guard::Answers => {
                if is_asked && is_permitted {
                    machine.is_starting = true;
                    machine.kubelet = Kubelet::Starts;
                }
                Guard::Looks
            }
            Guard::Kills => {
                machine.runs = false;
                machine.open_until = Duration::ZERO;
                Guard::Looks
            }
            Guard::StopsWatchdog => {
                machine.reset_at = None;
                Guard::Looks
            }
        };
        if matches!(machine.guard, Guard::Looks) { FEED_EVERY } else { Duration::ZERO }
    }

    fn send_read(&mut self) -> Duration {
        if !self.is_cut {
            let permit = self.store.record.as_ref().and_then(|record| Permit::from_read(record, self.now));
            let arrival = self.now + self.pause();
            self.machine.answers.push((arrival, permit));
        }
        READ_EVERY
    }

    fn receive_answers(&mut self) {
        let machine = &mut self.machine;
        for read in machine.answers.extract_if(.., |(arrival, _)| *arrival <= self.now).filter_map(|(_, read)| read) {
            machine.permit.iter_mut().for_each(|permit| permit.renew(&read));
            machine.read = Some(read);
        }
    }

    fn controller(&mut self, number: usize) -> Duration {
        let Some((step, read)) = self.controllers[number].planned.take() else {
            let Controller { countdown, planned } = &mut self.controllers[number];
            let step =
                self.store.record.as_ref().map(|record| countdown.step(record, self.is_lost, self.now, self.wait));
            *planned = step.map(|step| (step, self.store.clone()));
            return TICK;
        };
        let state = match step {
            ControllerStep::Rest | ControllerStep::Wait(_) => return TICK,
            ControllerStep::Revoke => PermitState::Revoked(self.name()),
            ControllerStep::Cancel => PermitState::Granted,
            ControllerStep::Fence => PermitState::Fenced,
            ControllerStep::Delete if self.store.is_deleted => {
                self.store.write(&read, None);
                return TICK;
            }
            ControllerStep::Delete => {
                self.store.is_deleted = true;
                return TICK;
            }
        };
        self.store.write(&read, read.record.clone().map(|record| PermitRecord { state, ..record }));
        TICK
    }

    fn pod_acts(&self) -> bool {
        match self.means {
            FencingMethod::Network => self.machine.runs && self.now < self.machine.open_until,
            FencingMethod::Watchdog => self.machine.runs || self.machine.has_dirty_pages,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Stayed,
    Moved,
    RanTwice,
}

fn simulate(seed: u64, means: FencingMethod, wait: Duration) -> Outcome {
    let mut world = World {
        random: StdRng::seed_from_u64(seed),
        means,
        wait,
        now: Duration::ZERO,
        store: Store::default(),
        machine: Machine::default(),
        controllers: Default::default(),
        next: Default::default(),
        is_cut: false,
        is_lost: false,
        has_acted: false,
    };
    while world.now < LENGTH {
        world.now += TICK;
        world.faults();
        world.receive_answers();
        for actor in 0..world.next.len() {
            if world.next[actor] <= world.now {
                let rest = match actor {
                    0 => world.kubelet(),
                    1 => world.guard(),
                    2 => world.send_read(),
                    _ => world.controller(actor - 3),
                };
                world.next[actor] = world.now + rest + world.pause();
            }
        }
        if world.pod_acts() && world.store.is_deleted {
            return Outcome::RanTwice;
        }
        world.has_acted |= world.pod_acts();
    }
    if world.has_acted && world.store.is_deleted { Outcome::Moved } else { Outcome::Stayed }
}

#[test]
fn a_pod_never_acts_after_its_deletion() {
    for means in [FencingMethod::Network, FencingMethod::Watchdog] {
        // Without the margin, which is for what the simulation lacks.
        let wait = protocol::wait(protocol::DURATION) - protocol::MARGIN;
        let outcomes: Vec<Outcome> = (0..SEEDS).map(|seed| simulate(seed, means, wait)).collect();
        assert_eq!(outcomes.iter().position(|outcome| *outcome == Outcome::RanTwice), None, "the seed, with {means:?}");
        let moved = outcomes.iter().filter(|outcome| **outcome == Outcome::Moved).count();
        assert!(moved * 3 > outcomes.len(), "only {moved} pods moved with {means:?}");
    }
}

#[test]
fn the_judge_notices_a_wait_that_ignores_the_timers() {
    for means in [FencingMethod::Network, FencingMethod::Watchdog] {
        let seed = (0..SEEDS).find(|seed| simulate(*seed, means, protocol::DURATION) == Outcome::RanTwice);
        assert!(seed.is_some(), "with {means:?}");
    }
}

//! The actions of people, and the accidents between them.

use std::rc::Rc;

use rand::RngExt as _;
use rand::seq::{IndexedMutRandom as _, IndexedRandom as _};
use volume_api::record::DataFault;
use volume_api::timelines::TimelineLabel;
use volume_api::volume_operation::{OperationAction, OperationSpec, VolumeOperation};
use volume_plan::Effect;

use crate::machine::Machine;
use crate::world::{CLAIMS, NAMESPACE, NODES, Rule, Store, World};

const STEPS: usize = 48;
/// In seconds.
const SKEWS: [i64; 4] = [-604_800, -600, 600, 604_800];
const CRASHES: f64 = 0.1;

/// A name, a weight and the step, which gets a node.
type Step = (&'static str, u32, fn(&mut World, &str));

const ALL: &[Step] = &[
    ("backup", 8, |world, _| world.back_up(CRASHES)),
    ("standby copy", 8, |world, _| world.copy_to_standby(CRASHES)),
    ("move", 6, |world, node| world.request(OperationAction::Move, |spec| spec.node = Some(node.into()))),
    ("drain", 2, World::drain),
    ("promote", 3, |world, _| world.request(OperationAction::Promote, |spec| spec.machine_is_off = true)),
    ("recover", 4, |world, _| world.recover()),
    ("fail over", 2, |world, node| {
        world.switch_off(node);
        world.notice_losses();
        world.recover();
    }),
    ("go back", 2, World::go_back),
    ("restore a version", 3, World::restore_any_version),
    ("choose", 1, |world, node| world.request(OperationAction::Choose, |spec| spec.node = Some(node.into()))),
    ("cancel", 1, |world, _| {
        if let Some(operation) = world.store.operations.last_mut() {
            operation.spec.cancel = true;
        }
    }),
    ("snapshot", 4, |world, _| world.snapshots.push(Rc::new(world.store.clone()))),
    ("restore the store", 4, |world, _| {
        let snapshot = world.snapshots.choose(&mut world.random).unwrap().clone();
        world.restore_store(&snapshot);
    }),
    ("rehearsal", 1, |world, _| world.rehearse()),
    ("delete the claims", 1, |world, _| world.recreate_claims()),
    ("switch off", 4, World::switch_off),
    ("switch on", 4, World::switch_on),
    ("repair all", 4, |world, _| world.switch_all_on()),
    ("lose a disk", 2, |world, node| {
        let machine = world.machine(node);
        let is_off = std::mem::take(machine).is_off;
        machine.is_off = is_off;
    }),
    ("image the disks", 3, |world, _| world.take_images()),
    ("restore a disk", 3, |world, node| world.restore_any_images(&[node], false)),
    ("restore a disk and the store", 1, |world, node| world.restore_any_images(&[node], true)),
    ("restore all disks", 1, |world, _| {
        let with_store = world.random.random_bool(0.5);
        world.restore_any_images(&NODES, with_store);
    }),
    ("damage", 1, |world, _| {
        if let Some(backup) = world.backups.choose_mut(&mut world.random) {
            backup.is_damaged = true;
        }
    }),
    ("a clock goes wrong", 3, |world, node| world.machine(node).skew = *SKEWS.choose(&mut world.random).unwrap()),
    ("the clocks are set", 3, |world, _| {
        for machine in world.machines.values_mut() {
            machine.skew = 0;
        }
    }),
    ("a disk fills", 1, |world, node| world.machine(node).is_full = true),
    ("the bucket is busy", 1, |world, _| world.is_bucket_busy = true),
    ("shortages end", 4, |world, _| world.end_shortages()),
    ("a new key", 1, |world, _| world.key += 1),
    ("minutes pass", 5, |world, _| world.notice_losses()),
    ("a day passes", 2, |world, _| world.pass(25 * 3600)),
];

impl World {
    pub fn play(mut self) -> Self {
        self.trace(format_args!("{:?}", self.class));
        self.create_claims();
        self.settle();
        self.snapshots.push(Rc::new(self.store.clone()));
        self.take_images();

        for _ in 0..STEPS {
            let (name, _, step) = ALL.choose_weighted(&mut self.random, |step| step.1).unwrap();
            let node = self.choose_node();
            self.trace(format_args!("{name} ({node})"));
            step(&mut self, &node);

            // Often the next step comes in the middle of an operation.
            for _ in 0..self.random.random_range(0..40) {
                if !self.round(CRASHES) {
                    break;
                }
            }
            self.write();
            if self.random.random_bool(0.25) {
                self.check_green();
            } else if self.counter.is_multiple_of(12) {
                self.check_coverage();
            }
            if self.random.random_bool(0.05) {
                self.check_way_back();
            } else if self.counter.is_multiple_of(13) {
                self.check_undo();
            } else if self.counter.is_multiple_of(11) {
                self.check_neighbours();
            }
        }

        self.heal();
        self
    }

    /// Accidents prefer the node with the data.
    fn choose_node(&mut self) -> String {
        match self.store.volumes.last() {
            Some(volume) if self.random.random_bool(0.25) => volume.node.clone(),
            _ => (*NODES.choose(&mut self.random).unwrap()).to_owned(),
        }
    }

    pub fn request(&mut self, action: OperationAction, change: impl FnOnce(&mut OperationSpec)) {
        let mut spec = OperationSpec { action, claims: CLAIMS.map(String::from).into(), ..OperationSpec::default() };
        change(&mut spec);
        self.apply(None, Effect::WriteOperation(Box::new(VolumeOperation::new(NAMESPACE, spec))));
    }

    pub fn recover(&mut self) {
        self.request(OperationAction::Recover, |spec| spec.machine_is_off = true);
    }

    pub fn go_back(&mut self, node: &str) {
        let time = self.backups.choose(&mut self.random).map(|backup| backup.entry.time);
        let node = self.random.random_bool(0.3).then(|| node.to_owned());
        self.request(OperationAction::Restore, |spec| (spec.time, spec.node, spec.replace) = (time, node, true));
    }

    pub fn drain(&mut self, node: &str) {
        self.store.cordoned.insert(node.to_owned());
        if let Some(pod) = self.store.pod.as_mut().filter(|pod| pod.node == node) {
            (pod.is_deleting, pod.is_evicted) = (true, true);
        }
    }

    pub fn switch_off(&mut self, node: &str) {
        self.machine(node).is_off = true;
        self.running.take_if(|(pod, _)| pod.node == node);
    }

    pub fn switch_on(&mut self, node: &str) {
        self.machine(node).is_off = false;
        self.store.lost.remove(node);
        self.store.cordoned.remove(node);
    }

    fn switch_all_on(&mut self) {
        self.end_shortages();
        for node in NODES {
            self.switch_on(node);
        }
    }

    /// Machines that are off become lost, and the permits of their pods end.
    pub fn notice_losses(&mut self) {
        self.store.lost = self.machines.iter().filter(|(_, it)| it.is_off).map(|(name, _)| name.clone()).collect();
        self.round(0.0);
        self.pass(150);
        self.store.pod.take_if(|pod| self.store.lost.contains(&pod.node));
    }

    pub fn restore_store(&mut self, snapshot: &Store) {
        self.pass(1);
        let earlier = [std::slice::from_ref(&snapshot.timeline.id), &snapshot.timeline.earlier].concat();
        let timeline = TimelineLabel { id: format!("c{}", self.next_id()), earlier, began: Some(self.leader_clock()) };
        self.store = Store { timeline, ..snapshot.clone() };
        self.store.lost.retain(|node| self.machines.get(node).is_some_and(|machine| machine.is_off));
        self.controller_started = self.now;
    }

    /// A copy of the world in which only a blank machine is left, after its recovery from the bucket.
    pub fn recovered_on_blank_machine(&self) -> Self {
        let mut spare = self.clone();
        spare.trace(format_args!("<<< blank machine"));
        spare.machines = [("spare".to_owned(), Machine::default())].into();
        spare.end_shortages();
        spare.restore_store(&self.store);
        (spare.running, spare.store.pod) = (None, None);

        spare.settle();
        spare.recover();
        spare.settle();
        spare.trace(format_args!(">>>"));
        spare
    }

    /// The worst kind: an ordinary restore beside production, which writes to the same bucket.
    fn rehearse(&mut self) {
        let mut spare = self.recovered_on_blank_machine();
        for _ in 0..3 {
            spare.back_up(0.0);
        }
        self.branches.insert(spare.store.timeline.id);
        self.ever_saved = spare.ever_saved;
        (self.backups, self.now, self.counter) = (spare.backups, spare.now, spare.counter);
    }

    /// Either Git creates the claims again, or a person recovers them.
    fn recreate_claims(&mut self) {
        (self.running, self.store.pod) = (None, None);
        self.store.claims.clear();
        self.run_kubernetes();
        self.settle();
        if self.random.random_bool(0.5) {
            self.recover();
            self.settle();
        }
        self.create_claims();
    }

    /// With all machines back, the documented commands must get the application running.
    fn heal(&mut self) {
        self.trace(format_args!("heal"));
        self.switch_all_on();
        let remedies: [fn(&mut Self); 5] = [|_| (), Self::recover, Self::choose_own, Self::gather, Self::start_again];
        for remedy in remedies {
            remedy(self);
            self.pass(150);
            self.settle();
            if self.running.is_some() && self.bound().unwrap().iter().all(|volume| volume.record.fault.is_none()) {
                return;
            }
        }
        self.fail(Rule::ClusterHeals, format!("the pod does not start: {:?}", self.store.pod));
    }

    fn choose_own(&mut self) {
        for volume in self.bound().unwrap_or_default() {
            let node = match &volume.record.fault {
                Some(DataFault::Doubled(rivals)) => rivals.first().cloned(),
                _ => Some(volume.node),
            };
            self.request(OperationAction::Choose, |spec| {
                (spec.claims, spec.node) = (vec![volume.claim.name.into()], node)
            });
            self.settle();
        }
    }

    fn gather(&mut self) {
        self.request(OperationAction::Move, |spec| spec.node = Some("a".into()));
    }

    /// A claim that has no volume and no backup can only be created again.
    fn start_again(&mut self) {
        self.store.claims.retain(|claim| self.store.volumes.iter().any(|volume| volume.belongs_to(claim)));
        self.create_claims();
        self.settle();
        self.choose_own();
        self.gather();
    }
}

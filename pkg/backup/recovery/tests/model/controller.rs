//! Gives the plans their facts, and carries out their effects.

use std::time::Duration;

use client::{Cached as _, ObjectKey};
use k8s_openapi::api::core::v1::{Node, VolumeNodeAffinity};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use rand::RngExt as _;
use volume_api::inventory::DataRole;
use volume_api::job::{JobError, JobOutcome, SavePurpose, Task};
use volume_api::placement::{Misfit, Misfits};
use volume_api::record::Beginning;
use volume_api::room::NO_SPACE;
use volume_api::stamp::DataStamp;
use volume_api::volume::{LocalVolume, affinity_to};
use volume_api::volume_operation::{OperationAction, OperationStep, VolumeOperation};
use volume_plan::{ClaimUser, ClusterFacts, Effect, JobFiles, NodeFacts, NodeReport, PlannedJob, operation, upkeep};

use crate::machine::Directory;
use crate::world::{CLAIMS, NAMESPACE, PlantedBug, Rule, World};

pub fn affinity(node: &str) -> VolumeNodeAffinity {
    affinity_to(&Node {
        metadata: ObjectMeta { name: Some(node.to_owned()), ..ObjectMeta::default() },
        ..Node::default()
    })
}

fn busy() -> JobError {
    JobError::Interrupted("the bucket is busy".into())
}

impl World {
    pub fn facts(&self) -> ClusterFacts {
        let store = &self.store;
        let user =
            ClaimUser { namespace: NAMESPACE.into(), claims: CLAIMS.map(String::from).into(), pod: store.pod.clone() };
        let cordoned = Misfit { is_forbidden: false, reason: "it is cordoned".into() };
        let misfits: Misfits = store.cordoned.iter().map(|node| (node.clone(), cordoned.clone())).collect();
        ClusterFacts {
            misfits: CLAIMS.map(|name| (ObjectKey::new(NAMESPACE, name), misfits.clone())).into(),
            now: self.leader_clock(),
            cluster: store.timeline.id.clone(),
            is_starting: self.now < self.controller_started + Duration::from_secs(60),
            nodes: self.machines.keys().map(|name| (name.clone(), self.node_facts(name))).collect(),
            volumes: store.volumes.clone(),
            claims: store.claims.clone(),
            users: vec![user],
            storage_users: self.storage_users.clone(),
            ..ClusterFacts::default()
        }
    }

    fn node_facts(&self, name: &str) -> NodeFacts {
        let mut held: Vec<_> = self.machines[name].directories.iter().map(Directory::held).collect();
        if self.bug == Some(PlantedBug::OverlooksCopies) {
            held.retain(|held| !matches!(held.role, DataRole::Copy { .. }));
        }
        if self.bug == Some(PlantedBug::OverlooksSetAside) {
            held.retain(|held| !matches!(held.role, DataRole::SetAside { .. }));
        }

        let report = if self.answers(name) { NodeReport::Held(held) } else { NodeReport::Silent };
        let is_cordoned = self.store.cordoned.contains(name);
        NodeFacts {
            is_lost: self.store.lost.contains(name),
            is_cordoned,
            repels_pods: is_cordoned,
            affinity: affinity(name),
            traits: Default::default(),
            permits: self.store.pod.iter().filter(|pod| pod.node == name).map(|pod| pod.uid.clone()).collect(),
            are_permits_current: true,
            run: self.machines[name].run.to_string(),
            report,
        }
    }

    /// Syncs each object once, and returns whether anything has changed. `crashes` is the chance of a crash after each effect.
    pub fn round(&mut self, crashes: f64) -> bool {
        let before = self.counter;
        self.pass(1);

        for object in self
            .store
            .operations
            .iter()
            .filter(|it| it.metadata.finalizers != Some(Vec::new()))
            .cloned()
            .collect::<Vec<_>>()
        {
            let mut facts = self.facts();
            if operation::is_planning(&object) {
                facts.backups = self.listing();
            }
            // Like the controller, the model reads this list only if the plan asks for it.
            let storage_users = std::mem::take(&mut facts.storage_users);
            if !storage_users.is_empty() && operation::needs_storage_users(&facts, &object) {
                facts.storage_users = storage_users;
            }
            let needs_bucket = object.status.step == OperationStep::Planning
                && matches!(object.spec.action, OperationAction::Restore | OperationAction::Recover);
            let effects = match operation::accept(&object) {
                Some(effect) => vec![effect],
                None if needs_bucket && self.is_bucket_busy => {
                    operation::after_failure(&object.status, &busy(), facts.now, facts.now)
                }
                None => operation::next(&facts, &object),
            };
            self.apply_all(Some(&object), effects, crashes);
        }

        // All volumes decide on the same facts, as concurrent workers may.
        let mut facts = ClusterFacts { operations: self.store.operations.clone(), ..self.facts() };
        if facts.volumes.iter().any(|volume| volume.record.beginning == Beginning::Unchecked) {
            facts.backups = self.listing();
        }
        for volume in &facts.volumes {
            self.apply_all(None, upkeep::next(&facts, volume), crashes);
            if volume.record.beginning == Beginning::Unchecked && !self.is_bucket_busy {
                self.change_volume(&volume.name, |now| now.record.beginning = upkeep::beginning(&facts, volume));
            }
        }

        self.compare_timelines();
        self.run_kubernetes();
        self.counter != before
    }

    pub fn settle(&mut self) {
        if (0..200).all(|_| self.round(0.0)) {
            self.fail(Rule::ClusterHeals, "the controller does not come to rest".into());
        }
    }

    fn apply_all(&mut self, object: Option<&VolumeOperation>, effects: Vec<Effect>, crashes: f64) {
        for effect in effects {
            let Effect::Job(job) = effect else {
                self.apply(object, effect);
                if self.random.random_bool(crashes) {
                    return;
                }
                continue;
            };

            let outcome = self.guarded(&job.volume, |world| world.run_job(&job));
            let name = if self.is_traced { format!("{:?}", job.task) } else { String::new() };
            self.trace(format_args!(
                "  {name:.12} {} on {}: {:?}",
                job.volume.name,
                job.node,
                outcome.as_ref().map(|it| it.found)
            ));
            let effects = match (object, outcome) {
                _ if self.random.random_bool(crashes) => return,
                (Some(object), Ok(outcome)) => operation::after_job(&object.status, &job, &outcome),
                (Some(object), Err(error)) => {
                    operation::after_failure(&object.status, &error, self.leader_clock(), self.leader_clock())
                }
                (None, Ok(_)) => continue,
                (None, Err(_)) => return,
            };
            self.apply_all(object, effects, crashes);
        }
    }

    pub fn stored(&mut self, metadata: &mut ObjectMeta) {
        let id = self.next_id();
        metadata.resource_version = Some(id.to_string());
        metadata.uid.get_or_insert(format!("{id:04x}"));
        metadata.name.get_or_insert(format!("person-{id}"));
        metadata.creation_timestamp.get_or_insert(Time(self.leader_clock()));
    }

    pub fn apply(&mut self, object: Option<&VolumeOperation>, effect: Effect) {
        match effect {
            Effect::Job(_) | Effect::Wait(_) => {}
            Effect::WriteVolume(volume) => self.write_volume(*volume),
            Effect::WriteClaim(mut claim) => {
                self.stored(&mut claim.metadata);
                self.store.claims.retain(|other| ObjectKey::of(other) != ObjectKey::of(&*claim));
                self.store.claims.push(*claim);
            }
            Effect::WriteStatus(status) if *status == object.unwrap().status => {}
            Effect::WriteStatus(status) => {
                let object = object.unwrap();
                let is_chosen =
                    object.spec.action == OperationAction::Choose && object.metadata.generate_name.is_some();
                if status.step == OperationStep::Activating && (object.spec.replace || is_chosen) {
                    self.replaced_until = self.counter;
                }
                if status.step == OperationStep::Arriving {
                    self.note_decision(&status);
                }
                if status.step != object.status.step {
                    self.trace(format_args!("  {}: {:?} {}", object.name(), status.step, status.message));
                }
                self.apply(
                    None,
                    Effect::WriteOperation(Box::new(VolumeOperation { status: *status, ..object.clone() })),
                );
            }
            Effect::WriteOperation(mut operation) => {
                self.stored(&mut operation.metadata);
                self.apply(None, Effect::DeleteOperation(operation.clone()));
                // Nothing reads a person's operation after its end.
                if operation.metadata.generate_name.is_none() || !operation.status.step.has_ended() {
                    self.store.operations.push(*operation);
                }
            }
            Effect::DeleteOperation(operation) => {
                self.next_id();
                self.store.operations.retain(|other| ObjectKey::of(other) != operation.object_key());
            }
            Effect::DeletePod(_) => self.delete_pod(),
            Effect::RemovePod(_) => self.store.pod = None,
            Effect::Event { reason, .. } => drop(self.seen.insert(reason)),
        }
    }

    pub fn write_volume(&mut self, mut volume: LocalVolume) {
        if let Some(index) = self.store.volumes.iter().position(|old| old.name == volume.name) {
            let old = self.store.volumes.remove(index);
            assert_eq!(old.object.resource_version(), volume.object.resource_version(), "a plan writes a volume twice");
            assert!(
                old.affinity() == volume.affinity() || volume.epoch() == old.epoch() + 1,
                "the API refuses this affinity"
            );
        }

        self.note_finding(&volume);
        let record = &volume.record;
        self.trace(format_args!(
            "  {} on {}: {:?} {:?} {:?} {:?}",
            volume.name, volume.node, record.version, record.fault, record.unheard, record.newer_data
        ));
        self.stored(&mut volume.object.metadata);
        self.store.volumes.push(volume);
    }

    /// A standby copy is unpacked already, so its promotion needs no room.
    fn check_means(&self, job: &PlannedJob) -> Result<(), JobError> {
        let written = match &job.files {
            JobFiles::None => return Ok(()),
            JobFiles::Backup(_) if self.is_bucket_busy => return Err(busy()),
            JobFiles::Backup(_) | JobFiles::Standby(..) => &job.node,
            JobFiles::Node(node) => node,
        };
        if self.machines[written].is_full { Err(JobError::Failed(NO_SPACE.into())) } else { Ok(()) }
    }

    fn run_job(&mut self, job: &PlannedJob) -> Result<JobOutcome, JobError> {
        let second = if let JobFiles::Node(node) | JobFiles::Standby(node, _) = &job.files { node } else { &job.node };
        if !self.answers(&job.node) || !self.answers(second) {
            return Err(JobError::Interrupted("a node does not answer".into()));
        }
        self.check_means(job)?;
        if job.deletes_pods {
            self.delete_pod();
            self.running.take_if(|(pod, _)| pod.node == job.node);
        }

        self.pass(1);
        let (name, time) = (&job.volume.name, self.clock(&job.node));
        let mut outcome = JobOutcome { time, ..JobOutcome::default() };
        match &job.task {
            Task::Save(task) => {
                let SavePurpose::Move { set_aside } = &task.purpose else { panic!("only a move saves") };
                let (sent, machine) = (&task.volumes[0], &self.machines[&job.node]);
                let writes = machine.read(&sent.location.volume, set_aside.as_deref())?;
                let stamp = machine.stamp_of(&sent.location.volume, set_aside.as_deref());
                if stamp.is_some_and(|stamp| sent.has_gone_back(&task.purpose, stamp, &[])) {
                    return Err(JobError::Failed("the directory has gone back".into()));
                }
                outcome.timeline = stamp.filter(|_| set_aside.is_some()).map(DataStamp::handed_on).unwrap_or_default();
                self.machine(second).repositories.insert((name.clone(), time), writes);
            }
            Task::Unpack(task) => {
                let writes = match &job.files {
                    JobFiles::Backup(repository) => self.read_backup(repository, task.time),
                    JobFiles::Standby(node, location) => {
                        self.machine(node).repositories.get(&(location.volume.clone(), task.time)).cloned()
                    }
                    _ => self.machine(&job.node).repositories.get(&(name.clone(), task.time)).cloned(),
                };
                let writes = writes.ok_or(JobError::Failed("no intact copy".into()))?;
                self.machine(&job.node).unpack(&task.location, task.time, writes, task.stamp.clone());
            }
            task => outcome.found = self.machine(&job.node).run(task, time)?,
        }
        if job.deletes_pods && self.bug == Some(PlantedBug::ConfusesNamespaces) {
            let suffix = format!("_{}", job.volume.claim.name);
            let is_namesake = |it: &Directory| it.location.directory.to_string_lossy().ends_with(&suffix);
            self.machine(&job.node).directories.retain(|it| it.location.volume == *name || !is_namesake(it));
        }
        self.next_id();
        Ok(outcome)
    }
}

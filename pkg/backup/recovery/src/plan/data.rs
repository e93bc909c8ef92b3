//! Plans the operations that give claims their data.

use std::collections::BTreeMap;

use client::{Cached as _, ObjectKey};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use volume_api::record::Beginning;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{
    ClaimPlan, DataSource, OperationAction, OperationSpec, OperationStep, VolumeOperation,
};
use volume_plan::objects::{Transplant, transplant};
use volume_plan::{ClusterFacts, Refusal};

use super::promise::PromisedData;
use crate::error::RecoveryError;

/// The label with the ID of a recovery on its operations.
const RECOVERY: &str = "coracle.io/recovery";

pub fn id_at(now: Timestamp) -> String {
    now.as_millisecond().to_string()
}

/// The data that a PVC should get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataTarget {
    /// A claim that has its data keeps it.
    Newest,
    /// The last backup up to then. The present data is set aside.
    Before(Timestamp),
    /// One backup, with the instant of each PVC in it. The other PVCs keep their data.
    Backup(BTreeMap<String, Timestamp>),
    /// A row of one PVC's list: a backup, a standby copy or a directory.
    Version(String),
}

impl DataTarget {
    /// Whether the user has picked a backup or a time for all PVCs.
    pub fn is_of_a_time(&self) -> bool {
        matches!(self, Self::Before(_) | Self::Backup(_))
    }

    /// The time to which this PVC goes back.
    pub fn time_for(&self, claim: &str) -> Option<Timestamp> {
        match self {
            Self::Before(time) => Some(*time),
            Self::Backup(instants) => instants.get(claim).copied(),
            Self::Newest | Self::Version(_) => None,
        }
    }
}

impl From<Option<Timestamp>> for DataTarget {
    fn from(moment: Option<Timestamp>) -> Self {
        moment.map_or(Self::Newest, Self::Before)
    }
}

#[derive(Clone, Debug)]
pub struct WantedClaim {
    pub key: ObjectKey,
    pub target: DataTarget,
    /// A claim that still waited for its volume has nothing to lose.
    pub had_volume: bool,
    /// The name of that volume, if it is known.
    pub volume: String,
    /// The claim is gone, and its volume is not.
    pub is_retained: bool,
    /// It gives up a volume that began empty in place of an earlier one, as after a new installation.
    pub takes_earlier_volume: bool,
    /// The namespace whose claim of this name has the backups.
    pub copied_from: Option<String>,
}

impl WantedClaim {
    pub fn new(key: ObjectKey, target: DataTarget) -> Self {
        Self {
            key,
            target,
            had_volume: true,
            volume: String::new(),
            is_retained: false,
            takes_earlier_volume: false,
            copied_from: None,
        }
    }

    pub fn source(&self) -> ObjectKey {
        ObjectKey::new(self.copied_from.as_deref().unwrap_or(&self.key.namespace), &self.key.name)
    }

    fn spec(&self) -> OperationSpec {
        if let DataTarget::Version(id) = &self.target {
            return OperationSpec::of_version(&self.key.name, id);
        }
        let time = self.target.time_for(&self.key.name);
        let claims = vec![self.key.name.to_string()];
        OperationSpec {
            action: OperationAction::Recover,
            claims,
            time,
            replace: time.is_some(),
            ..OperationSpec::default()
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct DataRequest {
    /// The same in all runs of one recovery: see [`id_at`].
    pub id: String,
    pub claims: Vec<WantedClaim>,
    /// Otherwise the other claims of their pods come along.
    pub alone: bool,
    pub machine_is_off: bool,
    pub placement: DataPlacement,
}

/// What the user has asked for beyond the data itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataPlacement {
    /// The data goes into a new PVC of this name.
    pub new_claim: Option<String>,
    pub node: Option<String>,
    /// The intact files of a damaged backup will do.
    pub salvage: bool,
}

impl DataRequest {
    fn spec_for(&self, claim: &WantedClaim) -> OperationSpec {
        let DataPlacement { new_claim, node, salvage } = self.placement.clone();
        let spec = claim.spec();
        OperationSpec {
            action: if new_claim.is_some() || salvage { OperationAction::Restore } else { spec.action },
            replace: spec.replace && new_claim.is_none(),
            alone: self.alone || new_claim.is_some(),
            machine_is_off: self.machine_is_off,
            new_claim,
            node,
            salvage,
            ..spec
        }
    }
}

pub struct PlannedOperation {
    pub operation: VolumeOperation,
    /// The data that it must bring.
    pub promised: Vec<PromisedData>,
    /// The volume and the claim of a copy, which must exist first.
    pub target: Option<(LocalVolume, PersistentVolumeClaim)>,
}

#[derive(Default)]
pub struct DataPlan {
    pub promised: Vec<PromisedData>,
    pub operations: Vec<PlannedOperation>,
    pub refusals: Vec<Refusal>,
    /// Claims that would keep their data, although the backup of their pod's other claims has them too.
    pub left_out: Vec<ObjectKey>,
    /// An earlier run of this recovery has replaced some data already.
    pub has_begun: bool,
}

impl DataPlan {
    /// `earlier` are the operations that have ended.
    pub fn of(facts: &ClusterFacts, request: &DataRequest, earlier: &[VolumeOperation]) -> Self {
        // This skips the PVCs that this recovery has already restored. Restoring them again would discard what their pods
        // have written since.
        let is_done = |it: &&VolumeOperation| it.spec.replace && recovery_of(it) == Some(&request.id);
        let mut plan = Self { promised: earlier.iter().filter(is_done).flat_map(results).collect(), ..Self::default() };
        plan.has_begun = !plan.promised.is_empty();

        let mut specs = BTreeMap::<(&str, Option<Timestamp>), OperationSpec>::new();
        for claim in &request.claims {
            let key = &claim.key;
            if plan.promised.iter().any(|row| row.claim == key.to_string()) {
                continue;
            }

            let is_foreign = facts.volume_of(key).is_none() && facts.claim(key).is_some_and(is_bound);
            if claim.copied_from.is_some() {
                plan.add_copy(facts, request, claim);
            } else if is_foreign && !matches!(claim.target, DataTarget::Version(_)) {
                plan.promised.push(PromisedData::without_node(key, DataSource::Unchanged));
            } else {
                let first = request.spec_for(claim);
                let same = specs.entry((&key.namespace, first.time));
                same.and_modify(|spec| spec.claims.push(key.name.to_string())).or_insert(first);
            }
        }

        for ((namespace, _), spec) in specs {
            for mut claims in volume_plan::groups(facts, namespace, &spec) {
                // A version names one PVC, and the others of its pod follow.
                claims.truncate(if spec.version().is_some() { 1 } else { claims.len() });
                plan.add_group(facts, request, namespace, OperationSpec { claims, ..spec.clone() });
            }
        }

        plan.correct_promises(request);
        plan.labelled(&request.id)
    }

    /// For operations that a command has put together itself.
    pub fn of_operations(facts: &ClusterFacts, id: &str, operations: &[VolumeOperation]) -> Self {
        let mut plan = Self::default();
        for operation in operations {
            match volume_plan::resolve(facts, operation.namespace(), &operation.spec) {
                Ok(claims) => plan.add_resolved(facts, operation.namespace(), operation.spec.clone(), &claims),
                Err(refusal) => plan.refusals.push(refusal),
            }
        }
        plan.labelled(id)
    }

    fn labelled(mut self, id: &str) -> Self {
        for planned in &mut self.operations {
            planned.operation.metadata.labels.get_or_insert_default().insert(RECOVERY.to_owned(), id.to_owned());
        }
        self
    }

    fn add_group(&mut self, facts: &ClusterFacts, request: &DataRequest, namespace: &str, spec: OperationSpec) {
        let is_of_backup = request.claims.iter().any(|claim| matches!(claim.target, DataTarget::Backup(_)));
        let claims = match volume_plan::resolve(facts, namespace, &spec) {
            Ok(claims) => claims,
            // Later data is better than none, and the plan warns of it.
            Err(Refusal::NoBackupInTime(_)) if spec.time.is_some() && spec.replace && !is_of_backup => {
                return self.add_group(facts, request, namespace, OperationSpec { time: None, replace: false, ..spec });
            }
            Err(Refusal::BeganBlank(..)) if !spec.replace && self.add_blank(facts, request, namespace, &spec) => return,
            Err(refusal) => return self.refusals.push(refusal),
        };

        // The controller would pass over a damaged backup, and take the one before it.
        let is_picked = is_of_backup && spec.time.is_some();
        if let Some(other) = claims.iter().find(|it| is_picked && it.has_work() && it.source.time() != spec.time) {
            let why = "that backup is damaged or incomplete; pick another one".to_owned();
            return self.refusals.push(Refusal::Unreadable(ObjectKey::new(namespace, &other.claim), why));
        }
        if spec.alone && spec.new_claim.is_none() {
            match volume_plan::left_out(facts, namespace, &spec) {
                Ok(others) => {
                    let others = others.iter().map(|name| ObjectKey::new(namespace, name));
                    self.left_out.extend(others.filter(|other| is_saved_with(facts, other, &claims)));
                }
                Err(Refusal::Split(other, _)) if spec.time.is_some() => self.left_out.push(other),
                Err(refusal) => return self.refusals.push(refusal),
            }
        }
        self.add_resolved(facts, namespace, spec, &claims);
    }

    /// Plans a group in which a PVC began empty in place of an earlier one, and has data of its own by now. It gets the
    /// earlier data only if the user has named it or its application. Returns false if the group names no such PVC.
    fn add_blank(
        &mut self,
        facts: &ClusterFacts,
        request: &DataRequest,
        namespace: &str,
        spec: &OperationSpec,
    ) -> bool {
        let is_blank = |name: &String| {
            let volume = facts.volume_of(&ObjectKey::new(namespace, name));
            volume.is_some_and(|volume| matches!(volume.record.beginning, Beginning::Blank { .. }))
        };
        let (blank, others): (Vec<_>, Vec<_>) = spec.claims.iter().cloned().partition(is_blank);
        if blank.is_empty() {
            return false;
        }

        if request.claims.iter().any(|claim| claim.takes_earlier_volume) {
            self.add_group(
                facts,
                request,
                namespace,
                OperationSpec { claims: blank, replace: true, alone: true, ..spec.clone() },
            );
        }
        if !others.is_empty() {
            self.add_group(facts, request, namespace, OperationSpec { claims: others, alone: true, ..spec.clone() });
        }
        true
    }

    fn add_resolved(&mut self, facts: &ClusterFacts, namespace: &str, spec: OperationSpec, claims: &[ClaimPlan]) {
        let promise = |claim: &ClaimPlan| PromisedData {
            has_all_writes: claim.is_new && !spec.replace && is_last_backup(facts, &claim.source),
            ..PromisedData::of(namespace, claim)
        };
        let promised: Vec<_> = claims.iter().map(promise).collect();
        self.promised.retain(|earlier| promised.iter().all(|it| it.claim != earlier.claim));
        self.promised.extend_from_slice(&promised);
        if claims.iter().any(|claim| claim.has_work() || claim.rebinds) {
            self.operations.push(PlannedOperation {
                operation: VolumeOperation::new(namespace, spec),
                promised,
                target: None,
            });
        }
    }

    fn add_copy(&mut self, facts: &ClusterFacts, request: &DataRequest, claim: &WantedClaim) {
        let source = claim.source();
        // The volume of an interrupted run takes no other backup.
        let granted = facts.volume_of(&claim.key).and_then(|volume| volume.record.granted.as_ref()).map(|it| &it.id);
        let chosen = match (granted, &claim.target) {
            (Some(id), _) | (_, DataTarget::Version(id)) => {
                Ok(facts.backups.entries.iter().find(|it| it.repository.claim == source && it.id == *id))
            }
            _ => volume_plan::choose_backup(facts, &source, &claim.spec()),
        };
        let backup = match (chosen, &claim.target) {
            (Ok(Some(backup)), _) => backup,
            (Err(refusal), _) => return self.refusals.push(refusal),
            (Ok(None), DataTarget::Version(_)) => return self.refusals.push(Refusal::NoBackup(source)),
            (Ok(None), _) if facts.backups.entries.iter().any(|it| it.repository.claim == source) => {
                return self.refusals.push(Refusal::NoBackupInTime(source));
            }
            (Ok(None), _) => return self.promised.push(PromisedData::without_node(&claim.key, DataSource::Empty)),
        };

        // A second run finds the volume of the first.
        let uid = hex::encode(&Sha256::digest(format!("{} {}", request.id, claim.key))[..16]);
        let Some(Transplant { volume, claim: object, operation }) = transplant(backup, &claim.key, &uid) else {
            return self.refusals.push(Refusal::NotLocal(source));
        };
        let source = DataSource::Backup { repository: backup.repository.to_string(), time: backup.time };
        let promised = PromisedData { node: volume.node.clone(), ..PromisedData::without_node(&claim.key, source) };
        self.promised.push(promised.clone());
        self.operations.push(PlannedOperation { operation, promised: vec![promised], target: Some((volume, object)) });
    }

    /// For the claims that no operation concerns. A retained volume of a CSI driver is bound again with the objects.
    fn correct_promises(&mut self, request: &DataRequest) {
        self.promised.retain_mut(|row| {
            let wanted = request.claims.iter().find(|claim| row.node.is_empty() && claim.key.to_string() == row.claim);
            if wanted.is_some_and(|claim| claim.is_retained) {
                row.source = DataSource::Unchanged;
            }
            wanted.is_none_or(|claim| claim.had_volume)
        });
    }

    pub fn is_empty(&self) -> bool {
        self.promised.is_empty() && self.refusals.is_empty()
    }

    pub fn has_work(&self) -> bool {
        !self.operations.is_empty()
    }

    /// Whether a refusal may pass within seconds.
    pub fn is_unsettled(&self) -> bool {
        self.refusals.iter().any(|it| it.is_transient() || matches!(it, Refusal::Busy(..)))
    }

    /// The claims that the operations concern.
    pub fn refilled(&self) -> Vec<ObjectKey> {
        self.operations.iter().flat_map(|planned| &planned.promised).filter_map(PromisedData::key).collect()
    }

    /// Whether an operation sets the present data of a PVC aside.
    pub fn replaces_data(&self) -> bool {
        self.operations.iter().any(|planned| planned.operation.spec.replace && planned.target.is_none())
    }

    pub fn check_refusals(&self) -> Result<(), RecoveryError> {
        if self.refusals.is_empty() { Ok(()) } else { Err(RecoveryError::Refused) }
    }

    /// Fails if this plan would give a claim worse data than the user has agreed to.
    pub fn check_keeps(&self, agreed: &[PromisedData], moment: Option<Timestamp>) -> Result<(), RecoveryError> {
        // A refusal fails the recovery later, and does not hold up the other claims.
        let is_planned =
            |it: &&PromisedData| self.refusals.is_empty() || self.promised.iter().any(|own| own.claim == it.claim);
        let breaches: Vec<_> =
            agreed.iter().filter(is_planned).filter_map(|it| it.breach(&self.promised, moment)).collect();
        if breaches.is_empty() { Ok(()) } else { Err(RecoveryError::PlanChanged(breaches)) }
    }
}

/// Whether the claim has a backup of the instant to which one of these goes back.
fn is_saved_with(facts: &ClusterFacts, claim: &ObjectKey, plans: &[ClaimPlan]) -> bool {
    let mut own = facts.backups.entries.iter().filter(|entry| entry.repository.claim == *claim);
    own.any(|entry| plans.iter().any(|plan| plan.source.time() == Some(entry.time)))
}

/// Whether it is the backup after the deletion of its claim, and the claim has had no later data.
fn is_last_backup(facts: &ClusterFacts, source: &DataSource) -> bool {
    let DataSource::Backup { repository, time } = source else { return false };
    let all = &facts.backups.entries;
    all.iter().find(|it| it.time == *time && it.repository.to_string() == *repository).is_some_and(|backup| {
        let claim = &backup.repository.claim;
        backup.description.is_last
            && volume_plan::pending_last_backup(facts, claim).is_none()
            && all.iter().all(|other| other.repository.claim != *claim || other.counter() <= backup.counter())
    })
}

fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"))
}

/// The claims that have a local volume, or no volume but backups. An ephemeral one on a retired node ends with its pod.
pub fn local_claims(facts: &ClusterFacts, moment: Option<Timestamp>) -> Vec<WantedClaim> {
    let is_wanted = |claim: &&PersistentVolumeClaim| {
        let key = ObjectKey::of(*claim);
        match facts.volume_of(&key) {
            _ if claim.metadata.deletion_timestamp.is_some() => false,
            Some(volume) => !facts.is_ephemeral(volume) || facts.nodes.contains_key(&volume.node),
            None => !is_bound(claim) && facts.backups.entries.iter().any(|entry| entry.repository.claim == key),
        }
    };
    facts.claims.iter().filter(is_wanted).map(|claim| WantedClaim::new(ObjectKey::of(claim), moment.into())).collect()
}

pub fn recovery_of(operation: &VolumeOperation) -> Option<&String> {
    operation.metadata.labels.as_ref()?.get(RECOVERY)
}

/// The data that an operation has given its claims.
pub fn results(operation: &VolumeOperation) -> Vec<PromisedData> {
    if operation.status.step != OperationStep::Complete {
        return Vec::new();
    }
    operation.status.claims.iter().map(|claim| PromisedData::of(operation.namespace(), claim)).collect()
}

//! Plans the data of claims, has the controller bring it back, and compares the result with the plan.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use client::{Api, Cached as _, Client, ObjectKey};
use config::volumes::BackupPlaceOptions;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use volume_api::volume_operation::{DataSource, OperationAction, OperationSpec, OperationStep, VolumeOperation};
use volume_plan::{ClusterFacts, Refusal, observe};

use super::facts;
use super::promise::{self, PromisedData};
use super::request::{RecoveryRequest, RunningCluster};
use crate::local_service::until;
use crate::output::printable;
use crate::volume::backups::BackupCatalogue;
use crate::volume::cluster::explain;
use crate::volume::operations;

/// The label with the ID of a recovery on its operations, and the annotation on a namespace that it has not finished.
pub const RECOVERY: &str = "coracle.io/recovery";
/// The time for the controller to start, and to compare the volumes with the disks.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);

pub fn new_id() -> String {
    Timestamp::now().as_millisecond().to_string()
}

/// A claim in the state from which a namespace returns.
pub struct SavedClaim {
    pub key: ObjectKey,
    pub had_volume: bool,
    /// The claim is gone, and its volume is not.
    pub is_retained: bool,
}

#[derive(Default)]
pub struct DataPlan {
    id: String,
    pub promised: Vec<PromisedData>,
    /// Each with the data that it must bring.
    operations: Vec<(VolumeOperation, Vec<PromisedData>)>,
    refusals: Vec<Refusal>,
}

impl DataPlan {
    /// The least that the claims of a state get. `facts` are those of [`facts::of_state`].
    pub fn of_state(request: &RecoveryRequest, facts: &ClusterFacts) -> Self {
        let mut claims = local_claims(facts);
        claims.retain(|claim| facts.volume_of(claim).is_none_or(|volume| !facts.is_ephemeral(volume)));
        Self::resolve(request, facts, &claims)
    }

    pub async fn of_cluster(request: &RecoveryRequest, running: &RunningCluster, id: &str) -> anyhow::Result<Self> {
        let claims = Api::<PersistentVolumeClaim>::all(running.client.clone()).list(&ListParams::default()).await;
        let claims = Vec::from_iter(claims.map_err(explain)?.iter().map(ObjectKey::of));
        Self::observe(request, &running.client, id, None, &claims).await
    }

    pub async fn of_namespace(
        request: &RecoveryRequest,
        running: &RunningCluster,
        id: &str,
        namespace: &str,
        claims: &[SavedClaim],
    ) -> anyhow::Result<Self> {
        let keys = Vec::from_iter(claims.iter().map(|claim| claim.key.clone()));
        let mut plan = Self::observe(request, &running.client, id, Some(namespace), &keys).await?;

        // A claim that still waited for its volume has nothing to lose.
        let had_volume = |row: &PromisedData| claims.iter().any(|it| it.had_volume && it.key.to_string() == row.claim);
        plan.promised.retain(|row| !row.node.is_empty() || had_volume(row));

        // A volume that no operation concerns, such as one of a CSI driver, is bound again with the objects.
        for row in plan.promised.iter_mut().filter(|row| row.source == DataSource::Empty && row.node.is_empty()) {
            if claims.iter().any(|claim| claim.is_retained && claim.key.to_string() == row.claim) {
                row.source = DataSource::Unchanged;
            }
        }
        Ok(plan)
    }

    /// Without a namespace, it plans only the [`local_claims`].
    async fn observe(
        request: &RecoveryRequest,
        client: &Client,
        id: &str,
        namespace: Option<&str>,
        claims: &[ObjectKey],
    ) -> anyhow::Result<Self> {
        let backups = facts::backups(request, client, claims).await?;
        let mut last = None;
        let settled = until(SETTLE_LIMIT, async || {
            last = None;
            let earlier = match earlier_operations(client, namespace).await {
                Ok(earlier) => earlier,
                Err(interrupted) => return Ok(Err(interrupted)),
            };
            let facts =
                ClusterFacts { backups: backups.clone(), ..observe::read(client, namespace).await.map_err(explain)? };

            // A second step back to the moment would set the writes since the first one aside.
            let is_done = |it: &&VolumeOperation| it.spec.time.is_some() && recovery_of(it) == Some(id);
            let done: Vec<_> = earlier.iter().filter(is_done).flat_map(results).collect();
            let mut open = if namespace.is_some() { claims.to_vec() } else { local_claims(&facts) };
            open.retain(|claim| done.iter().all(|row| row.claim != claim.to_string()));

            let plan = last.insert(Self { id: id.to_owned(), ..Self::resolve(request, &facts, &open) });
            plan.promised.extend(done);
            ensure!(!plan.refusals.iter().any(|it| it.is_transient() || matches!(it, Refusal::Busy(..))));
            Ok(Ok(std::mem::take(plan)))
        });
        settled.await.unwrap_or_else(|error| last.ok_or(error))
    }

    fn resolve(request: &RecoveryRequest, facts: &ClusterFacts, claims: &[ObjectKey]) -> Self {
        let template = OperationSpec {
            action: OperationAction::Recover,
            time: request.time(),
            replace: request.time().is_some(),
            machine_is_off: request.options.machine_is_off,
            ..OperationSpec::default()
        };
        let mut specs = BTreeMap::<&str, OperationSpec>::new();
        let mut plan = Self::default();
        for key in claims {
            if facts.volume_of(key).is_none() && facts.claim(key).is_some_and(is_bound) {
                plan.promised.push(PromisedData {
                    claim: key.to_string(),
                    source: DataSource::Unchanged,
                    node: String::new(),
                });
            } else {
                specs.entry(&key.namespace).or_insert_with(|| template.clone()).claims.push(key.name.to_string());
            }
        }

        for (namespace, spec) in specs {
            for claims in volume_plan::groups(facts, namespace, &spec) {
                plan.add_group(facts, namespace, OperationSpec { claims, ..template.clone() });
            }
        }
        plan
    }

    fn add_group(&mut self, facts: &ClusterFacts, namespace: &str, spec: OperationSpec) {
        match volume_plan::resolve(facts, namespace, &spec) {
            Ok(claims) => {
                let promised: Vec<_> = claims.iter().map(|claim| PromisedData::of(namespace, claim)).collect();
                self.promised.extend_from_slice(&promised);
                if claims.iter().any(|claim| claim.has_work() || claim.rebinds) {
                    self.operations.push((VolumeOperation::new(namespace, spec), promised));
                }
            }
            // Later data is better than none, and the plan warns of it.
            Err(Refusal::NoBackupInTime(_)) if spec.time.is_some() => {
                self.add_group(facts, namespace, OperationSpec { time: None, replace: false, ..spec });
            }
            Err(refusal) => self.refusals.push(refusal),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.promised.is_empty() && self.refusals.is_empty()
    }

    pub fn has_work(&self) -> bool {
        !self.operations.is_empty()
    }

    pub fn print(&self, request: &RecoveryRequest) {
        promise::print(&self.promised, false);
        promise::warn_of_exceptions(&self.promised, request.time());
        self.print_refusals();
    }

    pub fn print_refusals(&self) {
        for refusal in &self.refusals {
            let hint = match refusal {
                Refusal::SeveralVolumes { .. } => " in `coracle volume restore`, or give --to here",
                Refusal::Unreadable(_, why) if why.contains("key") => "; --recovery-key opens those of another key",
                _ => "",
            };
            eprintln!("cannot recover: {}{hint}", printable(&refusal.to_string()));
        }
    }

    pub fn check_refusals(&self) -> anyhow::Result<()> {
        ensure!(self.refusals.is_empty(), "some claims cannot get their data");
        Ok(())
    }

    /// Fails if this plan would give a claim worse data than the user has agreed to.
    pub fn check_keeps(&self, agreed: &[PromisedData], moment: Option<Timestamp>) -> anyhow::Result<()> {
        // A refusal fails the recovery later, and does not hold up the other claims.
        let is_planned =
            |it: &&PromisedData| self.refusals.is_empty() || self.promised.iter().any(|own| own.claim == it.claim);
        let breaches: Vec<_> =
            agreed.iter().filter(is_planned).filter_map(|it| it.breach(&self.promised, moment)).collect();
        ensure!(breaches.is_empty(), "the plan has changed: {}", breaches.join("; "));
        Ok(())
    }

    /// Succeeds only if every claim has the data of the plan.
    pub async fn run(&self, request: &RecoveryRequest, running: &RunningCluster) -> anyhow::Result<()> {
        if !self.is_empty() {
            unlock(request, &running.client).await?;
        }

        let mut wanted: Vec<_> = self.operations.iter().map(|(operation, _)| operation.clone()).collect();
        for operation in &mut wanted {
            operation.metadata.labels.get_or_insert_default().insert(RECOVERY.to_owned(), self.id.clone());
        }
        let ended = operations::run(&running.client, wanted, &mut print_end).await?;

        let mut breaches = Vec::new();
        for (ended, (_, promised)) in ended.iter().zip(&self.operations) {
            let actual = results(ended);
            breaches.extend(promised.iter().filter_map(|it| it.breach(&actual, request.time())));
        }
        ensure!(breaches.is_empty(), breaches.join("; "));
        self.check_refusals()
    }
}

fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"))
}

/// The claims that have a local volume, or no volume but backups. An ephemeral one on a retired node ends with its pod.
fn local_claims(facts: &ClusterFacts) -> Vec<ObjectKey> {
    let is_wanted = |claim: &&PersistentVolumeClaim| {
        let key = ObjectKey::of(*claim);
        match facts.volume_of(&key) {
            _ if claim.metadata.deletion_timestamp.is_some() => false,
            Some(volume) => !facts.is_ephemeral(volume) || facts.nodes.contains_key(&volume.node),
            None => !is_bound(claim) && facts.backups.entries.iter().any(|entry| entry.repository.claim == key),
        }
    };
    facts.claims.iter().filter(is_wanted).map(ObjectKey::of).collect()
}

fn recovery_of(operation: &VolumeOperation) -> Option<&str> {
    operation.metadata.labels.as_ref()?.get(RECOVERY).map(String::as_str)
}

/// The data that an operation has given its claims.
fn results(operation: &VolumeOperation) -> Vec<PromisedData> {
    if operation.status.step != OperationStep::Complete {
        return Vec::new();
    }
    operation.status.claims.iter().map(|claim| PromisedData::of(operation.namespace(), claim)).collect()
}

fn print_end(operation: &VolumeOperation) {
    if operation.status.step == OperationStep::Failed {
        eprintln!(
            "{}/{}: {}",
            operation.namespace(),
            operation.spec.claims.join(","),
            printable(&operation.status.message)
        );
        return;
    }
    for claim in &operation.status.claims {
        println!("{}/{}: {}", operation.namespace(), claim.claim, printable(&claim.message));
    }
}

/// Returns the operations that change volumes, when all have ended. Those of an interrupted run go on without it.
async fn earlier_operations(client: &Client, namespace: Option<&str>) -> anyhow::Result<Vec<VolumeOperation>> {
    let mut all = match Api::<VolumeOperation>::all(client.clone()).list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
        listed => listed.map_err(explain)?.items,
    };
    all.retain(|it| it.spec.action != OperationAction::Backup && namespace.is_none_or(|name| it.namespace() == name));

    operations::follow(client, &mut all, SETTLE_LIMIT, &mut print_end).await?;
    Ok(all)
}

/// Gives the cluster the passwords of backups that do not follow from its own key.
async fn unlock(request: &RecoveryRequest, client: &Client) -> anyhow::Result<()> {
    let Some(key) = &request.key else { return Ok(()) };
    let place = BackupPlaceOptions {
        data_dir: request.data_dir().to_owned(),
        snapshot_dir: Some(request.snapshot_directory()),
        bucket: request.options.source.bucket.clone(),
    };
    BackupCatalogue::connect(client, &place).await?.add_passwords(client, key).await.map(drop)
}

//! The volumes, disks and backups behind a plan for data, from a running cluster or from a state that is not restored yet.

use std::time::Duration;

use backup::Archive;
use client::{Api, Cached as _, Client, ObjectKey};
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::ListParams;
use volume_api::catalogue::BackupListing;
use volume_api::record::DataFault;
use volume_api::volume::{LocalVolume, OPERATION};
use volume_api::volume_operation::{OperationAction, VolumeOperation};
use volume_plan::disks::{DataVerdict, settled_verdict};
use volume_plan::{ClusterFacts, NodeFacts, NodeReport, observe};

use super::backups;
use super::states::objects;
use crate::context::{Patience, RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::plan::data::{DataPlan, DataRequest, WantedClaim, local_claims};

/// The time for the controller to start, and to compare the volumes with the disks.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);
const LAST_BACKUP_LIMIT: Duration = Duration::from_secs(3600);

/// The least that the claims of a state get: on one `node`, whose disk is blank. Also returns their backups.
pub async fn plan_state(
    context: &RecoveryContext,
    archive: &Archive,
    node: &str,
    moment: Option<Timestamp>,
) -> Result<(DataPlan, BackupListing), RecoveryError> {
    let secret_keys = &context.secret_keys(archive)?;
    let mut facts = ClusterFacts { now: Timestamp::now(), ..ClusterFacts::default() };
    facts.nodes.insert(node.to_owned(), NodeFacts { report: NodeReport::Held(Vec::new()), ..NodeFacts::default() });
    facts.claims = objects(archive, secret_keys, "persistentvolumeclaims")?;
    facts.users = observe::users(&facts.claims, &objects::<Pod>(archive, secret_keys, "pods")?, &[], &[]);
    for mut volume in objects(archive, secret_keys, "persistentvolumes")?.into_iter().flat_map(LocalVolume::of) {
        // The restored cluster ends the operations of the old one.
        volume.object.metadata.annotations.get_or_insert_default().remove(OPERATION);
        volume.record.put_back = None;
        facts.volumes.push(volume);
    }

    let known = facts.claims.iter().map(ObjectKey::of).chain(facts.volumes.iter().map(|volume| volume.claim.clone()));
    facts.backups = backups::list_for_state(context, archive, &Vec::from_iter(known)).await?;

    let mut claims = local_claims(&facts, moment);
    claims.retain(|claim| facts.volume_of(&claim.key).is_none_or(|volume| !facts.is_ephemeral(volume)));
    let request = DataRequest { claims, machine_is_off: context.machine_is_off, ..DataRequest::default() };
    Ok((DataPlan::of(&facts, &request, &[]), facts.backups))
}

/// For all [`local_claims`] of a running cluster.
pub fn plan_cluster<'a>(
    context: &'a RecoveryContext,
    running: &'a RunningCluster,
    id: &'a str,
    moment: Option<Timestamp>,
) -> LocalBoxFuture<'a, Result<DataPlan, RecoveryError>> {
    Box::pin(async move {
        let claims = Api::<PersistentVolumeClaim>::all(running.client.clone()).list(&ListParams::default()).await?;
        let sources = Vec::from_iter(claims.iter().map(ObjectKey::of));
        let request = |facts: &ClusterFacts| DataRequest {
            id: id.to_owned(),
            claims: local_claims(facts, moment),
            machine_is_off: context.machine_is_off,
            ..DataRequest::default()
        };
        let plan = |facts: &ClusterFacts, earlier: &[VolumeOperation]| DataPlan::of(facts, &request(facts), earlier);
        VolumeReader { context, running, namespace: None, new_volumes: &[] }.settled_plan(&sources, &plan).await
    })
}

/// For operations that a command has put together itself.
pub fn plan_operations<'a>(
    context: &'a RecoveryContext,
    running: &'a RunningCluster,
    id: &'a str,
    wanted: &'a [VolumeOperation],
) -> LocalBoxFuture<'a, Result<DataPlan, RecoveryError>> {
    Box::pin(async move {
        let claims = Api::<PersistentVolumeClaim>::all(running.client.clone()).list(&ListParams::default()).await?;
        let mut sources = Vec::from_iter(claims.iter().map(ObjectKey::of));
        sources.retain(|claim| wanted.iter().any(|operation| operation.namespace() == claim.namespace));
        for operation in wanted {
            sources.extend(operation.spec.claims.iter().map(|name| ObjectKey::new(operation.namespace(), name)));
        }
        // A promotion and a choice work while the bucket is out of reach.
        if wanted.iter().all(|it| matches!(it.spec.action, OperationAction::Promote | OperationAction::Choose)) {
            sources.clear();
        }
        let plan = |facts: &ClusterFacts, _: &[VolumeOperation]| DataPlan::of_operations(facts, id, wanted);
        VolumeReader { context, running, namespace: None, new_volumes: &[] }.settled_plan(&sources, &plan).await
    })
}

/// The `partners` may share a pod with the claims. `new_volumes` will exist when the operations begin.
pub async fn plan_claims(
    context: &RecoveryContext,
    running: &RunningCluster,
    request: &DataRequest,
    partners: &[ObjectKey],
    new_volumes: &[LocalVolume],
) -> Result<DataPlan, RecoveryError> {
    let sources = Vec::from_iter(request.claims.iter().map(WantedClaim::source));
    let Some(first) = sources.first() else { return Ok(DataPlan::default()) };
    let is_one_namespace = request.claims.iter().all(|claim| claim.key.namespace == first.namespace);
    let namespace = is_one_namespace.then_some(&*first.namespace);
    let plan = |facts: &ClusterFacts, earlier: &[VolumeOperation]| DataPlan::of(facts, request, earlier);
    VolumeReader { context, running, namespace, new_volumes }.settled_plan(&[&sources, partners].concat(), &plan).await
}

/// Makes a plan from the facts, and from the operations that have ended.
type Planning<'a> = dyn Fn(&ClusterFacts, &[VolumeOperation]) -> DataPlan + 'a;

struct VolumeReader<'a> {
    context: &'a RecoveryContext,
    running: &'a RunningCluster,
    namespace: Option<&'a str>,
    new_volumes: &'a [LocalVolume],
}

impl VolumeReader<'_> {
    /// `sources` are the claims whose backups count.
    async fn settled_plan(&self, sources: &[ObjectKey], plan: &Planning<'_>) -> Result<DataPlan, RecoveryError> {
        let mut is_listing_final = self.wait_for_last_backups(sources).await?;
        let mut listing = backups::list(self.context, self.running, sources).await?;
        let patience = Patience::of(SETTLE_LIMIT);
        loop {
            let earlier = self.earlier_operations().await?;
            let mut facts = match self.facts().await {
                Ok(facts) => facts,
                Err(_) if patience.lasts().await => continue,
                Err(error) => return Err(error),
            };
            if !is_listing_final
                && sources.iter().all(|claim| volume_plan::pending_last_backup(&facts, claim).is_none())
            {
                listing = backups::list(self.context, self.running, sources).await?;
                is_listing_final = true;
            }

            facts.backups = listing.clone();
            let plan = plan(&facts, &earlier);
            if !plan.is_unsettled() || !patience.lasts().await {
                return Ok(plan);
            }
        }
    }

    async fn facts(&self) -> Result<ClusterFacts, RecoveryError> {
        let client = &self.running.client;
        let mut facts = observe::read(client, self.namespace).await?;
        note_rivals(&mut facts);
        if !self.new_volumes.is_empty() {
            facts.volumes.extend_from_slice(self.new_volumes);
            let nodes =
                self.new_volumes.iter().map(|volume| volume.node.clone()).filter(|node| facts.is_reachable(node));
            observe::read_reports(client, nodes.collect(), true, &mut facts).await;
        }
        Ok(facts)
    }

    /// Returns whether all have ended. It does not wait for one that fails.
    async fn wait_for_last_backups(&self, sources: &[ObjectKey]) -> Result<bool, RecoveryError> {
        let patience = Patience::of(LAST_BACKUP_LIMIT);
        let mut reported = None;
        loop {
            let facts = self.facts().await?;
            let Some(volume) = sources.iter().find_map(|claim| volume_plan::pending_last_backup(&facts, claim)) else {
                return Ok(true);
            };
            if reported.replace(volume.name.clone()).as_ref() != Some(&volume.name) {
                self.context
                    .observer
                    .report(&format!("Waiting for the last backup of the deleted PVC {}.", volume.claim));
            }
            if volume.record.backup.failure.is_some() || !facts.is_reachable(&volume.node) || !patience.lasts().await {
                return Ok(false);
            }
        }
    }

    /// Returns the operations that change volumes, when all have ended. Those of an interrupted run go on without it.
    async fn earlier_operations(&self) -> Result<Vec<VolumeOperation>, RecoveryError> {
        let client = &self.running.client;
        let mut all = operations(client).await?;
        all.retain(|it| {
            it.spec.action != OperationAction::Backup && self.namespace.is_none_or(|name| it.namespace() == name)
        });

        self.context.observer.follow(client, &mut all).await?;
        Ok(all)
    }
}

/// The controller may learn of a volume's second directory only when it plans an operation. The plan must not wait for that.
fn note_rivals(facts: &mut ClusterFacts) {
    for index in 0..facts.volumes.len() {
        if let Some(DataVerdict::Doubled(nodes)) = settled_verdict(facts, &facts.volumes[index]) {
            facts.volumes[index].record.fault = Some(DataFault::Doubled(nodes));
        }
    }
}

/// The operations of all namespaces. A cluster defines their kind only some time after its start.
pub(crate) async fn operations(client: &Client) -> Result<Vec<VolumeOperation>, RecoveryError> {
    match Api::<VolumeOperation>::all(client.clone()).list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

//! Serves the commands while a server of version 0.3.0 leads the controllers. That one knows no VolumeOperation, so the
//! command makes the plan, and writes it into the records of the volumes.

use anyhow::{Context as _, bail, ensure};
use availability::SchedulerPlacement;
use client::{Api, Cached as _, Client};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::PostParams;
use volume_api::catalogue::BackupListing;
use volume_api::operation::{Operation, OperationKind, OperationResult, OperationStep};
use volume_api::placement::VolumePlacement as _;
use volume_api::volume::{self, LocalVolume};
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationAction, OperationSpec, VolumeOperation};
use volume_plan::{ClusterFacts, Refusal, objects, observe};

use super::cluster::explain;
use super::follow;
use super::progress::Tally;

pub const TOO_OLD: &str = "the server that leads the controllers cannot do this; upgrade all servers first";

pub async fn run(
    client: &Client,
    operations: &[VolumeOperation],
    backups: BackupListing,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    eprintln!("note: no controller takes VolumeOperations, so the request has the form of version 0.3.0");
    let mut facts = ClusterFacts { backups, ..observe::read(client, None).await.map_err(explain)? };
    // That controller finds out by itself whether a volume has data.
    let unknown: Vec<_> =
        facts.volumes.iter().filter(|it| facts.is_unsupported(&it.node)).map(|it| it.name.clone()).collect();
    facts.blank.extend(unknown);

    let mut ids = Vec::new();
    let mut volumes = Vec::new();
    for operation in operations {
        let id = Operation::new_id(facts.now);
        match request(client, &mut facts, operation, &id, tally).await {
            Ok(names) => volumes.extend(names),
            Err(error) => tally.add_refusal(operation, &format!("{error:#}")),
        }
        ids.push(id);
    }

    let accepts_data = tally.accepts_data;
    let end = |volume: &LocalVolume| {
        let outcome = volume.record.outcome.clone().filter(|outcome| ids.contains(&outcome.id))?;
        let is_good =
            outcome.result == OperationResult::Done || outcome.result == OperationResult::HasData && accepts_data;
        Some(if is_good { Ok(outcome.message) } else { Err(outcome.message) })
    };
    follow::until_ended(client, volumes, tally, &end).await
}

async fn resolve(
    client: &Client,
    facts: &mut ClusterFacts,
    operation: &VolumeOperation,
) -> anyhow::Result<Vec<ClaimPlan>> {
    let namespace = operation.namespace();
    let placement = SchedulerPlacement::new(client.clone());
    for plan in volume_plan::resolve(facts, namespace, &operation.spec)? {
        let class = objects::claim(facts, namespace, &plan).and_then(|claim| claim.spec?.storage_class_name);
        let misfits = placement.misfits(namespace, &plan.claim, &class.unwrap_or_default()).await.map_err(explain)?;
        facts.misfits.insert(client::ObjectKey::new(namespace, &plan.claim), misfits);
    }
    Ok(volume_plan::resolve(facts, namespace, &operation.spec)?)
}

/// Returns the names of the volumes that have got a request.
async fn request(
    client: &Client,
    facts: &mut ClusterFacts,
    operation: &VolumeOperation,
    id: &str,
    tally: &mut Tally,
) -> anyhow::Result<Vec<String>> {
    let spec = &operation.spec;
    let mut parts = Vec::new();
    for mut plan in resolve(client, facts, operation).await? {
        ensure!(!plan.rebinds && !spec.salvage, TOO_OLD);
        if plan.source == DataSource::Unchanged {
            plan.message = match spec.action {
                OperationAction::Restore => "the volume has data; --replace sets that aside".to_owned(),
                _ => format!("it is on {} already", plan.node),
            };
            tally.add_plan(operation, &plan);
            continue;
        }
        if plan.volume.is_empty() {
            plan.volume = format!("pvc-{}", uuid::Uuid::new_v4());
        }
        parts.push((request_for(facts, spec, &plan, id)?, plan));
    }

    let names: Vec<_> = parts.iter().map(|(_, plan)| plan.volume.clone()).collect();
    for (request, plan) in parts {
        let request = request.among(&names, &plan.volume);
        if plan.is_new {
            create(client, facts, operation.namespace(), &plan, request).await?;
            continue;
        }
        let write = |volume: &mut LocalVolume| {
            let written = volume.record.operation.get_or_insert_with(|| request.clone());
            if written.id == id { Ok(()) } else { Err(Refusal::Busy(volume.claim.clone(), written.id.clone())) }
        };
        volume::update(client, &plan.volume, write).await??;
    }
    Ok(names)
}

fn request_for(facts: &ClusterFacts, spec: &OperationSpec, plan: &ClaimPlan, id: &str) -> anyhow::Result<Operation> {
    let is_off = spec.machine_is_off && facts.volume(&plan.volume).is_some_and(|it| !facts.is_reachable(&it.node));
    let kind = match &plan.source {
        DataSource::Moved => OperationKind::Move,
        DataSource::Standby { .. } => OperationKind::Promote,
        DataSource::Backup { repository, .. } => {
            OperationKind::Restore { repository: repository.clone(), replaces: spec.replace || is_off }
        }
        _ => bail!(TOO_OLD),
    };
    let request = Operation::new(id.to_owned(), kind, &plan.node, plan.source.time().unwrap_or(facts.now));
    Ok(Operation { machine_is_off: spec.machine_is_off, ..request })
}

async fn create(
    client: &Client,
    facts: &ClusterFacts,
    namespace: &str,
    plan: &ClaimPlan,
    request: Operation,
) -> anyhow::Result<()> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let claim = objects::claim(facts, namespace, plan).context("the backup does not describe its PVC")?;
    let written = match claim.metadata.uid {
        Some(_) => claims.replace(&plan.claim, &PostParams::default(), &claim),
        None => claims.create(&PostParams::default(), &claim),
    };
    let claim = written.await.map_err(explain)?;

    let mut volume = objects::volume(facts, plan, &claim).context("the backup does not describe its volume")?;
    volume.record.operation = Some(request);
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    volumes.create(&PostParams::default(), &volume.to_object()?).await.map(drop).map_err(explain)
}

/// The other volumes of the request follow by themselves.
pub async fn cancel(client: &Client, volume: &LocalVolume) -> anyhow::Result<()> {
    let turn = |volume: &mut LocalVolume| {
        let request = volume.record.operation.as_mut()?;
        if request.step != OperationStep::RollingBack {
            request.may_be_active = request.step >= OperationStep::Activating;
            request.step = OperationStep::RollingBack;
            request.failure = Some("it was cancelled".to_owned());
        }
        Some(request.id.clone())
    };
    let id = volume::update(client, &volume.name, turn).await?;
    let id = id.with_context(|| format!("no move, restore or promotion of {} is under way", volume.claim))?;

    let end = |volume: &LocalVolume| volume.record.outcome.clone().filter(|it| it.id == id).map(|it| Ok(it.message));
    let mut tally = Tally::default();
    follow::until_ended(client, vec![volume.name.clone()], &mut tally, &end).await?;
    tally.finish()
}

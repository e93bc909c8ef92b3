//! Serves the requests that commands of version 0.3.0 write onto volumes, and ends the operations that such a leader has begun.

use std::time::Duration;

use client::ObjectKey;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use volume_api::files::RepositoryName;
use volume_api::operation::{Operation, OperationKind, OperationResult, OperationStep as RequestStep};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{
    ClaimPlan, ClaimState, DataSource, OperationAction, OperationSpec, OperationStep, REQUEST, VolumeOperation,
};

use super::automatic::{address, named_operation};
use crate::effect::Effect;
use crate::facts::ClusterFacts;
use crate::operation::endings;

/// A command writes its request onto one volume after the other.
const PARTNER_PATIENCE: Duration = Duration::from_secs(30);

pub fn next(facts: &ClusterFacts, volume: &LocalVolume) -> Vec<Effect> {
    let Some(request) = &volume.record.operation else { return Vec::new() };
    let key = ObjectKey::new(&address(volume).namespace, &format!("request-{}", request.id.to_lowercase()));
    let is_cancelled = request.step == RequestStep::RollingBack;

    match facts.operation(&key) {
        _ if request.affinity.is_some() => vec![end_begun(facts, volume, request)],
        Some(operation) if operation.status.step.has_ended() => vec![answer(facts, volume, request, operation)],
        Some(operation) if is_cancelled && !operation.spec.cancel => {
            let mut cancelled = Box::new(operation.clone());
            cancelled.spec.cancel = true;
            vec![Effect::WriteOperation(cancelled)]
        }
        Some(_) => Vec::new(),
        None if is_cancelled => vec![refuse(facts, volume, request, "it was cancelled")],
        None => vec![convert(facts, volume, request, &key)],
    }
}

fn refuse(facts: &ClusterFacts, volume: &LocalVolume, request: &Operation, why: &str) -> Effect {
    Effect::change(volume, |volume| endings::record_outcome(facts, volume, &request.id, OperationResult::Failed, why))
}

fn convert(facts: &ClusterFacts, volume: &LocalVolume, request: &Operation, key: &ObjectKey) -> Effect {
    let has_request = |other: &&LocalVolume| other.record.operation.as_ref().is_some_and(|it| it.id == request.id);
    let partners: Option<Vec<_>> = request.with.iter().map(|name| facts.volume(name).filter(has_request)).collect();
    let Some(partners) = partners else {
        let begun = request.id.get(..15).and_then(|text| DateTime::strptime("%Y%m%dT%H%M%S", text).ok());
        let waited = begun.map(|begun| TimeZone::UTC.to_datetime(facts.now).duration_since(begun).unsigned_abs());
        return match waited.and_then(|waited| PARTNER_PATIENCE.checked_sub(waited)) {
            Some(left) => Effect::Wait(left),
            None => refuse(facts, volume, request, "the request did not reach all volumes of the pod"),
        };
    };

    let claims = [volume].into_iter().chain(partners).map(|volume| address(volume).name.to_string()).collect();
    let (node, machine_is_off) = (Some(request.to.clone()), request.machine_is_off);
    let mut spec = OperationSpec { claims, ..OperationSpec::default() };
    match &request.kind {
        OperationKind::Move => spec = OperationSpec { action: OperationAction::Move, node, ..spec },
        OperationKind::Promote => spec = OperationSpec { action: OperationAction::Promote, machine_is_off, ..spec },
        OperationKind::Restore { repository, replaces } => {
            let source = RepositoryName::parse(repository).filter(|name| name.claim.namespace == key.namespace);
            let Some(source) = source else {
                return refuse(facts, volume, request, "the backup belongs to another namespace");
            };
            let (action, time) = (OperationAction::Restore, Some(request.time));
            spec = OperationSpec { action, node, time, machine_is_off, replace: *replaces, alone: true, ..spec };
            if source.claim != volume.claim {
                spec.new_claim = Some(volume.claim.name.to_string());
                spec.claims = vec![source.claim.name.to_string()];
            }
        }
    }

    let mut operation = named_operation(&key.namespace, key.name.to_string(), spec);
    operation.metadata.annotations.get_or_insert_default().insert(REQUEST.to_owned(), request.id.clone());
    Effect::WriteOperation(operation)
}

/// The operation has ended without a write to this volume.
fn answer(facts: &ClusterFacts, volume: &LocalVolume, request: &Operation, operation: &VolumeOperation) -> Effect {
    let plan = operation.status.claims.iter().find(|plan| plan.volume == volume.name);
    let result = match plan {
        _ if operation.status.step == OperationStep::Failed => OperationResult::Failed,
        Some(plan) if !plan.has_work() && operation.spec.action == OperationAction::Restore => OperationResult::HasData,
        _ => OperationResult::Done,
    };
    let message = plan.map_or(&operation.status.message, |plan| &plan.message);
    Effect::change(volume, |volume| endings::record_outcome(facts, volume, &request.id, result, message))
}

/// A leader of version 0.3.0 has stopped the pods. The volume arrives if all copies of its pod are active, and stays otherwise.
fn end_begun(facts: &ClusterFacts, volume: &LocalVolume, request: &Operation) -> Effect {
    let is_active = |name: &String| {
        let Some(record) = facts.volume(name).map(|volume| &volume.record) else { return false };
        record.operation.as_ref().is_some_and(|it| it.id == request.id && it.step == RequestStep::Activated)
            || record.outcome.as_ref().is_some_and(|it| it.id == request.id && it.result == OperationResult::Done)
    };
    let (to, time) = (&request.to, request.time);
    let instant = apimachinery::time::format(time);
    let (source, message) = match &request.kind {
        OperationKind::Move => (DataSource::Moved, format!("Moved from {} to {to}", volume.node)),
        OperationKind::Promote => (
            DataSource::Standby { time },
            format!("Started on {to} from the copy of {instant}. The later writes are missing"),
        ),
        OperationKind::Restore { repository, .. } => (
            DataSource::Backup { repository: repository.clone(), time },
            format!("Restored on {to} from the backup of {instant}"),
        ),
    };
    let state = ClaimState {
        from: volume.node.clone(),
        affinity: request.affinity.clone(),
        has_directory: true,
        has_set_aside: request.has_set_aside,
        may_be_active: request.may_be_active
            || matches!(request.step, RequestStep::Activating | RequestStep::Activated),
        writes_lost: (request.kind == OperationKind::Promote).then(|| message.clone()),
        ..ClaimState::default()
    };
    let plan =
        ClaimPlan { volume: volume.name.clone(), node: to.clone(), source, message, state, ..ClaimPlan::default() };

    Effect::change(volume, |volume| {
        if is_active(&volume.name) && request.with.iter().all(is_active) {
            endings::record_arrival(facts, volume, &request.id, &plan);
        } else {
            let why = request.failure.as_deref().unwrap_or("an upgrade has interrupted it; repeat the command");
            endings::record_rollback(facts, volume, &request.id, &plan, why);
        }
        // That leader has stamped nothing.
        volume.record.version = None;
        volume.record.undone.clear();
    })
}

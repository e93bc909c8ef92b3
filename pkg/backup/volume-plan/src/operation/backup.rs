//! The action `Backup` asks the volumes' ordinary backups to run now, and waits for their result.

use apimachinery::time::format;
use client::Cached as _;
use volume_api::volume_operation::{OperationStep, VolumeOperation};

use super::{advance, endings};
use crate::effect::Effect;
use crate::facts::ClusterFacts;

pub fn next(facts: &ClusterFacts, operation: &VolumeOperation) -> Vec<Effect> {
    let mut status = operation.status.clone();
    let mut requests = Vec::new();
    for plan in &mut status.claims {
        let fail = |why: &str| endings::fail(facts, operation, &format!("{}: {why}", plan.claim));
        let volume =
            facts.volume(&plan.volume).filter(|it| it.is_bound() && it.claim.namespace == operation.namespace());
        let Some(volume) = volume else { return fail("the PVC is gone") };
        let record = &volume.record;
        if status.step == OperationStep::Preparing {
            requests.push(Effect::change(volume, |volume| volume.record.backup_request = Some(status.id.clone())));
            continue;
        }

        let excluded = &*format!("it {}", record.exclusion());
        plan.message = match (&record.backup.failure, &record.backup.last) {
            _ if record.backup_request.is_some() => return Vec::new(),
            _ if record.is_excluded && operation.spec.claims.contains(&plan.claim) => return fail(excluded),
            _ if record.is_excluded => excluded.to_owned(),
            (Some(failure), _) => return fail(&failure.message),
            (None, Some(copy)) => format!("Backed up as of {}", format(copy.time)),
            (None, None) => return fail("it got no backup"),
        };
    }

    if status.step == OperationStep::Preparing {
        requests.push(Effect::WriteStatus(advance(&status, OperationStep::Copying)));
        return requests;
    }
    endings::complete(facts, operation, &status)
}

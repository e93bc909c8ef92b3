//! `coracle volume restore`, `promote` and `choose`: each puts VolumeOperations together for the plan of `coracle recover`.

use anyhow::ensure;
use config::recover::RecoverOptions;
use config::volumes::RestoreOptions;
use volume_api::volume_operation::{OperationAction, OperationSpec};
use volume_plan::{observe, versions};

use crate::volume::cluster::{VolumeCluster, explain};
use crate::volume::requests;

pub async fn run(cluster: &VolumeCluster, options: RecoverOptions, spec: OperationSpec) -> anyhow::Result<()> {
    crate::recover::run_operations(options, requests::operations_for(cluster, &spec).await?).await
}

pub fn restore(options: RestoreOptions) -> anyhow::Result<OperationSpec> {
    let RestoreOptions { claims, time, version, new_name, node, replace, alone, salvage, machine_is_off, .. } = options;
    ensure!(claims.len() == 1 || version.is_none() && new_name.is_none(), "--as and --version take one PVC");
    Ok(OperationSpec {
        action: OperationAction::Restore,
        from_volume: version.as_ref().and_then(|id| OperationSpec::of_version(&claims[0], id).from_volume),
        replace: replace || version.is_some() && new_name.is_none(),
        alone: alone || new_name.is_some(),
        time: time.0,
        new_claim: new_name,
        claims,
        node,
        salvage,
        machine_is_off,
        ..OperationSpec::default()
    })
}

pub fn promotion(claims: Vec<String>, machine_is_off: bool) -> OperationSpec {
    OperationSpec { action: OperationAction::Promote, claims, machine_is_off, ..OperationSpec::default() }
}

/// The person may also mean data that is no directory of the volume: see [`versions::meant_by_choice`].
pub async fn choice(cluster: &VolumeCluster, claim: &str, node: &str) -> anyhow::Result<OperationSpec> {
    let facts = observe::read(&cluster.client, Some(cluster.namespace())).await.map_err(explain)?;
    let volume = facts.volume_of(&cluster.key(claim));
    Ok(match volume.and_then(|volume| versions::meant_by_choice(&facts, volume, node)) {
        Some(version) => {
            OperationSpec { node: Some(node.to_owned()), alone: false, ..OperationSpec::of_version(claim, &version.id) }
        }
        None => requests::towards(OperationAction::Choose, &[claim.to_owned()], node),
    })
}

//! The end of `coracle server --cluster-reset`: the plan of `coracle recover` for the PVCs of the servers that are off.

use std::collections::BTreeMap;

use anyhow::Context as _;
use jiff::Timestamp;
use recovery::facts::volumes;
use recovery::plan::data::{DataRequest, id_at, local_claims};
use recovery::plan::unattended::keep_allowed;
use recovery::{MissingData, RecoveryError, RunningCluster};
use volume_api::files::FileError;
use volume_api::volume_operation::{OperationAction, OperationSpec, VolumeOperation};
use volume_plan::{ClusterFacts, observe};

use super::request::RecoveryRequest;
use super::{report, running};
use crate::question::{ask, is_at_terminal};

/// The end of a sentence about PVCs.
pub const PVCS_WAIT: &str = "wait for their machines, and lose nothing if those join again. To start them without those, \
                             run `coracle recover --machine-is-off`";

/// Only a person at a terminal can accept a loss that the class of a PVC does not. A server counts as lost only if the start
/// has deleted its Node, which it does not if the machine answers.
pub async fn recover_claims(request: &RecoveryRequest, running: RunningCluster, lost: &[String]) -> anyhow::Result<()> {
    let mut facts = observe::read(&running.client, None).await?;
    let mut claims = local_claims(&facts, None);
    claims.retain(|claim| {
        facts.volume_of(&claim.key).is_some_and(|it| lost.contains(&it.node) && !facts.nodes.contains_key(&it.node))
    });
    if claims.is_empty() {
        return Ok(());
    }

    let wanted = DataRequest { id: id_at(Timestamp::now()), claims, machine_is_off: true, ..DataRequest::default() };
    let mut data = match volumes::plan_claims(&request.context, &running, &wanted, &[], &[]).await {
        // The bucket may have been lost together with the servers.
        Err(RecoveryError::Backups(FileError::Unavailable(why))) => {
            eprintln!("warning: only standby copies count, because the backups are out of reach: {why}");
            volumes::plan_operations(&request.context, &running, &wanted.id, &promotions(&facts, &wanted)).await?
        }
        planned => planned?,
    };
    facts.now = Timestamp::now();
    let held_back = if is_at_terminal() { Vec::new() } else { keep_allowed(&mut data, &facts) };
    let plan = MissingData::with_objects(&request.context, &running, data).await?;
    println!("The PVCs of {} can get this data:", lost.join(", "));
    report::print_missing(&plan, None);
    for (claim, obstacle) in &held_back {
        println!("{claim} does not start by itself, because {obstacle}.");
    }

    // No class allows that objects are set back.
    let is_agreed = plan.has_work()
        && if is_at_terminal() { ask("Start these PVCs, and lose the later writes?") } else { plan.undos.is_empty() };
    if !is_agreed {
        println!("These PVCs {PVCS_WAIT}.");
        return Ok(());
    }
    let ran = plan.run(&request.context, &running).await.context("not all PVCs have their data")?;
    if !held_back.is_empty() {
        println!("The other PVCs {PVCS_WAIT}.");
        return Ok(());
    }
    report::until_interrupted(running::finish(&running, &ran, false)).await
}

/// The PVCs of a pod share an operation.
fn promotions(facts: &ClusterFacts, wanted: &DataRequest) -> Vec<VolumeOperation> {
    let spec =
        |claims| OperationSpec { action: OperationAction::Promote, claims, machine_is_off: true, ..Default::default() };
    let mut by_namespace = BTreeMap::<&str, Vec<String>>::new();
    for claim in &wanted.claims {
        by_namespace.entry(&claim.key.namespace).or_default().push(claim.key.name.to_string());
    }

    let mut all = Vec::new();
    for (namespace, claims) in by_namespace {
        let groups = volume_plan::groups(facts, namespace, &spec(claims));
        all.extend(groups.into_iter().map(|claims| VolumeOperation::new(namespace, spec(claims))));
    }
    all
}

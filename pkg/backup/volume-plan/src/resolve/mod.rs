//! Turns the spec of an operation into a source and a node for each claim, or refuses it.

pub(crate) mod backups;
mod named;
pub(crate) mod nodes;
mod partners;
pub(crate) mod recovery;
mod target;

use client::ObjectKey;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationAction, OperationSpec};

pub use self::partners::{groups, with_partners};
use crate::disks::timelines;
use crate::disks::{self, DataVerdict, StandbyCopy, common_standby};
use crate::facts::ClusterFacts;
use crate::objects::volume_name;
pub use crate::refusal::Refusal;
use crate::{hand_written, last_backup, sharing};

/// Operations in this namespace may name any released volume, because the namespace of its claim may be gone.
pub(crate) const SYSTEM_NAMESPACE: &str = "kube-system";

pub fn resolve(facts: &ClusterFacts, namespace: &str, spec: &OperationSpec) -> Result<Vec<ClaimPlan>, Refusal> {
    let mut plans = Vec::new();
    for names in with_partners(facts, namespace, spec) {
        let claims: Vec<_> = names.iter().map(|name| ObjectKey::new(namespace, name)).collect();
        claims.iter().try_for_each(|claim| last_backup::require_done(facts, claim, spec))?;
        claims.iter().try_for_each(|claim| require_rescued(facts, claim, spec))?;
        let volumes = || claims.iter().map(|claim| existing_volume(facts, claim)).collect::<Result<Vec<_>, _>>();
        plans.extend(match spec.action {
            OperationAction::Backup => volumes()?.iter().map(|volume| unchanged(facts, volume)).collect(),
            OperationAction::Move => move_group(facts, &volumes()?, spec)?,
            OperationAction::Promote => promote_group(facts, &volumes()?)?,
            OperationAction::Choose => choose_group(facts, &volumes()?, spec)?,
            OperationAction::Restore | OperationAction::Recover => match spec.version() {
                Some(id) => named::plan_group(facts, &claims, id, spec)?,
                None => recovery::plan_group(facts, &claims, spec)?,
            },
        });
    }

    for plan in &plans {
        hand_written::check_plan(facts, plan)?;
        require_stoppable(facts, plan, spec)?;
    }
    Ok(plans)
}

/// The upkeep is about to make a directory of a copy that may be the only data left. If it cannot, `replace` gives that copy up.
fn require_rescued(facts: &ClusterFacts, claim: &ObjectKey, spec: &OperationSpec) -> Result<(), Refusal> {
    let waits = |volume: &LocalVolume| volume.operation().is_none() && disks::has_stranded_copy_at_home(facts, volume);
    if !spec.replace && facts.volume_of(claim).is_some_and(waits) {
        Err(Refusal::Unsettled(claim.clone()))
    } else {
        Ok(())
    }
}

/// The other claims of the pods whose data a restore with `alone` changes. The spec's claims are one of the [`groups`].
/// Unlike the restore itself, this fails if those would show different instants.
pub fn left_out(facts: &ClusterFacts, namespace: &str, spec: &OperationSpec) -> Result<Vec<String>, Refusal> {
    // The controller may accept the restore a moment later, so a refusal hides no claim.
    if let Ok(plans) = resolve(facts, namespace, spec) {
        let claims: Vec<_> = plans.iter().map(|plan| ObjectKey::new(namespace, &plan.claim)).collect();
        recovery::require_one_instant(facts, &claims, &plans)?;
        if !plans.iter().any(ClaimPlan::has_work) {
            return Ok(Vec::new());
        }
    }

    let mut others = with_partners(facts, namespace, &OperationSpec { alone: false, ..spec.clone() }).concat();
    others.retain(|name| !spec.claims.contains(name));
    Ok(others)
}

pub(crate) fn may_touch(namespace: &str, volume: &LocalVolume) -> bool {
    volume.claim.namespace == namespace || namespace == SYSTEM_NAMESPACE && !volume.is_bound()
}

/// The volume of a claim, or the released volume of that name.
pub fn existing_volume<'a>(facts: &'a ClusterFacts, key: &ObjectKey) -> Result<&'a LocalVolume, Refusal> {
    let released = || facts.volume(&key.name).filter(|it| !it.is_bound() && may_touch(&key.namespace, it));
    if let Some(volume) = facts.volume_of(key).or_else(released) {
        return Ok(volume);
    }

    let claim = facts.claim(key).ok_or_else(|| Refusal::NoClaim(key.clone()))?;
    Err(match volume_name(claim) {
        None => Refusal::NoVolume(key.clone()),
        Some(name) if facts.volume(name).is_some() => Refusal::ForeignVolume(key.clone(), name.to_owned()),
        Some(_) => Refusal::NotLocal(key.clone()),
    })
}

fn plan_for(facts: &ClusterFacts, volume: &LocalVolume, source: DataSource, node: &str) -> ClaimPlan {
    let claim = if facts.claim_of(volume).is_some() { &*volume.claim.name } else { &*volume.name };
    ClaimPlan {
        claim: claim.to_owned(),
        volume: volume.name.clone(),
        source,
        node: node.to_owned(),
        ..ClaimPlan::default()
    }
}

fn unchanged(facts: &ClusterFacts, volume: &LocalVolume) -> ClaimPlan {
    plan_for(facts, volume, DataSource::Unchanged, &volume.node)
}

/// The disks' verdict, once it is reliable.
fn settled_verdict(facts: &ClusterFacts, volume: &LocalVolume) -> Result<DataVerdict, Refusal> {
    if let Some(name) = volume.operation() {
        return Err(Refusal::Busy(volume.claim.clone(), name.to_owned()));
    }
    if let (Some(node), false) = (facts.awaited_node(), volume.is_confirmed_by(&facts.cluster)) {
        return Err(Refusal::NodeSilent(node.clone()));
    }
    if facts.is_reachable(&volume.node) {
        nodes::require_reachable(facts, &volume.node)?;
        if volume.record.put_back.is_some() {
            return Err(Refusal::Unsettled(volume.claim.clone()));
        }
    }
    Ok(disks::verdict(facts, volume))
}

fn move_group(facts: &ClusterFacts, volumes: &[&LocalVolume], spec: &OperationSpec) -> Result<Vec<ClaimPlan>, Refusal> {
    let claims: Vec<_> = volumes.iter().map(|volume| volume.claim.clone()).collect();
    let standby = volumes.iter().find_map(|volume| disks::standby_copy(facts, volume)).map(|copy| copy.node);
    let to = match spec.node.as_deref().or(standby.filter(|node| nodes::require_fit(facts, &claims, node).is_ok())) {
        Some(node) => node,
        None => nodes::successor(facts, &claims, &volumes[0].node)?,
    };

    let mut plans = Vec::new();
    for volume in volumes {
        let claim = volume.claim.clone();
        plans.push(match settled_verdict(facts, volume)? {
            DataVerdict::Unknown => return Err(Refusal::SourceLost(claim, volume.node.clone())),
            DataVerdict::Missing => return Err(Refusal::Missing(claim, volume.node.clone())),
            DataVerdict::WentBack => return Err(Refusal::WentBack(claim)),
            DataVerdict::Elsewhere(_) => return Err(Refusal::Unsettled(claim)),
            DataVerdict::Doubled(_) => return Err(Refusal::Doubled(claim)),
            DataVerdict::Present if volume.node == to => unchanged(facts, volume),
            DataVerdict::Present if facts.is_ephemeral(volume) => return Err(Refusal::Ephemeral(claim)),
            DataVerdict::Present if disks::stranded_copy(facts, volume, to).is_some() => {
                return Err(Refusal::Unsettled(claim));
            }
            DataVerdict::Present => {
                nodes::require_fit(facts, &claims, to)?;
                plan_for(facts, volume, DataSource::Moved, to)
            }
        });
    }
    Ok(plans)
}

fn promote_group(facts: &ClusterFacts, volumes: &[&LocalVolume]) -> Result<Vec<ClaimPlan>, Refusal> {
    let first = volumes[0];
    let mut is_any_lost = false;
    for volume in volumes {
        match settled_verdict(facts, volume)? {
            DataVerdict::Present => {}
            DataVerdict::Missing | DataVerdict::Unknown => is_any_lost = true,
            DataVerdict::WentBack if timelines::missed_standby(facts, volume).is_some() => is_any_lost = true,
            DataVerdict::WentBack => return Err(Refusal::WentBack(volume.claim.clone())),
            DataVerdict::Elsewhere(_) => return Err(Refusal::Unsettled(volume.claim.clone())),
            DataVerdict::Doubled(_) => return Err(Refusal::Doubled(volume.claim.clone())),
        }
    }
    if !is_any_lost {
        return Err(match first.standby_settings() {
            Some(_) => Refusal::NotLost(first.claim.clone(), first.node.clone()),
            None => Refusal::NoStandby(first.claim.clone()),
        });
    }

    let to = common_standby(facts, first).ok_or_else(|| Refusal::NoStandby(first.claim.clone()))?.node;
    if !facts.is_reachable(to) {
        return Err(Refusal::CopyOutOfReach(first.claim.clone(), to.to_owned()));
    }

    let plan = |volume: &&LocalVolume| match common_standby(facts, volume) {
        Some(StandbyCopy { node, time, .. }) if node == to => {
            Ok(plan_for(facts, volume, DataSource::Standby { time }, to))
        }
        _ if volume.node == to => Ok(unchanged(facts, volume)),
        _ => Err(Refusal::PartnerWithoutStandby(volume.claim.clone(), to.to_owned())),
    };
    volumes.iter().map(plan).collect()
}

fn choose_group(
    facts: &ClusterFacts,
    volumes: &[&LocalVolume],
    spec: &OperationSpec,
) -> Result<Vec<ClaimPlan>, Refusal> {
    let node = spec.node.as_deref().unwrap_or_default();
    nodes::require_reachable(facts, node)?;

    let mut plans = Vec::new();
    for volume in volumes {
        let mut plan = plan_for(facts, volume, DataSource::Directory, node);
        let has_directory = disks::directory_on(facts, volume, node).is_some();
        // A person decides only between versions that the claim has shown.
        let is_shown = volume.record.has_two_versions();
        if !(spec.claims.contains(&plan.claim) || is_shown && has_directory) {
            continue;
        }

        plan.source = match settled_verdict(facts, volume)? {
            DataVerdict::Elsewhere(newest) if newest == node => DataSource::Directory,
            DataVerdict::Doubled(_) | DataVerdict::WentBack if !is_shown => {
                return Err(Refusal::Unsettled(volume.claim.clone()));
            }
            DataVerdict::Doubled(_) | DataVerdict::WentBack | DataVerdict::Missing if has_directory => {
                DataSource::Directory
            }
            DataVerdict::Missing if node == volume.node => DataSource::Empty,
            DataVerdict::Present if node == volume.node => DataSource::Unchanged,
            _ => return Err(Refusal::NoDirectory(volume.claim.clone(), node.to_owned())),
        };
        plans.push(plan);
    }
    Ok(plans)
}

/// Whether the plan takes the volume's present directory away from its pods.
pub(crate) fn stops_pods(plan: &ClaimPlan, from: &str) -> bool {
    plan.source != DataSource::Unchanged && !(plan.source == DataSource::Directory && plan.node == from)
}

/// Whether the plan takes away a directory that has the volume's present data. Filling a missing directory does not.
pub(crate) fn replaces_data(facts: &ClusterFacts, plan: &ClaimPlan) -> bool {
    let Some(volume) = facts.volume(&plan.volume).filter(|volume| stops_pods(plan, &volume.node)) else { return false };
    let own = disks::directory_on(facts, volume, &volume.node);
    own.is_some_and(|own| !disks::is_outdated(facts, volume, &volume.node, own))
}

/// Fails if another user would lose the directory, or if the end of the volume's pods would be for good or cannot be
/// confirmed.
pub(crate) fn require_stoppable(facts: &ClusterFacts, plan: &ClaimPlan, spec: &OperationSpec) -> Result<(), Refusal> {
    let Some(volume) = facts.volume(&plan.volume).filter(|volume| stops_pods(plan, &volume.node)) else {
        return Ok(());
    };
    let has_data = replaces_data(facts, plan);
    if has_data {
        sharing::require_unshared(facts, volume, spec.action == OperationAction::Move)?;
    }

    for pod in facts.pods_of(volume).into_iter().filter(|pod| pod.node == volume.node) {
        if facts.is_lost(&pod.node) && !spec.machine_is_off {
            return Err(Refusal::MayStillRun(pod.key.clone(), pod.node.clone()));
        }
        if has_data && !pod.has_controller && !pod.is_deleting {
            return Err(Refusal::BarePod(pod.key.clone()));
        }
    }
    Ok(())
}

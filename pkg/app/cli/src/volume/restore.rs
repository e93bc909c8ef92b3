//! `coracle volume restore`: selects the claims, and asks which volume is meant if a claim has had several.

use std::io::IsTerminal as _;

use anyhow::ensure;
use apimachinery::time::format;
use apimachinery::validation::is_dns1123_subdomain;
use client::{Cached as _, ObjectKey};
use config::volumes::RestoreOptions;
use jiff::{SignedDuration, Timestamp};
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::volume_operation::{OperationAction, OperationSpec, VolumeOperation};
use volume_plan::disks::{self, DataVerdict};
use volume_plan::{ClusterFacts, Refusal, observe};

use super::backups::BackupCatalogue;
use super::cluster::{VolumeCluster, explain};
use super::progress::Tally;
use super::{requests, versions};
use crate::output::printable;

/// Without better evidence, a claim was deleted on purpose if the others' backups went on for this long without it.
const OUTLIVED_AFTER: SignedDuration = SignedDuration::from_hours(48);

pub async fn run(cluster: &VolumeCluster, options: &RestoreOptions) -> anyhow::Result<()> {
    let spec = spec_of(options)?;
    if spec.version().is_some() {
        let warnings = versions::check(&cluster.client, &options.place, cluster.namespace(), &spec).await?;
        for warning in warnings.iter().filter(|_| !options.alone) {
            eprintln!("warning: {warning}");
        }
        back_up_first(cluster, [&VolumeOperation::new(cluster.namespace(), spec.clone())]).await?;
        return versions::submit(cluster, spec).await;
    }

    let selection = &options.selection;
    let catalogue = BackupCatalogue::open(cluster, &options.place).await?;
    let place = catalogue.place.location("");
    let namespace = (!selection.all_namespaces).then(|| cluster.namespace());
    let mut facts = observe::read(&cluster.client, namespace).await.map_err(explain)?;

    let mut claims: Vec<_> = selection.claims.iter().map(|name| cluster.key(name)).collect();
    let listed = if claims.is_empty() {
        known_claims(&facts, &catalogue, namespace)
    } else {
        volume_plan::with_partners(&facts, cluster.namespace(), &spec)
            .iter()
            .flatten()
            .map(|it| cluster.key(it))
            .collect()
    };
    facts.backups = catalogue.listing(&listed).await?;
    for warning in &facts.backups.warnings {
        eprintln!("warning: {}", printable(warning));
    }

    if claims.is_empty() {
        for claim in listed {
            match reason_to_skip(&facts, &claim, spec.time) {
                Some(reason) => eprintln!("warning: {claim} {reason}"),
                None => claims.push(claim),
            }
        }
        ensure!(!claims.is_empty(), "{place} has no backup of these PVCs");
    }

    let mut tally = Tally::default();
    tally.accepts_data = selection.claims.is_empty();
    let mut operations = settle(&facts, requests::split(&facts, &claims, &spec), &place, &mut tally);
    if spec.alone && !options.alone {
        operations = warn_of_others(&facts, operations, &spec.claims, &mut tally);
    }
    let accepted = operations.iter().filter(|it| volume_plan::resolve(&facts, it.namespace(), &it.spec).is_ok());
    back_up_first(cluster, accepted).await?;
    requests::submit(cluster, operations, tally).await
}

/// Backs up the data that these operations replace.
async fn back_up_first(
    cluster: &VolumeCluster,
    operations: impl IntoIterator<Item = &VolumeOperation>,
) -> anyhow::Result<()> {
    let replacing = operations.into_iter().filter(|it| it.spec.replace && it.spec.new_claim.is_none());
    let claims = replacing.flat_map(|it| it.spec.claims.iter().map(|name| ObjectKey::new(it.namespace(), name)));
    let claims = Vec::from_iter(claims);
    if !claims.is_empty() {
        let id = recovery::plan::data::id_at(Timestamp::now());
        for warning in recovery::effects::data::back_up_first(&cluster.client, &claims, &id).await?.warnings {
            eprintln!("warning: {}", printable(&warning));
        }
    }
    Ok(())
}

fn spec_of(options: &RestoreOptions) -> anyhow::Result<OperationSpec> {
    let claims = options.selection.claims.clone();
    ensure!(options.from_volume.is_none() || claims.len() == 1, "--from-volume takes one PVC");
    if let Some(name) = &options.new_name {
        ensure!(claims.len() == 1, "--as takes one PVC");
        ensure!(is_dns1123_subdomain(name).is_empty(), "--as: {name:?} is not the name of a PVC");
    }

    // A VolumeOperation takes the other claims of the pods by default, and the command only on request.
    let alone = options.alone || !options.together && !claims.is_empty();
    let named = options.version.as_ref().and_then(|id| OperationSpec::of_version(claims.first()?, id).from_volume);
    Ok(OperationSpec {
        action: OperationAction::Restore,
        claims,
        node: options.node.clone(),
        time: options.time.0,
        from_volume: named.or_else(|| options.from_volume.clone()),
        new_claim: options.new_name.clone(),
        replace: options.replace || options.version.is_some() && options.new_name.is_none(),
        alone,
        salvage: options.salvage,
        machine_is_off: options.machine_is_off,
        ..OperationSpec::default()
    })
}

/// The claims with a volume or a repository: all of one namespace, or those of all namespaces that still exist.
fn known_claims(facts: &ClusterFacts, catalogue: &BackupCatalogue, namespace: Option<&str>) -> Vec<ObjectKey> {
    let with_volume = facts.volumes.iter().filter(|it| !it.is_ending()).map(|volume| &volume.claim);
    let mut claims: Vec<_> = with_volume.chain(catalogue.repositories.iter().map(|it| &it.claim)).cloned().collect();
    claims.retain(|claim| namespace.map_or_else(|| facts.claim(claim).is_some(), |name| claim.namespace == name));
    claims.sort();
    claims.dedup();
    claims
}

/// `None` if a restore of all claims includes this one. One that lacks its data is always included, and so fails aloud.
fn reason_to_skip(facts: &ClusterFacts, claim: &ObjectKey, until: Option<Timestamp>) -> Option<String> {
    let counts = |entry: &&BackupEntry| {
        entry.repository.claim.namespace == claim.namespace
            && entry.origin != BackupOrigin::Dropped
            && until.is_none_or(|limit| entry.time.as_second() <= limit.as_second())
    };
    let (own, others): (Vec<_>, Vec<_>) =
        facts.backups.entries.iter().filter(counts).partition(|it| it.repository.claim == *claim);
    let is_used = facts.claim(claim).is_some() || facts.users_of(claim).next().is_some();

    if let Some(newest) = own.iter().max_by_key(|entry| entry.counter()) {
        // The backups after a deletion come in any order, so they do not show which claim went first.
        let regular = own.iter().filter(|entry| entry.repository == newest.repository && !entry.description.is_last);
        let last = regular.max_by_key(|entry| entry.counter()).unwrap_or(newest);
        let witness = others.iter().filter(|later| !is_used && has_outlived(later, last)).map(|it| it.time).min()?;
        return Some(format!("was deleted before {}, and stays deleted; name it to restore it", format(witness)));
    }

    let lacks_data = match facts.volume_of(claim) {
        Some(volume) if facts.is_ephemeral(volume) => false,
        Some(volume) => disks::verdict(facts, volume) != DataVerdict::Present,
        None => until.is_none() && facts.volumes.iter().any(|it| it.claim == *claim && !it.is_ending()),
    };
    let is_unreadable = facts.backups.unreadable.iter().any(|(name, _)| name.claim == *claim);
    (!lacks_data && !is_unreadable).then(|| "has no backup to restore".to_owned())
}

/// Whether the backup of another claim shows that the namespace went on without the claim whose last backup is `last`.
fn has_outlived(later: &BackupEntry, last: &BackupEntry) -> bool {
    let knows = |one: &BackupEntry, other: &BackupEntry| {
        Some(one.description.neighbours.as_ref()?.contains(&other.repository.volume))
    };
    match (knows(later, last), knows(last, later)) {
        _ if later.description.is_last => false,
        (Some(true), _) => false,
        (Some(false), Some(true)) => later.time > last.time,
        // The other volume may stem from an unfinished restore of the namespace, or the backup names no neighbours.
        _ => later.time.duration_since(last.time) > OUTLIVED_AFTER,
    }
}

/// Lets a person choose between unrelated volumes. It also drops the operations without a backup, so that a typing error
/// creates no namespace.
fn settle(
    facts: &ClusterFacts,
    mut open: Vec<VolumeOperation>,
    place: &str,
    tally: &mut Tally,
) -> Vec<VolumeOperation> {
    let mut settled = Vec::new();
    while let Some(mut operation) = open.pop() {
        match &volume_plan::resolve(facts, operation.namespace(), &operation.spec) {
            Err(Refusal::NoBackup(claim) | Refusal::NoBackupInTime(claim)) if facts.claim(claim).is_none() => {
                let limit = if operation.spec.time.is_some() { " up to that time" } else { "" };
                tally.add_refusal(
                    &operation,
                    &format!("{place} has no backup of {claim}{limit}; see `coracle backup ls`"),
                );
            }
            _ => settled.push(operation),
        }
    }
    settled.reverse();
    settled
}

/// Warns of the pods' claims that are not `named`. It drops the operations that would set only some named ones back.
fn warn_of_others(
    facts: &ClusterFacts,
    operations: Vec<VolumeOperation>,
    named: &[String],
    tally: &mut Tally,
) -> Vec<VolumeOperation> {
    let mut accepted = Vec::new();
    for operation in operations {
        let namespace = operation.namespace();
        match volume_plan::left_out(facts, namespace, &operation.spec) {
            Ok(others) => {
                for other in others.iter().filter(|other| !named.contains(other)) {
                    eprintln!(
                        "warning: {namespace}/{other} shares a pod with {}, and stays as it is; --together restores it from the same instant",
                        operation.spec.claims.join(", ")
                    );
                }
                accepted.push(operation);
            }
            Err(refusal) => tally.add_refusal(&operation, &refusal.to_string()),
        }
    }
    accepted
}

/// `None` without a terminal, or without a valid answer.
fn ask_for_volume(facts: &ClusterFacts, claim: &ObjectKey, volumes: &[String; 2]) -> Option<String> {
    if !std::io::stdin().is_terminal() {
        return None;
    }

    eprintln!("The PVC {claim} has had unrelated volumes:");
    for (label, volume) in ["1. the earlier", "2. the later"].into_iter().zip(volumes) {
        let last = facts.backups.entries.iter().rfind(|it| it.repository.volume == *volume).map(|it| it.time);
        let backup = last.map_or("no backup".to_owned(), |time| format!("a backup of {}", format(time)));
        eprintln!("  {label} volume {}, with {backup}", printable(volume));
    }

    eprint!("Which one has the data that you want? [1/2] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).ok()?;
    volumes.get(answer.trim().parse::<usize>().ok()?.checked_sub(1)?).cloned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use volume_api::files::RepositoryName;
    use volume_plan::ClaimUser;

    use super::*;
    use crate::volume::example;

    fn backup(name: &str, hour: i64, neighbours: Option<&[&str]>) -> BackupEntry {
        let location = example::volume().location();
        let description =
            json!({"node": "a", "location": location, "volume": {}, "claim": {}, "with": [], "neighbours": neighbours});
        BackupEntry {
            repository: RepositoryName { claim: ObjectKey::new("shop", name), volume: name.to_owned() },
            time: Timestamp::from_second(hour * 3600).unwrap(),
            id: String::new(),
            bytes: 0,
            timeline: None,
            origin: BackupOrigin::Own,
            is_damaged: false,
            description: serde_json::from_value(description).unwrap(),
        }
    }

    #[test]
    fn a_claim_stays_deleted_if_its_namespace_went_on_without_it() {
        let old = ObjectKey::new("shop", "old");
        for (later, is_skipped) in [
            (backup("db", 1, Some(&[])), true),
            (backup("db", 100, Some(&["old"])), false),
            (backup("restored", 1, Some(&[])), false),
            (backup("db", 12, None), false),
            (backup("db", 100, None), true),
        ] {
            let mut facts = ClusterFacts::default();
            facts.backups.entries = vec![backup("old", 0, Some(&["db"])), later.clone()];
            assert_eq!(reason_to_skip(&facts, &old, None).is_some(), is_skipped, "{later:?}");
            assert_eq!(reason_to_skip(&facts, &old, Some(Timestamp::UNIX_EPOCH)), None, "it existed at that time");

            facts.users.push(ClaimUser { namespace: "shop".into(), claims: vec!["old".into()], pod: None });
            assert_eq!(reason_to_skip(&facts, &old, None), None, "a workload needs it");
        }
    }

    #[test]
    fn a_claim_without_a_backup_is_skipped_only_if_it_has_its_data() {
        let claim = example::volume().claim;
        assert!(reason_to_skip(&example::facts(Some(vec![example::live()]), Vec::new()), &claim, None).is_some());
        assert_eq!(reason_to_skip(&example::facts(Some(Vec::new()), Vec::new()), &claim, None), None);
        assert_eq!(reason_to_skip(&example::facts(None, Vec::new()), &claim, None), None);
    }
}

//! `coracle volume restore`: chooses a backup and a node for each claim, and asks for the restores.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Context as _, ensure};
use apimachinery::time::format;
use apimachinery::validation::is_dns1123_subdomain;
use client::{Cached as _, ObjectKey};
use config::volumes::RestoreOptions;
use jiff::Timestamp;
use sorting::Sort as _;
use volume_api::files::RepositoryName;
use volume_api::operation::{Operation, OperationKind, OperationResult};
use volume_api::record::BackupDescription;
use volume_api::volume::{LocalVolume, repels_pods};

use super::backups::BackupCatalogue;
use super::cluster::{VolumeCluster, volume_name};
use super::follow;
use super::new_claim::NewVolume;

/// The restore of one claim.
struct ClaimRestore<'a> {
    claim: ObjectKey,
    repository: RepositoryName,
    time: Timestamp,
    /// The other claims of the backup's job.
    with: Vec<String>,
    target: RestoreTarget<'a>,
}

enum RestoreTarget<'a> {
    Existing(&'a LocalVolume),
    New(Box<NewVolume>),
}

impl ClaimRestore<'_> {
    fn volume(&self) -> &str {
        match &self.target {
            RestoreTarget::Existing(volume) => &volume.name,
            RestoreTarget::New(new) => &new.name,
        }
    }

    fn has_newer_standby(&self, cluster: &VolumeCluster) -> bool {
        let RestoreTarget::Existing(volume) = &self.target else { return false };
        volume.standby_after(self.time).is_some_and(|copy| cluster.node(&copy.node).is_some())
    }

    fn old_node(&self) -> &str {
        match &self.target {
            RestoreTarget::Existing(volume) => &volume.node,
            RestoreTarget::New(new) => &new.description.node,
        }
    }
}

pub async fn run(cluster: &VolumeCluster, options: &RestoreOptions) -> anyhow::Result<()> {
    let catalogue = BackupCatalogue::open(cluster, &options.place).await?;
    let mut restores = Vec::new();
    for claim in chosen_claims(cluster, &catalogue, options)? {
        match plan(cluster, &catalogue, options, &claim, options.time.0).await? {
            Some(restore) => restores.push(restore),
            None if options.selection.claims.is_empty() => eprintln!("warning: {claim} has no backup to restore"),
            None => anyhow::bail!(
                "{} has no backup of {claim}{}; see `coracle volume backups`",
                catalogue.place.location(""),
                if options.time.0.is_some() { " up to that time" } else { "" }
            ),
        }
    }
    ensure!(!restores.is_empty(), "{} has no backup of these claims", catalogue.place.location(""));
    level_instants(cluster, &catalogue, options, &mut restores).await?;
    let nodes = choose_nodes(cluster, options, &restores)?;
    // The claims of a pod were backed up at one instant. They return together, or not at all.
    let mut groups: BTreeMap<(Timestamp, &str), Vec<&ClaimRestore<'_>>> = BTreeMap::new();
    restores.iter().for_each(|restore| groups.entry((restore.time, restore.old_node())).or_default().push(restore));
    let mut ids = HashMap::new();
    for ((time, old_node), group) in groups {
        let id = Operation::new_id(Timestamp::now());
        let names: Vec<String> = group.iter().map(|restore| restore.volume().to_owned()).collect();
        let is_off = options.machine_is_off && !cluster.is_reachable(old_node);
        for restore in group {
            let replaces = options.replace || is_off && !restore.has_newer_standby(cluster);
            let kind = OperationKind::Restore { repository: restore.repository.to_string(), replaces };
            let operation = Operation::new(id.clone(), kind, &nodes[old_node], time).among(&names, restore.volume());
            let operation = Operation { machine_is_off: options.machine_is_off, ..operation };
            let begun = format!("Restoring {} on {} from the backup of {}.", restore.claim, operation.to, format(time));
            match &restore.target {
                RestoreTarget::Existing(volume) => follow::write_request(cluster, &volume.name, operation).await?,
                RestoreTarget::New(new) => new.create(cluster, operation).await?,
            }
            eprintln!("{begun}");
        }
        ids.extend(names.into_iter().map(|name| (name, id.clone())));
    }
    // A second run for all claims goes on where the first one stopped.
    let accepted = if options.selection.claims.is_empty() { OperationResult::HasData } else { OperationResult::Done };
    follow::operations(cluster, ids, accepted).await
}

/// A job commits its backups one after the other, so a crash can leave a pod's claims with different newest ones.
async fn level_instants<'a>(
    cluster: &'a VolumeCluster,
    catalogue: &BackupCatalogue,
    options: &RestoreOptions,
    restores: &mut [ClaimRestore<'a>],
) -> anyhow::Result<()> {
    let times: HashMap<ObjectKey, Timestamp> = restores.iter().map(|it| (it.claim.clone(), it.time)).collect();
    for restore in restores {
        let others = restore.with.iter().filter_map(|name| times.get(&ObjectKey::new(&restore.claim.namespace, name)));
        let Some(&time) = others.min().filter(|time| **time < restore.time) else { continue };
        match plan(cluster, catalogue, options, &restore.claim, Some(time)).await?.filter(|it| it.time == time) {
            Some(earlier) => *restore = earlier,
            None => eprintln!("warning: {} has no backup of the same instant as its pod's other claims", restore.claim),
        }
    }
    Ok(())
}

fn chosen_claims(
    cluster: &VolumeCluster,
    catalogue: &BackupCatalogue,
    options: &RestoreOptions,
) -> anyhow::Result<Vec<ObjectKey>> {
    let selection = &options.selection;
    if let Some(name) = &options.new_name {
        ensure!(selection.claims.len() == 1, "--as takes one claim");
        ensure!(is_dns1123_subdomain(name).is_empty(), "--as: {name:?} is not the name of a claim");
    }
    let existing = cluster.volumes.iter().filter(|volume| volume.is_bound()).map(|volume| volume.claim.clone());
    let backed_up = catalogue.repositories.iter().map(|name| name.claim.clone());
    let is_chosen = |claim: &ObjectKey| match selection.all_namespaces {
        true => cluster.claim(claim).is_some(),
        false => selection.all && claim.namespace == cluster.namespace(),
    };
    let mut claims: Vec<ObjectKey> = existing.chain(backed_up).filter(is_chosen).collect();
    claims.extend(selection.claims.iter().map(|name| cluster.key(name)));
    claims.sort_stable();
    claims.dedup();
    Ok(claims)
}

/// `None` if the claim has no backup. It changes nothing.
async fn plan<'a>(
    cluster: &'a VolumeCluster,
    catalogue: &BackupCatalogue,
    options: &RestoreOptions,
    original: &ObjectKey,
    until: Option<Timestamp>,
) -> anyhow::Result<Option<ClaimRestore<'a>>> {
    // Lists show whole seconds.
    let is_in_time = |time: Timestamp| {
        until.is_none_or(|limit| {
            time <= limit || time.as_second() == limit.as_second() && limit.subsec_nanosecond() == 0
        })
    };
    let copies = catalogue.copies_of(original).await?;
    let Some((repository, copy)) = copies.into_iter().rfind(|(_, copy)| is_in_time(copy.time)) else { return Ok(None) };
    let claim = options.new_name.as_ref().map_or_else(|| original.clone(), |name| cluster.key(name));
    let existing = cluster.claim(&claim);
    ensure!(
        existing.is_none_or(|it| it.metadata.deletion_timestamp.is_none()),
        "the claim {claim} is being deleted; wait until it is gone"
    );
    // An interrupted restore may have left a claim that names a volume which does not exist.
    let pending =
        existing.filter(|it| it.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending"));
    let promised =
        pending.and_then(volume_name).filter(|name| name.starts_with("pvc-") && cluster.volume(name).is_none());
    let description: BackupDescription = apimachinery::json::from_str(&copy.description)
        .with_context(|| format!("the backup {} of {original} does not describe its claim", copy.id))?;
    let with = description.with.clone();
    let target = if existing.and_then(volume_name).is_some() && promised.is_none() {
        ensure!(options.new_name.is_none() || options.replace, "--as: the claim {claim} exists; choose another name");
        let volume = cluster.volume_of(&claim)?;
        follow::require_at_rest(volume)?;
        if options.replace && cluster.is_reachable(&volume.node) {
            cluster.require_own_directory(volume)?;
            cluster.require_controllers(volume).await?;
        }
        RestoreTarget::Existing(volume)
    } else {
        RestoreTarget::New(Box::new(NewVolume::new(claim.clone(), promised, description)))
    };
    Ok(Some(ClaimRestore { claim, repository, time: copy.time, with, target }))
}

/// The new node of each old one. Volumes that were together stay together, because their pods may need that.
fn choose_nodes(
    cluster: &VolumeCluster,
    options: &RestoreOptions,
    restores: &[ClaimRestore<'_>],
) -> anyhow::Result<HashMap<String, String>> {
    options.node.iter().try_for_each(|node| cluster.require_reachable(node))?;
    let reachable = || cluster.nodes.iter().filter(|node| cluster.is_reachable(node.name()));
    let mut candidates: Vec<_> = reachable().filter(|node| !repels_pods(node)).collect();
    if candidates.is_empty() {
        candidates.extend(reachable());
    }
    let mut next = candidates.iter().cycle();
    let mut nodes = HashMap::new();
    for old in restores.iter().map(ClaimRestore::old_node) {
        if !nodes.contains_key(old) {
            let own = options.node.as_deref().or(cluster.is_reachable(old).then_some(old));
            let new = own.or_else(|| next.next().map(|node| node.name())).context("no node is ready")?;
            nodes.insert(old.to_owned(), new.to_owned());
        }
    }
    Ok(nodes)
}

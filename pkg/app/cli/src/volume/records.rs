//! The commands that write to a PersistentVolume: `backup`, `standby` and `acknowledge`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use apimachinery::time::format;
use bytesize::ByteSize;
use config::volumes::{ClaimSelection, StandbyOptions};
use failover::storage::STANDBY;
use volume_api::backup_request::{BackupLifetime, backup_id};
use volume_api::job::CopyMethod;
use volume_api::record::Beginning;
use volume_api::standby::{INTERVAL, PARAMETERS, StandbySettings, StandbySettingsError};
use volume_api::volume::{self, LocalVolume};
use volume_api::volume_operation::{OperationAction, OperationSpec};
use volume_plan::disks::{self, DataVerdict, StandbyCopy};
use volume_plan::survey;
use volume_plan::{ClusterFacts, observe};

use super::cluster::{VolumeCluster, explain};
use super::progress::Tally;
use super::{follow, requests};
use crate::output::printable;

/// That of the class `standby`.
const DEFAULT_INTERVAL: &str = "5m";

fn named(cluster: &VolumeCluster, claims: &[String]) -> anyhow::Result<Vec<String>> {
    claims.iter().map(|claim| Ok(cluster.volume_of(&cluster.key(claim))?.name.clone())).collect()
}

pub async fn back_up(
    cluster: &VolumeCluster,
    selection: &ClaimSelection,
    verifies: bool,
    lifetime: BackupLifetime,
) -> anyhow::Result<()> {
    // A backup has all PVCs of its namespace, and the command must not end before the last of them.
    let named = named(cluster, &selection.claims)?;
    let is_chosen = |it: &&LocalVolume| selection.all_namespaces || it.claim.namespace == cluster.namespace();
    let volumes = cluster.objects.volumes.iter().filter(|it| it.is_bound()).filter(is_chosen);
    let names: Vec<String> = volumes.map(|it| it.name.clone()).collect();
    if names.is_empty() {
        eprintln!("No PVC has a local volume.");
    }

    // The first request starts the backup of all claims.
    if verifies {
        for name in if named.is_empty() { &names } else { &named } {
            volume::update(&cluster.client, name, |volume| volume.record.backup.reads_all = true).await?;
        }
    }
    let id = uuid::Uuid::new_v4().to_string();
    for name in &names {
        volume::update(&cluster.client, name, |volume| volume.record.request_backup(&id, lifetime)).await?;
    }

    let mut tally = Tally::default();
    follow::until_ended(&cluster.client, names, &mut tally, &|volume| backup_result(volume, &named, &id)).await?;
    tally.finish()
}

fn backup_result(volume: &LocalVolume, named: &[String], request: &str) -> Option<Result<String, String>> {
    let record = &volume.record;
    Some(match (&record.backup.failure, &record.backup.last) {
        _ if record.backup_request.is_some() => return None,
        _ if !volume.is_bound() => Err("the PVC is gone".to_owned()),
        _ if record.is_excluded && !named.contains(&volume.name) => Ok(format!("it {}", record.exclusion())),
        _ if record.is_excluded => Err(format!("it {}", record.exclusion())),
        (Some(failure), _) => Err(failure.message.clone()),
        (None, copy) => {
            let copy = copy.as_ref()?;
            let how = match copy.method {
                CopyMethod::Frozen => format!("its pods paused for {} ms", copy.pause_millis),
                CopyMethod::Live => "its pods ran meanwhile".to_owned(),
            };
            let id = backup_id(&volume.claim.namespace, request);
            Ok(format!("backed up {} as of {} in the backup {id}; {how}", ByteSize(copy.bytes), format(copy.time)))
        }
    })
}

/// The annotation after the command. Settings that cannot be read are dropped.
fn standby_annotation(
    present: Option<&String>,
    options: &StandbyOptions,
) -> Result<Option<String>, StandbySettingsError> {
    if options.off {
        return Ok(None);
    }

    let mut settings: BTreeMap<String, String> =
        present.and_then(|text| apimachinery::json::from_str(text).ok()).unwrap_or_default();
    settings.retain(|key, _| key == INTERVAL || !options.manual);
    settings.entry(INTERVAL.to_owned()).or_insert_with(|| DEFAULT_INTERVAL.to_owned());
    for (key, value) in PARAMETERS.into_iter().zip([&options.interval, &options.promote_after, &options.max_loss]) {
        if let Some(value) = value {
            settings.insert(key.to_owned(), value.clone());
        }
    }
    StandbySettings::annotation_for(&settings)
}

pub async fn standby(cluster: &VolumeCluster, options: &StandbyOptions) -> anyhow::Result<()> {
    let change = |volume: &mut LocalVolume| {
        if volume.is_hand_written() {
            return Err("a hand-written volume cannot have a standby copy".to_owned());
        }

        let annotations = volume.object.metadata.annotations.get_or_insert_default();
        let Some(settings) = standby_annotation(annotations.get(STANDBY), options).map_err(|it| it.to_string())? else {
            annotations.remove(STANDBY);
            return Ok("it keeps no standby copy".to_owned());
        };
        let values: BTreeMap<String, String> = apimachinery::json::from_str(&settings).unwrap_or_default();
        let listed: Vec<String> = values.iter().map(|(key, value)| format!("{key}={value}")).collect();
        annotations.insert(STANDBY.to_owned(), settings);
        Ok(format!("it gets standby copies with {}", listed.join(", ")))
    };

    let mut tally = Tally::default();
    for (claim, name) in options.claims.iter().zip(named(cluster, &options.claims)?) {
        tally.add(&cluster.key(claim), volume::update(&cluster.client, &name, change).await?);
    }

    let mut facts = ClusterFacts::default();
    observe::read_objects(&cluster.client, Some(cluster.namespace()), &mut facts).await.map_err(explain)?;
    let spec = OperationSpec { claims: options.claims.clone(), ..OperationSpec::default() };
    for group in volume_plan::with_partners(&facts, cluster.namespace(), &spec) {
        let lacks_copy = |name: &String| {
            facts
                .volume_of(&cluster.key(name))
                .is_some_and(|it| it.standby_settings().is_none() && !it.is_hand_written())
        };
        let (without, with): (Vec<_>, Vec<_>) = group.into_iter().partition(lacks_copy);
        if !with.is_empty() && !without.is_empty() {
            eprintln!("warning: a promotion or a drain also needs standby copies of {}", without.join(" and "));
        }
    }
    tally.finish()
}

/// Removes all that waits for a person from the record, and returns a line for each.
fn clear(volume: &mut LocalVolume) -> Vec<String> {
    let is_checked = volume.expected_birth().is_some();
    let record = &mut volume.record;
    let mut lines: Vec<_> = record.writes_lost.take().into_iter().chain(record.restored.take()).collect();
    for old in record.old_directories.extract_if(.., |old| old.is_set_aside && old.remove_at.is_none()) {
        lines.push(format!(
            "{} on {} stays until you delete it with `coracle backup delete`",
            old.path.display(),
            old.node
        ));
    }
    for node in std::mem::take(&mut record.unheard) {
        lines.push(format!("{node} has not reported, and may have newer data"));
    }
    if let Beginning::Blank { volume, .. } = &record.beginning {
        lines.push(format!("the PVC does not continue the backups of its earlier volume {volume}"));
        record.beginning = Beginning::Settled;
    }

    let is_failing = record.backup.failure.is_some() || record.standby.failure.is_some();
    if is_checked && is_failing && record.directory_born.take().is_some() {
        lines.push("the next copy takes the directory as it is".to_owned());
    }
    lines
}

pub async fn acknowledge(cluster: &VolumeCluster, claim: &str) -> anyhow::Result<()> {
    let key = cluster.key(claim);
    let name = &cluster.volume_of(&key)?.name;
    let (facts, _) = survey::read(&cluster.client).await.map_err(explain)?;
    let volume = facts.volume(name).with_context(|| format!("the volume {name} was deleted"))?;

    let lines = volume::update(&cluster.client, name, clear).await?;
    for line in &lines {
        println!("{key}: acknowledged: {}", printable(line));
    }
    if disks::settled_verdict(&facts, volume) != Some(DataVerdict::Missing) {
        if lines.is_empty() {
            println!("{key}: there is nothing to acknowledge");
        }
        if let Some((_, text)) = volume_api::data_report::fault(volume).filter(|_| volume.record.has_two_versions()) {
            eprintln!("note: {key} still needs a choice: {}", printable(&text));
        }
        return Ok(());
    }

    if let Some(StandbyCopy { node, .. }) = disks::standby_copy(&facts, volume) {
        bail!("the data of {key} is missing, but {node} has a standby copy; `coracle recover` takes it");
    }
    // The person may have come for the other notice, and know nothing of this loss.
    if volume.record.writes_lost.is_some() || !volume.record.unheard.is_empty() {
        bail!(
            "the data of {key} is missing too; run `coracle recover`, or repeat this command to start with an empty directory"
        );
    }
    // The choice of a node without a directory gives the volume an empty one.
    requests::run(cluster, &requests::towards(OperationAction::Choose, &[claim.to_owned()], &volume.node)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standby_settings_change_only_where_a_flag_says_so() {
        let automatic = r#"{"maxLoss":"9m","promoteAfter":"2m","standbyInterval":"1m"}"#.to_owned();
        let every = |interval: &str| StandbyOptions { interval: Some(interval.into()), ..StandbyOptions::default() };
        let manual = StandbyOptions { manual: true, ..StandbyOptions::default() };
        let changed = |present, options| standby_annotation(present, &options).unwrap().unwrap();

        assert_eq!(changed(None, StandbyOptions::default()), r#"{"standbyInterval":"5m"}"#);
        assert_eq!(changed(Some(&automatic), every("3m")), automatic.replace("1m", "3m"));
        assert_eq!(changed(Some(&automatic), manual), r#"{"standbyInterval":"1m"}"#);
        assert!(matches!(standby_annotation(Some(&automatic), &every("1h")), Err(StandbySettingsError::MaxLoss)));
    }
}

//! The recovery of one namespace in a running cluster: first the data, so that no pod starts on an empty volume.

use anyhow::{Context as _, bail, ensure};
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{json, text};
use backup::Archive;
use client::{ObjectKey, raw};
use export::{SavedObject, SelectedObjects, built_in_kind};
use import::{ClusterApi, ImportProgress, ObjectRecovery};
use indicatif::ProgressBar;
use jiff::Timestamp;
use serde_json::Value;

use super::data::{self, DataPlan, RECOVERY, SavedClaim};
use super::request::{RecoveryRequest, RunningCluster};
use super::states::{self, WantedState};
use crate::output::printable;
use crate::snapshot::source::SnapshotSource;
use crate::volume::cluster::explain;

const NAMESPACES: &str = "/api/v1/namespaces";

/// The ID and the goal of the recovery that has not finished in a namespace.
fn unfinished(namespace: &Value) -> Option<(&str, &str)> {
    text(&namespace["metadata"]["annotations"][RECOVERY]).split_once(':')
}

pub async fn recover(request: &RecoveryRequest, running: &RunningCluster, name: &str) -> anyhow::Result<()> {
    let path = format!("{NAMESPACES}/{name}");
    let live: Option<Value> = raw::get_object(&running.client, &path).await.map_err(explain)?;
    ensure!(
        !live.as_ref().is_some_and(Value::is_deleting),
        "the namespace {name} is being deleted; wait until it is gone"
    );
    let earlier = live.as_ref().and_then(unfinished).filter(|(_, goal)| *goal == request.goal());
    let id = earlier.map_or_else(data::new_id, |(id, _)| id.to_owned());

    let found = find_state(request, running, name, live.as_ref()).await?;
    let SelectedObjects { objects: saved, notes } =
        export::selected(&found.archive.state, request.secret_keys(&found.archive)?, Some(name))?;
    let api = ClusterApi::connect(&request.options.places.kubeconfig).await?;
    let objects = ObjectRecovery::plan(&api, &saved).await?;
    let plan = DataPlan::of_namespace(request, running, &id, name, &claims_among(&saved, &objects)).await?;

    let sets_back = request.time().is_some();
    println!("The namespace {name} returns from {}.", states::describe(&found));
    print_objects(&objects, sets_back, &notes);
    plan.print(request);
    plan.check_refusals().context("nothing was changed")?;
    let has_work = plan.has_work() || !objects.missing.is_empty() || (sets_back && !objects.changed.is_empty());
    if !has_work && earlier.is_none() {
        println!("Nothing of that state is missing. --to TIME goes back to another one.");
        return Ok(());
    }
    if !request.confirm()? {
        return Ok(());
    }

    let marked = |mark: Option<String>| json!({"metadata": {"name": name, "annotations": {RECOVERY: mark}}});
    let (method, place) = if live.is_some() { ("PATCH", &*path) } else { ("POST", NAMESPACES) };
    raw::send(&running.client, method, place, &marked(Some(format!("{id}:{}", request.goal()))))
        .await
        .map_err(explain)?;
    plan.run(request, running).await.context("the objects wait for the data; the same command goes on from here")?;

    apply(&objects, &api, sets_back).await.context("some objects have not returned")?;
    raw::send(&running.client, "PATCH", &path, &marked(None)).await.map_err(explain)?;
    println!("The recovery is complete.");
    Ok(())
}

/// The newest moment has the damage of a namespace that still exists, so that one returns from its newest snapshot. A
/// deleted one returns from the moment before its deletion.
async fn find_state(
    request: &RecoveryRequest,
    running: &RunningCluster,
    name: &str,
    live: Option<&Value>,
) -> anyhow::Result<SnapshotSource> {
    let intact = |archive: &Archive| {
        export::namespace_in(&archive.state, name).filter(|it| !it.is_deleting() && unfinished(it).is_none())
    };
    if request.time().is_some() || request.options.source.file.is_some() {
        let found = states::named(request).await?;
        ensure!(intact(&found.archive).is_some(), "{} has no whole namespace {name}", states::describe(&found));
        return Ok(found);
    }
    if request.bucket.is_some() && request.key.is_none() {
        eprintln!("note: without --recovery-key, the objects can come only from this machine's snapshots");
    }

    let cluster = running.id;
    if let Some(live) = live {
        let since = live.meta_str("creationTimestamp").parse::<Timestamp>()?.as_second().cast_unsigned();
        let matches = &|archive: &Archive| intact(archive).is_some_and(|it| it.uid() == live.uid());
        if let Some(found) =
            states::newest(request, WantedState { cluster, follows_log: false, since, matches }).await?
        {
            return Ok(found);
        }
    }

    let matches = &|archive: &Archive| intact(archive).is_some_and(|it| live.is_none_or(|live| it.uid() != live.uid()));
    match states::newest(request, WantedState { cluster, follows_log: true, since: 0, matches }).await? {
        Some(found) => Ok(found),
        None if live.is_some() => bail!(
            "no snapshot has the namespace {name}; give --to TIME for the log archive, or leave out --namespace to recover only the data of claims"
        ),
        None => bail!(
            "no snapshot has the namespace {name}; this command reads {} and the bucket, but no directory of another machine",
            request.snapshot_directory().display()
        ),
    }
}

fn claims_among(saved: &[SavedObject], objects: &ObjectRecovery) -> Vec<SavedClaim> {
    let claims = saved.iter().map(|it| &it.object).filter(|it| built_in_kind(it) == "PersistentVolumeClaim");
    let describe = |claim: &Value| SavedClaim {
        key: ObjectKey::new(claim.namespace(), claim.name()),
        had_volume: !claim.str_at("spec/volumeName").is_empty(),
        is_retained: objects.retained.contains(claim.name()),
    };
    claims.map(describe).collect()
}

fn print_objects(objects: &ObjectRecovery, sets_back: bool, notes: &[String]) {
    let of_changed =
        if sets_back { "These objects are set back:" } else { "These objects have changed since, and stay:" };
    for (heading, names) in [("These objects are created:", &objects.missing), (of_changed, &objects.changed)] {
        if !names.is_empty() {
            println!("{heading}");
        }
        for name in names {
            println!("  {}", printable(name));
        }
    }

    for note in notes {
        eprintln!("note: {note}");
    }
}

async fn apply(objects: &ObjectRecovery, api: &ClusterApi, sets_back: bool) -> Result<(), import::ImportError> {
    let bar = ProgressBar::new_spinner();
    let report = |progress| {
        if let ImportProgress::Activity(text) = progress {
            bar.set_message(text);
        }
    };

    let outcome = objects.apply(api, sets_back, &report).await;
    bar.finish_and_clear();
    outcome
}

//! The recovery of the whole cluster: its store, if that has to be replaced, and then the data of its claims.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use admin_api::servers::ServerList;
use anyhow::{Context as _, bail, ensure};
use backup::directory::snapshot_directory;
use backup::restore::{self, cluster_in};
use backup::timeline::ReplacedCluster;
use backup::{Archive, rehearsal};
use backup_coverage::Coverage;
use client::Cached as _;
use cluster_settings::SettingValue;
use component_base::clock::{Clock as _, SystemClock};
use config::cluster_wide::RULES;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use membership::reset::describe_aside;
use recovery::effects::journal::RecoveryJournal;
use recovery::effects::machines::{self, OtherServers, OwnServer};
use recovery::facts::{hand_written, states, volumes};
use recovery::plan::data::id_at;
use recovery::{RecoveryError, RunningCluster};

use super::request::RecoveryRequest;
use super::running::{self, ask_and_fill, plan_missing};
use super::{report, service};
use crate::coverage::objects_in;
use crate::local_service::LocalService;
use crate::snapshot::source::SnapshotSource;
use crate::snapshot::volume_drill::VolumeDrill;

const AGAIN: &str = "the recovery is not complete, and the same command goes on from here";
/// How long the restore of a stopped server waits for the bucket, which it does not need.
const BUCKET_LIMIT: Duration = Duration::from_secs(20);

/// A state that may replace this machine's store.
struct CheckedState {
    found: SnapshotSource,
    keys: pki::SecretKeys,
    nodes: Vec<Node>,
    others: OtherServers,
}

impl CheckedState {
    /// `listed` are the servers as this machine's running one knows them.
    async fn read(request: &RecoveryRequest, own: &OwnServer, listed: Option<ServerList>) -> anyhow::Result<Self> {
        migrations::check(request.data_dir())?;
        let mut found =
            request.named_state(format!("coracle recover {}", request.goal()).trim_end(), backup::ALL_KEYS).await?;
        crate::snapshot::revocations::keep(&mut found, &request.options).await;
        let keys = request.context.secret_keys(&found.archive)?;
        if let Some(key) = export::unreadable(&found.archive.state, keys.clone()).first() {
            bail!(RecoveryError::Undecryptable(key.clone()));
        }
        let nodes: Vec<Node> = states::objects(&found.archive, &keys, "nodes")?;
        let is_rehearsal = request.options.rehearsal || rehearsal::is_marked(request.data_dir());
        let others = OtherServers::find(listed, own, if is_rehearsal { &[] } else { &nodes });
        Ok(Self { found, keys, nodes, others })
    }

    fn refuse_running_servers(&self) -> anyhow::Result<()> {
        restore::refuse_others(&self.others.members).context("only a --rehearsal may run beside the old cluster")?;
        Ok(())
    }
}

/// The first half of [`restore()`], for a server that the user stops and starts. It works without the bucket.
pub async fn restore_stopped(request: &RecoveryRequest) -> anyhow::Result<()> {
    let data_dir = request.data_dir();
    restore::check_stopped(data_dir)?;
    let mut checked = CheckedState::read(request, &LocalService::find(request)?.describe()?, None).await?;
    checked.refuse_running_servers()?;
    let noting = hand_written::note_in_state(&request.context, &mut checked.found.archive);
    if let Err(error) = tokio::time::timeout(BUCKET_LIMIT, noting).await.context("no answer").and_then(|it| Ok(it?)) {
        eprintln!(
            "warning: cannot look for later backups of hand-written volumes, so their pods do not wait: {error:#}"
        );
    }

    println!("This machine's server gets {}", describe_loss(&checked.found));
    replace_store(data_dir, checked.found)?;
    if rehearsal::is_marked(data_dir) {
        println!("The server is a rehearsal, because {} exists.", rehearsal::mark_path(data_dir).display());
    } else {
        println!("The server takes the cluster's settings, with its bucket and virtual IPs if it has any.");
    }
    println!("Now start the server as usual. `coracle recover` then brings back the data that PVCs lack.");
    println!("Other servers join again with `coracle machine rejoin`.");
    println!("If this machine has a new address, run `coracle reconnect ADDRESS` on the agents.");
    Ok(())
}

/// Replaces this machine's store, and goes on with [`complete`].
pub async fn restore(request: &RecoveryRequest, old: Option<RunningCluster>) -> anyhow::Result<()> {
    let data_dir = request.data_dir();
    let replaced = cluster_in(data_dir).ok().flatten();
    ensure!(
        old.as_ref().is_none_or(|old| Some(old.id) == replaced),
        "{} has no store of the cluster of --kubeconfig; run this as root on one of its servers",
        data_dir.display()
    );
    let server = LocalService::find(request)?;
    server.check_settings()?;
    server.check_can_stop()?;

    let own = server.describe()?;
    let checked = CheckedState::read(request, &own, request.servers().await.ok()).await?;
    if old.is_none() && !request.options.dry_run {
        checked.refuse_running_servers()?;
    }

    let CheckedState { mut found, keys, nodes, others } = checked;
    hand_written::note_in_state(&request.context, &mut found.archive).await?;
    let (plan, backups) = volumes::plan_state(&request.context, &found.archive, &own.name, request.time()).await?;
    let mut objects = objects_in(&found.archive.state, &keys);
    objects.set_backups(backups.entries.into_iter().map(|entry| entry.repository.volume));
    let settings = missing_settings(request, &server, &found.archive).await?;
    let mut journal = RecoveryJournal {
        id: id_at(Timestamp::now()),
        goal: request.goal(),
        replaced,
        restored: None,
        was_blank: service::is_blank(data_dir),
        old_nodes: Some(nodes.iter().map(|node| node.name().to_owned()).collect()),
        promised: plan.promised.clone(),
        ran: objects.running(),
    };

    println!("This machine's server gets {}", describe_loss(&found));
    if !settings.is_empty() {
        println!("{} gets {}.", server.drop_in().display(), Vec::from_iter(settings.keys().cloned()).join(", "));
    }
    print_fate(&others, old.is_some());
    print_rest(request, &server, &journal);
    print_gaps(request, &found.archive, &keys, Coverage::of(&objects)).await;
    report::print_refusals(&plan);
    if !request.confirm()? {
        return Ok(plan.check_refusals()?);
    }

    journal.save(request.data_dir())?;
    if let Some(old) = &old {
        others.hand_over(&request.context, old, &own, &found.archive).await.context(AGAIN)?;
    }
    server.stop().await.context(AGAIN)?;
    found.replaces = ended_timelines(request, found.replaces.take(), replaced).await;
    if request.options.rehearsal {
        rehearsal::mark(data_dir)?;
    }
    server.add_settings(&server.drop_in(), &settings).context(AGAIN)?;
    journal.restored = replace_store(data_dir, found).context(AGAIN)?;
    let (running, journal) = complete(request, &server, journal).await.context(AGAIN)?;
    finish(request, &running, journal).await
}

async fn print_gaps(request: &RecoveryRequest, archive: &Archive, keys: &pki::SecretKeys, mut coverage: Coverage) {
    let context = &request.context;
    let volumes = VolumeDrill::of(|resource| export::objects_of(&archive.state, keys.clone(), resource));
    match volumes.later_backups(&archive.header, &context.backup_place(), context.key.as_ref()).await {
        Ok(gaps) => coverage.gaps.extend(gaps),
        Err(error) => eprintln!("warning: cannot look for backups of PVCs that this state lacks: {error:#}"),
    }
    print!("{}", Coverage { covered: Vec::new(), ..coverage });
}

/// A replaced store has only the time of its replacement. Its timeline may have parted from the present one long before.
fn describe_loss(found: &SnapshotSource) -> String {
    if found.archive.header.is_of_stopped_store() {
        return format!("the store in {}. All changes of objects that it lacks are lost.", found.path.display());
    }
    format!("{}. Later changes of objects are lost.", states::describe(&found.path, &found.archive))
}

/// This machine's `old` cluster has written to the bucket since the plan, and would otherwise count as a second timeline.
async fn ended_timelines(
    request: &RecoveryRequest,
    planned: Option<Vec<ReplacedCluster>>,
    old: Option<u64>,
) -> Option<Vec<ReplacedCluster>> {
    let (Some(bucket), Some(cluster)) = (&request.context.bucket, old) else { return planned };
    let mut ended = planned?;
    // Without an answer, the restored server looks for itself.
    let survey = bucket.survey().await.ok()?;

    ended.retain(|timeline| timeline.cluster != cluster);
    let timeline = survey.timelines.all().iter().find(|timeline| timeline.id.0 == cluster);
    ended.extend(timeline.map(|timeline| ReplacedCluster { cluster, revision: timeline.revision }));
    Some(ended)
}

/// Returns the ID of the new cluster.
fn replace_store(
    data_dir: &Path,
    SnapshotSource { path, archive, replaces }: SnapshotSource,
) -> anyhow::Result<Option<u64>> {
    succession::restored::forget(data_dir)?;
    let restored = restore::restore((&path, archive), replaces, data_dir, SystemClock.wall().as_secs(), &mut drop)?;
    println!("Restored {} objects{}.", restored.objects, describe_aside(restored.aside.as_ref()));
    Ok(restored.owner.cluster)
}

fn print_fate(others: &OtherServers, can_hand_over: bool) {
    let names = Vec::from_iter(others.members.iter().map(|member| member.name.as_str())).join(", ");
    match can_hand_over {
        _ if names.is_empty() => {}
        true => println!("These servers stop, set their stores aside and join again: {names}."),
        false => println!(
            "These servers can join again, with `coracle machine rejoin` if they still have their stores: {names}."
        ),
    }
}

/// The part of the plan that follows the restore of the store.
fn print_rest(request: &RecoveryRequest, server: &LocalService, journal: &RecoveryJournal) {
    let own = server.setting("node-name");
    let others = Vec::from_iter(journal.old_nodes.iter().flatten().filter(|name| **name != own).cloned());
    if request.options.rehearsal {
        println!("This is a rehearsal: the server only reads the bucket, and knows no other machine.");
        println!("{}", rehearsal::describe_confinement(request.data_dir()));
    } else if journal.was_blank && !others.is_empty() {
        println!("These Nodes are deleted, unless they turn out to be running: {}.", others.join(", "));
    }

    report::print_promises(&journal.promised, !journal.was_blank);
    report::warn_of_exceptions(&journal.promised, request.time());
    match request.time() {
        _ if journal.promised.is_empty() || request.options.rehearsal => {}
        Some(_) => {
            println!("The data that a backup replaces is set aside.")
        }
        None => println!("If a node still has newer data, the PVC gets that instead."),
    }
    if !journal.promised.is_empty() && !request.keeps_objects() {
        println!(
            "An application whose data comes from a backup gets the objects of that backup, unless you give --to latest."
        );
    }
}

/// The keys that the server lacks to go on as the cluster of `archive`.
async fn missing_settings(
    request: &RecoveryRequest,
    server: &LocalService,
    archive: &Archive,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut wanted = BTreeMap::new();
    // The server takes these from the snapshot, unless its own files contradict them.
    for (flag, value) in &archive.header.settings {
        let key = flag.trim_start_matches('-');
        if server.is_given(key) {
            wanted.insert(key.to_owned(), value.clone());
        }
    }
    let recorded = server::recorded_in(&archive.state, request.context.secret_keys(archive)?)?.values(&RULES);
    if let Some(file) = &request.options.secrets_encryption_key_file {
        wanted.insert("secrets-encryption-key-file".to_owned(), std::path::absolute(file)?.display().to_string());
    }

    let directory = &request.context.snapshots;
    let is_chosen = *directory != snapshot_directory(request.data_dir(), None);
    if request.context.bucket.is_none() && is_chosen && server.lacks_directory(directory) {
        wanted.insert("snapshot-dir".to_owned(), directory.display().to_string());
    }

    if let Some(bucket) = &request.context.bucket {
        let mut of_bucket = request.options.source.bucket.as_settings(&server.setting("node-name"));
        let is_recorded = |(key, text): &(&str, String)| {
            RULES.are_equal(key, recorded.get(*key), Some(&SettingValue::new(vec![text.clone()])))
                && !server.is_given(key)
        };
        if of_bucket.iter().all(is_recorded) {
            of_bucket.clear();
        }
        // A snapshot of an earlier version has no settings. The backups go on as the bucket shows them.
        if !server.is_given("snapshot-recipient") && !recorded.contains_key("snapshot-recipient") {
            let recipients = request.options.source.recovery_key()?.recipients();
            of_bucket
                .push(("snapshot-recipient", Vec::from_iter(recipients.iter().map(ToString::to_string)).join(",")));
            if bucket.survey().await?.has_log(archive.header.cluster.unwrap_or_default()) {
                of_bucket.push(("log-archive", true.to_string()));
            }
            if !request.context.backup_place().repositories().await?.is_empty() {
                of_bucket.push(("volume-backups", true.to_string()));
            }
        }
        wanted.extend(of_bucket.into_iter().map(|(key, value)| (key.to_owned(), value)));
    }

    wanted.retain(|key, value| server.setting(key) != *value);
    Ok(wanted)
}

/// Goes on after an interruption.
pub async fn resume(
    request: &RecoveryRequest,
    running: Option<RunningCluster>,
    journal: RecoveryJournal,
) -> anyhow::Result<()> {
    println!("An earlier run has restored the store.");
    if journal.old_nodes.is_none()
        && let Some(running) = running
    {
        let plan = plan_missing(request, &running, &journal.id).await?;
        ask_and_fill(request, &running, &plan).await?;
        return if request.options.dry_run { Ok(()) } else { finish(request, &running, journal).await };
    }

    let server = LocalService::find(request)?;
    print_rest(request, &server, &journal);
    if !request.confirm()? {
        return Ok(());
    }
    let (running, journal) = complete(request, &server, journal).await.context(AGAIN)?;
    finish(request, &running, journal).await
}

/// Starts the restored server, and gives the claims the promised data.
async fn complete(
    request: &RecoveryRequest,
    server: &LocalService,
    mut journal: RecoveryJournal,
) -> anyhow::Result<(RunningCluster, RecoveryJournal)> {
    journal.save(request.data_dir())?;
    let running = server.start(request, journal.was_blank).await?;
    ensure!(Some(running.id) == journal.restored, "--kubeconfig names another cluster than the restored one");

    let old_nodes = journal.old_nodes.take().unwrap_or_default();
    machines::gather(&request.context, &running, &server.describe()?, &old_nodes, journal.was_blank).await?;
    journal.save(request.data_dir())?;

    let plan = plan_missing(request, &running, &journal.id).await?;
    report::print_objects_of_data(&plan);
    report::print_refusals(&plan.data);
    plan.data.check_keeps(&journal.promised, request.time())?;
    plan.run(&request.context, &running).await?;
    // A workload that came after the backup of its application is gone, or stays stopped.
    journal.ran.retain(|workload| plan.undos.iter().all(|undo| undo.objects.starts(workload)));
    Ok((running, journal))
}

/// The status goes on naming the workloads that do not run, so the journal ends in any case.
async fn finish(request: &RecoveryRequest, running: &RunningCluster, journal: RecoveryJournal) -> anyhow::Result<()> {
    report::until_interrupted(async {
        let outcome = running::finish(running, &journal.ran, true).await;
        journal.end(request.data_dir())?;
        outcome
    })
    .await
}

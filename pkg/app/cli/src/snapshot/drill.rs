//! `coracle backup test` and `snapshot drill`: a restore into a scratch directory. It only reads from the bucket, and starts no server.

use std::path::Path;
use std::pin::pin;

use anyhow::{Context as _, anyhow, bail};
use backup_coverage::{Coverage, GapKind, InnerBucket};
use component_base::clock::{Clock as _, SystemClock};
use component_base::task::spawn_blocking;
use config::offsite::{RestorePoint, read_recovery_key};
use config::snapshots::{DrillOptions, ListFormat};
use host::service;
use jiff::Timestamp;
use offsite::moment::DamageReport;
use offsite::timelines::TimelineId;
use recovery::facts::states;
use serde::Serialize;
use volume_relay::BackupPlace;

use super::source::{self, SnapshotSource};
use super::survival::{RecordedSettings, newest_in};
use super::volume_drill::{DrilledVolume, VolumeDrill, check_whole, is_temporary};
use super::{ServerSnapshots, format_time};
use crate::output::printable;

const UNFINISHED: &str = "the test could not finish";

/// The result of a drill. Numbers are zero, and texts null, if nothing could be restored.
#[derive(Default, Serialize)]
struct DrillReport {
    /// Whether the same restore would succeed, and the backups can be relied on.
    ok: bool,
    /// The last revision of the backed-up cluster that the result contains.
    revision: u64,
    time: Option<String>,
    objects: usize,
    #[serde(rename = "line")]
    timeline: Option<TimelineId>,
    problems: Vec<String>,
    /// Damage that makes no difference to this restore.
    notes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volumes: Vec<DrilledVolume>,
    coverage: Coverage,
    /// Names the state with its age.
    #[serde(skip)]
    state: String,
    /// The bucket was busy or out of reach.
    #[serde(skip)]
    is_unfinished: bool,
    /// Why this place would not bring back the present cluster, although a restore from it works.
    #[serde(skip)]
    doubts: Vec<String>,
    #[serde(skip)]
    is_restorable: bool,
}

/// The `server`'s own snapshots count only if no bucket is set.
pub async fn run(mut options: DrillOptions, server: &ServerSnapshots) -> anyhow::Result<()> {
    options.source = server.locate(options.source);
    options.keep.as_deref().map(backup::drill::check_unused).transpose()?;
    let mut report = DrillReport::default();
    let mut outcome = drill(&options, &server.directory(), &mut report).await;
    report.is_restorable = outcome.is_ok();
    report.is_unfinished = outcome.as_ref().is_err_and(is_temporary);
    let doubts = std::mem::take(&mut report.doubts);
    if report.is_restorable && !doubts.is_empty() && !names_a_state(&options) {
        outcome = Err(anyhow!(printable(&doubts.join("; "))));
    } else {
        report.notes.extend(doubts);
    }

    report.ok = outcome.is_ok();
    if options.output == ListFormat::Json {
        report.problems.extend(outcome.as_ref().err().map(|error| format!("{error:#}")));
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        print(&report, options.keep.as_deref());
    }
    outcome.context(match report {
        DrillReport { is_restorable: true, .. } => "these backups would not bring back the present cluster",
        DrillReport { is_unfinished: true, .. } => UNFINISHED,
        _ => "a restore would fail",
    })
}

/// Whoever names a snapshot, a time or a timeline asks only about that state, however old it is.
fn names_a_state(options: &DrillOptions) -> bool {
    let source = &options.source;
    source.file.is_some() || source.line.is_some() || source.to.is_some_and(|to| to.0.is_some())
}

async fn drill(options: &DrillOptions, directory: &Path, report: &mut DrillReport) -> anyhow::Result<()> {
    let mut wanted = options.source.clone();
    let mut findings = DamageReport::default();
    let place = super::volume_place::place(&wanted.bucket, directory.to_owned())?;
    let directory = (!wanted.bucket.etcd_s3).then_some(directory);
    if let Some(directory) = directory.filter(|_| !names_a_state(options) && wanted.recovery_key.is_none()) {
        wanted.file = Some(newest_in(directory)?);
    }
    let mut found = source::read(&wanted, directory, backup::ALL_KEYS, &mut findings).await;
    report.doubts.extend(source::move_note(&wanted, &found).await.map(|note| note.to_string()));
    let mut outcome = Ok(());
    // The restore would fail, but the administrator also needs to know how much is left.
    if let Some(&offsite::Error::Incomplete { last, .. }) = found.as_ref().err().and_then(|error| error.downcast_ref())
    {
        wanted.to = Some(RestorePoint(Some(last)));
        outcome = found.map(drop);
        found = source::read(&wanted, directory, backup::ALL_KEYS, &mut DamageReport::default()).await;
    }
    (report.problems, report.notes) = (findings.problems, findings.notes);
    let checked = match found {
        Ok(found) => restore_and_check(found, options, place, report).await,
        Err(error) => Err(error),
    };
    outcome.and(checked)
}

async fn restore_and_check(
    found: SnapshotSource,
    options: &DrillOptions,
    place: BackupPlace,
    report: &mut DrillReport,
) -> anyhow::Result<()> {
    let SnapshotSource { path, archive, replaces } = found;
    let header = archive.header.clone();
    let described = states::describe_time(states::point_of(&archive).time);
    let now = SystemClock.wall().as_secs();
    let keys = pki::KeySet::secret_keys_in(&archive.files, options.secrets_encryption_key_file.as_deref())?;
    let settings = RecordedSettings::of(&archive, &keys);
    if let Some(bucket) = source::open_bucket(&options.source.bucket)?
        && let Some(inner) = settings.inner_bucket(&bucket, &archive, &keys).await
    {
        let list = if inner.is_loopback() { &mut report.notes } else { &mut report.doubts };
        list.push(format!("{inner}. {}", InnerBucket::REMEDY.trim_end_matches('.')));
    }
    let state_time = states::point_of(&archive).time;

    // The scratch directory has the cluster's keys, so a signal waits until it is removed.
    let mut signal = pin!(service::wait_for_signal());
    if futures::poll!(&mut signal).is_ready() {
        bail!("cancelled");
    }
    let kept = options.keep.clone();
    let work = move || {
        let objects = backup::timeline::count_objects(&archive.state);
        // The restored rehearsal has no Nodes.
        let workloads = crate::coverage::objects_in(&archive.state, &keys);
        let restore = |directory: &Path| backup::drill::restore_and_open((&path, archive), replaces, directory, now);
        let state = match kept {
            Some(directory) => restore(&directory)?,
            None => restore(tempfile::tempdir().context("cannot create a scratch directory (TMPDIR)")?.path())?,
        };
        let volumes = VolumeDrill::of(|resource| export::objects_of(&state, keys.clone(), resource));
        anyhow::Ok((objects, export::unreadable(&state, keys), volumes, workloads))
    };
    let (objects, unreadable, volumes, mut workloads) = spawn_blocking(work).await??;
    if futures::poll!(&mut signal).is_ready() {
        bail!("cancelled");
    }
    report.revision = header.revision;
    report.time = Some(format_time(header.created));
    report.objects = objects;
    report.timeline = header.cluster.map(TimelineId);
    report.state = described;
    if let Some(first) = unreadable.first() {
        bail!(
            "{} objects cannot be decrypted or parsed, such as {first}; if the servers have --secrets-encryption-key-file, give it here too",
            unreadable.len()
        );
    }

    let mut later_backups = Vec::new();
    if !options.skip_volumes {
        let key = options.source.recovery_key.as_deref().map(read_recovery_key).transpose()?;
        let reading = async {
            let run = volumes.run(&header, &place, key.as_ref(), &mut report.volumes, &mut report.notes);
            workloads.set_backups(run.await?);
            match volumes.later_backups(&header, &place, key.as_ref()).await {
                Ok(gaps) => later_backups = gaps,
                Err(error) => {
                    report.notes.push(format!("cannot look for backups of PVCs that this state lacks: {error:#}"))
                }
            }
            anyhow::Ok(())
        };
        tokio::select! {
            outcome = reading => outcome?,
            _ = signal => bail!("cancelled"),
        }
    }
    report.coverage = Coverage::of(&workloads);
    report.coverage.gaps.extend(later_backups);
    if !names_a_state(options) {
        report.doubts.extend(overdue(&settings, state_time, &report.volumes));
    }
    if !options.skip_volumes {
        report.doubts.extend(unprotected_claims(&report.coverage));
    }
    check_whole(&report.volumes)
}

/// Every PVC should have a backup, wherever its data is, unless the user has accepted the gap.
fn unprotected_claims(coverage: &Coverage) -> Option<String> {
    const ACCEPT: &str = "To accept that, annotate each with coracle.io/backup=none";
    let claims = coverage.gaps.iter().filter(|gap| gap.kind == GapKind::Claim).map(|gap| gap.subject.as_str());
    let claims = Vec::from_iter(claims).join(", ");
    (!claims.is_empty()).then(|| format!("these PVCs have no backup, or get no more: {claims}. {ACCEPT}"))
}

/// If the objects are overdue, so is everything else.
fn overdue(settings: &RecordedSettings, state_time: Timestamp, volumes: &[DrilledVolume]) -> Vec<String> {
    let now = Timestamp::now();
    if let Some(text) = settings.overdue("the newest backup", state_time, now) {
        return vec![format!("{text}: the backups are overdue. They have stopped, or go to another place by now")];
    }
    let scheduled = volumes.iter().filter_map(DrilledVolume::newest_scheduled);
    let late =
        scheduled.filter_map(|(claim, time)| settings.overdue(&format!("the newest backup of {claim}"), time, now));
    late.map(|text| format!("{text}: it is overdue, and `coracle status` says why")).collect()
}

fn print(report: &DrillReport, kept: Option<&Path>) {
    report.problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
    report.notes.iter().for_each(|note| eprintln!("note: {note}"));
    let DrillReport { revision, objects, time: Some(_), state, .. } = report else { return };
    let result = format!("{objects} objects at revision {revision}: {state}");
    if report.ok {
        println!("Restored {result}.");
        println!("The store opens, all objects parse, and all Secrets decrypt. A restore would work.");
        if report.volumes.is_empty() {
            println!("This concerns only the objects: no backup of a volume was read.");
        }
    } else if report.is_restorable {
        println!("The test failed, although it could restore {result}.");
    } else if report.is_unfinished {
        println!("So far, the test has read {result}.");
    } else {
        println!("The test failed. It could read {result}.");
    }
    report.volumes.iter().for_each(|volume| println!("{volume}"));
    if report.ok && !report.coverage.gaps.is_empty() {
        println!("But it would not bring back everything that the workloads need.");
    }
    print!("{}", Coverage { covered: Vec::new(), ..report.coverage.clone() });
    if let Some(directory) = kept {
        println!("The data is in {}. It has the cluster's keys.", directory.display());
        println!("A server on it is a rehearsal: it only reads the bucket, and knows none of the old Nodes.");
    }
}

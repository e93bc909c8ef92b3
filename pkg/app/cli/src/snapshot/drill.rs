//! `coracle backup test` and `snapshot drill`: a restore into a scratch directory. It only reads from the bucket, and starts no server.

use std::path::Path;
use std::pin::pin;

use anyhow::{Context as _, bail};
use backup_coverage::Coverage;
use component_base::clock::{Clock as _, SystemClock};
use component_base::task::spawn_blocking;
use config::offsite::RestorePoint;
use config::snapshots::{DrillOptions, ListFormat};
use host::service;
use offsite::moment::DamageReport;
use offsite::timelines::TimelineId;
use recovery::facts::states;
use serde::Serialize;
use volume_relay::BackupPlace;

use super::source::{self, SnapshotSource};
use super::volume_drill::{DrilledVolume, VolumeDrill, check_whole, is_temporary};
use crate::restore::format_time;

const UNFINISHED: &str = "the test could not finish";

/// The result of a drill. Numbers are zero, and texts null, if nothing could be restored.
#[derive(Default, Serialize)]
struct DrillReport {
    /// Whether the same restore would succeed.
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
}

/// `directory` has this machine's snapshots, which count only if no bucket is set.
pub async fn run(options: DrillOptions, directory: &Path) -> anyhow::Result<()> {
    options.keep.as_deref().map(backup::drill::check_unused).transpose()?;
    let mut report = DrillReport::default();
    let outcome = drill(&options, directory, &mut report).await;
    report.ok = outcome.is_ok();
    report.is_unfinished = outcome.as_ref().is_err_and(is_temporary);
    if options.output == ListFormat::Json {
        report.problems.extend(outcome.as_ref().err().map(|error| format!("{error:#}")));
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        print(&report, options.keep.as_deref());
    }
    outcome.context(if report.is_unfinished { UNFINISHED } else { "a restore would fail" })
}

async fn drill(options: &DrillOptions, directory: &Path, report: &mut DrillReport) -> anyhow::Result<()> {
    let mut wanted = options.source.clone();
    let mut findings = DamageReport::default();
    let place = super::volume_place::place(&wanted.bucket, directory.to_owned())?;
    let directory = (!wanted.bucket.etcd_s3).then_some(directory);
    let mut found = source::read(&wanted, directory, &mut findings).await;
    let mut outcome = Ok(());
    // The restore would fail, but the administrator also needs to know how much is left.
    if let Some(&offsite::Error::Incomplete { last, .. }) = found.as_ref().err().and_then(|error| error.downcast_ref())
    {
        wanted.to = Some(RestorePoint(Some(last)));
        outcome = found.map(drop);
        found = source::read(&wanted, directory, &mut DamageReport::default()).await;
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

    if !options.skip_volumes {
        let run = volumes.run(&header, &place, &options.source, &mut report.volumes, &mut report.notes);
        tokio::select! {
            backed_up = run => workloads.set_backups(backed_up?),
            _ = signal => bail!("cancelled"),
        }
    }
    report.coverage = Coverage::of(&workloads);
    check_whole(&report.volumes)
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

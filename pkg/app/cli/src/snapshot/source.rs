//! Finds and reads a snapshot: in a file, in the server's directory, in the bucket, or in a copy of a server's directory.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use backup::timeline::ReplacedCluster;
use backup::{Archive, KeyFilter, restore};
use component_base::proxy::ProxySettings;
use config::offsite::{BucketOptions, RestorePoint, SourceOptions};
use indicatif::ProgressBar;
use offsite::moment::{self, DamageReport, FetchedArchive, RestoreTarget};
use offsite::{Bucket, MoveNote, RecoveryKey, without_ending};

const NO_BUCKET: &str =
    "no bucket is set: give the recovery file of `coracle backup setup`, or --etcd-s3 and its flags";

pub fn open_bucket(options: &BucketOptions) -> anyhow::Result<Option<Bucket>> {
    if options.etcd_s3 {
        ProxySettings::read(|name| std::env::var(name).ok(), &[]).install();
    }
    options.open()
}

pub fn require_bucket(options: &BucketOptions) -> anyhow::Result<Bucket> {
    open_bucket(options)?.context(NO_BUCKET)
}

/// The name within the bucket, if `name` is a location such as `coracle snapshot ls` prints.
pub fn name_in<'a>(bucket: Option<&'a Bucket>, name: &'a str) -> anyhow::Result<Option<(&'a Bucket, &'a str)>> {
    let is_location =
        name.starts_with("s3://") || bucket.is_some_and(|it| Path::new(name).starts_with(it.location("")));
    let Some((_, inside)) = name.rsplit_once('/').filter(|_| is_location) else { return Ok(None) };
    let bucket = bucket.context(NO_BUCKET)?;
    if bucket.location(inside) != name {
        bail!("{name} is not in {}, which the settings name", bucket.location(""));
    }
    Ok(Some((bucket, without_ending(inside))))
}

/// A checked snapshot.
pub struct SnapshotSource {
    /// Its location, for messages.
    pub path: PathBuf,
    pub archive: Archive,
    /// The timelines in the bucket from which a restore takes over. `None` leaves it to the restored server to look.
    pub replaces: Option<Vec<ReplacedCluster>>,
}

/// Prefers a local file to one of the same name in the bucket, and prints the damage that it meets.
pub async fn read_and_warn(
    source: &SourceOptions,
    directory: &Path,
    filter: KeyFilter<'_>,
) -> anyhow::Result<SnapshotSource> {
    let mut findings = DamageReport::default();
    let outcome = read(source, Some(directory), filter, &mut findings).await;
    findings.problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
    findings.notes.iter().for_each(|note| eprintln!("note: {note}"));
    if let Some(note) = move_note(source, &outcome).await {
        eprintln!("warning: {note}");
    }
    outcome
}

/// The note in the bucket from which a state was to be read. A bucket that has just failed is not asked again.
pub async fn move_note(source: &SourceOptions, outcome: &anyhow::Result<SnapshotSource>) -> Option<MoveNote> {
    let bucket = open_bucket(&source.bucket).ok()??;
    let is_of_bucket = match outcome {
        Ok(found) => found.path.starts_with(bucket.location("")),
        Err(error) => error.downcast_ref().is_some_and(|error: &offsite::Error| !error.is_temporary()),
    };
    is_of_bucket.then_some(bucket)?.move_note().await.ok()?
}

/// Without the `directory` of local snapshots, a plain name means the bucket's snapshot.
pub async fn read(
    source: &SourceOptions,
    directory: Option<&Path>,
    filter: KeyFilter<'_>,
    findings: &mut DamageReport,
) -> anyhow::Result<SnapshotSource> {
    let Some(file) = &source.file else { return read_moment(source, filter, findings).await };
    let name = file.to_string_lossy();
    let local =
        directory.and_then(|directory| [file.clone(), directory.join(file)].into_iter().find(|path| path.exists()));
    let bucket = if local.is_some() { None } else { open_bucket(&source.bucket)? };
    let plain = bucket.as_ref().filter(|_| !name.contains('/')).map(|bucket| (bucket, without_ending(&name)));
    if let Some((bucket, name)) = name_in(bucket.as_ref(), &name)?.or(plain) {
        let key = source.recovery_key()?;
        let archive = bucket.fetch_part(name, &key, filter).await?;
        // A key that may read but not list is enough for a snapshot by name.
        let survey = bucket.survey_with(Some(&key)).await.ok();
        let replaces = survey.map(|survey| survey.replaced_by_restore_of(&archive.header));
        return Ok(SnapshotSource { path: bucket.location(name).into(), archive, replaces });
    }
    let path = local.unwrap_or_else(|| file.clone());
    Ok(SnapshotSource { archive: read_file(source, &path, filter)?, path, replaces: None })
}

async fn read_moment(
    source: &SourceOptions,
    filter: KeyFilter<'_>,
    findings: &mut DamageReport,
) -> anyhow::Result<SnapshotSource> {
    let bucket = require_bucket(&source.bucket)?;
    let bar = ProgressBar::new(0);
    let progress = |done: usize, all: usize| {
        bar.set_length(all as u64);
        bar.set_position(done as u64);
    };
    let wanted = RestoreTarget { time: source.to.and_then(|RestorePoint(time)| time), timeline: source.line };
    let fetched = moment::fetch(&bucket, &source.recovery_key()?, wanted, filter, findings, progress).await;
    bar.finish_and_clear();
    let FetchedArchive { archive, replaces } = fetched?;
    Ok(SnapshotSource { path: bucket.location("").into(), archive, replaces: Some(replaces) })
}

/// The file may be a download from the bucket, which is still encrypted, or a server's directory.
fn read_file(source: &SourceOptions, path: &Path, filter: KeyFilter<'_>) -> anyhow::Result<Archive> {
    if path.is_dir() {
        return Ok(backup::replaced::open(path)?);
    }
    if path.is_absolute() && matches!(path.try_exists(), Ok(false)) {
        bail!("snapshot {}: No such file or directory; if it is on a disk, mount that", path.display());
    }
    let mut start = [0; 32];
    // A pipe can be read only once.
    let is_read = path.is_file() && std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok();
    if !is_read || !RecoveryKey::is_needed_for(&start) {
        return Ok(restore::open_part(path, filter)?);
    }
    let encrypted = std::fs::read(path).with_context(|| path.display().to_string())?;
    Ok(source.recovery_key()?.open_snapshot(path.display().to_string(), &encrypted, filter)?)
}

/// Never replaces a file: its key may be the only one for existing backups.
pub fn create_key(file: &Path) -> anyhow::Result<()> {
    let (secret, public) = RecoveryKey::generate();
    crate::create_private(file, &secret)?;
    eprintln!("Keep {} away from the servers; nothing else opens the backups. The servers need:", file.display());
    println!("snapshot-recipient: {public}");
    Ok(())
}

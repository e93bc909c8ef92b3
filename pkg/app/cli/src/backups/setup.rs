//! `coracle backup setup`. Each step compares the cluster with its goal, so a second run completes or confirms the first.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::paths::{CONFIG_PATH, SERVERS_PATH, STORE_PATH};
use admin_api::servers::ServerList;
use admin_api::store::{StoreMember, StoreReport};
use anyhow::{Context as _, anyhow, ensure};
use apimachinery::text::read_settings;
use backup::disk::{SnapshotDisk, has_backups};
use backup_coverage::{BucketEndpoint, InnerBucket};
use component_base::programs::shell_word;
use config::backups::{BackupNowOptions, SetupOptions};
use config::bucket_choice::{self, ACCESS_KEY, SECRET_KEY, SESSION_TOKEN};
use config::cluster_wide::RULES;
use config::joining::AdminOptions;
use config::offsite::BucketOptions;
use config::recovery_file::{self, AUTHORITY, RecoveryFile, RecoverySettings, SECRETS_KEYS, bucket_url};
use jiff::Timestamp;
use join::protocol::ClusterInfoResponse;
use offsite::{MoveNote, OffsiteTarget};

use super::key_file::KeyFile;
use super::plain::{self, PlainDirectory};
use super::{directory, now};
use crate::local_server::LocalServer;
use crate::local_service::LocalService;
use crate::output::printable;
use crate::snapshot::source::{name_in, require_bucket};
use crate::{admin, question, saved_settings, shared_settings};

const TRIAL_LIMIT: Duration = Duration::from_secs(60);
const NOTE_LIMIT: Duration = Duration::from_secs(20);
/// Parts of the errors of S3 servers, with advice.
const HINTS: [(&[&str], &str); 6] = [
    (&["NoSuchBucket"], "Create the bucket first"),
    (&["InvalidAccessKeyId", "SignatureDoesNotMatch"], "Check the access key and the secret key"),
    (&["AccessDenied"], "The keys must allow listing the bucket, and reading, writing and deleting in the folder"),
    (&["Redirect", "redirect", "AuthorizationHeaderMalformed"], "Give the bucket's region with --region"),
    (&["UnknownIssuer"], "If the server has a private CA, give its certificate with --ca-file"),
    (&["corrupt message"], "If the server has no TLS, begin the URL with http://"),
];

pub async fn run(admin: &AdminOptions, options: &SetupOptions) -> anyhow::Result<()> {
    let SetupPlan { mut file, present, wanted, earlier, inner_bucket, disk, plain } =
        plan(admin, options).await.context("nothing was changed")?;
    file.save_key().context("nothing was changed")?;
    disk.as_ref().map(SnapshotDisk::mark).transpose()?;

    let again = "the setup is not complete, and the same command goes on from here";
    let change = bucket_choice::change(&present, &wanted, &file.recipient(&present));
    if !change.values.is_empty() {
        shared_settings::change(admin, change).await.context(again)?;
    }
    if let Some(earlier) = earlier {
        leave_move_note(admin, &earlier, &wanted).await;
    }
    file.save_settings(wanted).context(again)?;
    warn_of_changes(&file, &present);
    if let Some(plain) = &plain {
        plain.leave(admin).await.context(again)?;
    }

    // A repeated setup must not push older backups out.
    let is_first = bucket_url(&present) != bucket_url(&file.contents.settings);
    let taken = now::run(admin, &BackupNowOptions { expire: is_first, ..Default::default() }).await.context(again)?;
    let uploaded = taken.uploaded.context("the server does not use the bucket; `coracle status` says why")?;
    check_file_opens(&file.contents, &uploaded).await.context(again)?;
    let target = disk.as_ref().map(SnapshotDisk::directory);
    if let Some(directory) = target {
        encrypt_earlier(admin, &file.contents, directory).await.context(again)?;
    }

    let name = shell_word(&options.recovery_key.to_string_lossy());
    println!("\nBackups are on. The recovery file is {}.", file.path.display());
    let needs = match (&disk, &inner_bucket) {
        (Some(_), _) => "and the disk",
        (None, Some(_)) => "and the bucket",
        (None, None) => "and nothing else",
    };
    println!("Keep a copy away from the cluster, and keep it secret: a recovery needs this file {needs}.");
    println!("  To test the backups:         coracle backup test {name}");
    println!("  Before a risky upgrade:      coracle backup now");
    println!("  To recover a blank machine:  coracle recover {name}");
    if let Some(inner_bucket) = inner_bucket {
        eprintln!("warning: {}. {}", printable(&inner_bucket.to_string()), InnerBucket::REMEDY);
    }
    if let Some(disk) = disk.as_ref().filter(|disk| disk.is_on_system_disk()) {
        let shown = disk.directory().display();
        eprintln!(
            "warning: {shown} is on the system disk, so these backups end with the machine. Is its disk mounted?"
        );
    }
    let left = plain.as_ref().map(|plain| plain.directory.as_path()).filter(|left| Some(*left) != target);
    target.into_iter().chain(left).try_for_each(plain::warn_of_rest)?;
    taken.volumes
}

async fn encrypt_earlier(admin: &AdminOptions, file: &RecoveryFile, directory: &Path) -> anyhow::Result<()> {
    let bucket = require_bucket(&BucketOptions::of(&file.settings)?)?;
    let in_use = bucket_choice::recipients(&present_settings(admin, None).await?);
    let target = OffsiteTarget::new(bucket, in_use.iter().map(|key| key.parse()).collect::<Result<_, _>>()?);
    plain::encrypt_all(directory, &target, &file.key, &own_clusters(admin).await?).await
}

struct SetupPlan {
    file: KeyFile,
    /// The cluster's settings.
    present: RecoverySettings,
    /// The contents of the recovery file.
    wanted: RecoverySettings,
    /// The bucket that the backups leave.
    earlier: Option<RecoverySettings>,
    inner_bucket: Option<InnerBucket>,
    /// The directory that takes the place of a bucket.
    disk: Option<SnapshotDisk>,
    plain: Option<PlainDirectory>,
}

async fn plan(admin: &AdminOptions, options: &SetupOptions) -> anyhow::Result<SetupPlan> {
    let servers: ServerList = admin::get(admin, SERVERS_PATH).await?;
    ensure!(!servers.rehearsal, "this cluster is a rehearsal, which makes no backups");
    let server = LocalServer::of(admin);
    let present = present_settings(admin, server.as_ref()).await?;
    let file = KeyFile::open(&options.recovery_key)?;

    // Away from the servers, only the file has the secrets.
    let mut known = present.clone();
    if server.is_none() {
        known.retain(|key, _| !RULES.has(key, |rules| rules.is_secret || rules.is_file));
        if bucket_url(&present) == bucket_url(&file.contents.settings) {
            known = file.contents.settings.clone().into_iter().chain(known).collect();
        }
    }
    let variable = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let address = directory::choose(options, &present, server.as_ref())?;
    let mut wanted = match &address {
        Some(address) => bucket_choice::of_disk(address),
        None => bucket_choice::choose(options, &known, &variable)?,
    };
    file.check_owner(&present, &wanted)?;

    let target = address.as_ref().map(|address| address.directory.as_path());
    let disk = target.zip(server.as_ref()).map(|(directory, server)| SnapshotDisk::new(directory, &server.data_dir));
    let plain = match &server {
        Some(server) => PlainDirectory::find(admin, server, target).await?,
        None => None,
    };

    // After an interrupted setup, only the file still names the earlier bucket.
    let is_left =
        |settings: &&RecoverySettings| bucket_url(settings).is_some_and(|url| Some(url) != bucket_url(&wanted));
    let earlier = [&known, &file.contents.settings].into_iter().find(is_left).cloned();
    let server_name = server.as_ref().map(|server| server.name.clone());

    if let Some(path) = &options.ca_file {
        let text = read_text(path)?;
        ensure!(text.contains("BEGIN CERTIFICATE"), "--ca-file: {} has no certificate in PEM format", path.display());
        wanted.insert(AUTHORITY.to_owned(), text);
    }
    if let Some(path) = options.secrets_encryption_key_file.clone().or_else(|| key_file_of(server?)) {
        pki::SecretKey::read_file(&path)?;
        wanted.insert(SECRETS_KEYS.to_owned(), read_text(&path)?);
    }
    if let Some(disk) = &disk {
        directory::check(disk, &file.path, &own_clusters(admin).await?)?;
        // Disks take turns, so a directory in use may have become that of another cluster.
        if has_backups(disk.directory()) {
            try_bucket(admin, &wanted, false).await?;
        }
        BucketOptions::of(&wanted)?.open()?;
        return Ok(SetupPlan { file, present, wanted, earlier, inner_bucket: None, disk: Some(disk.clone()), plain });
    }
    ask_for_keys(&mut wanted)?;

    let url = bucket_url(&wanted).unwrap_or_default();
    let trial = try_bucket(admin, &wanted, bucket_url(&present).as_ref() == Some(&url));
    let tried =
        tokio::time::timeout(TRIAL_LIMIT, trial).await.unwrap_or_else(|_| Err(anyhow!("{url} does not answer")));
    let inner_bucket = locate(admin, &present, &wanted, server_name.as_deref()).await;
    match &inner_bucket {
        // The name of a Service does not even resolve on a server.
        Ok(Some(inner)) if !inner.is_loopback() => tried.with_context(|| printable(&inner.to_string()))?,
        _ => tried?,
    }
    println!("The bucket {url} takes backups.");
    Ok(SetupPlan { file, present, wanted, earlier, inner_bucket: inner_bucket?, disk, plain })
}

async fn locate(
    admin: &AdminOptions,
    present: &RecoverySettings,
    wanted: &RecoverySettings,
    server: Option<&str>,
) -> anyhow::Result<Option<InnerBucket>> {
    let bucket = require_bucket(&BucketOptions::of(wanted)?)?;
    let Some(endpoint) = BucketEndpoint::resolve(bucket.url(), server).await else { return Ok(None) };
    let vip = present.get("vip").and_then(|text| text.parse().ok());
    Ok(InnerBucket::read(&admin::connect(admin).await?, endpoint, vip).await?)
}

/// A dead bucket is a common reason for a move, so a failure here is only a warning.
async fn leave_move_note(admin: &AdminOptions, earlier: &RecoverySettings, wanted: &RecoverySettings) {
    let writing = async {
        let bucket = require_bucket(&BucketOptions::of(earlier)?)?.impatient();
        let own = own_clusters(admin).await?;
        // Two clusters may share a key, and so the file may have named the folder of the other one.
        if bucket.survey().await?.timelines.current().iter().any(|timeline| !own.contains(&timeline.id.0)) {
            return Ok(());
        }

        let store: StoreReport = admin::get(admin, STORE_PATH).await?;
        let revisions = store.members.iter().filter_map(StoreMember::statistics).map(|own| own.revision);
        let to = bucket_url(wanted).unwrap_or_default();
        let note = MoveNote { to, time: Timestamp::now(), revision: revisions.max().context("no server answers")? };
        anyhow::Ok(bucket.leave_move_note(&note).await?)
    };
    if let Err(error) = tokio::time::timeout(NOTE_LIMIT, writing).await.unwrap_or_else(|late| Err(late.into())) {
        eprintln!("warning: cannot leave a note of the move in {}: {error:#}", bucket_url(earlier).unwrap_or_default());
    }
}

/// Only a server has the values of secrets and files. Elsewhere they are descriptions.
async fn present_settings(admin: &AdminOptions, server: Option<&LocalServer>) -> anyhow::Result<RecoverySettings> {
    let rows = shared_settings::read(admin).await?.settings;
    let mut present: RecoverySettings = rows.into_iter().map(|row| (row.key, row.value)).collect();
    if let Some(server) = server {
        let values = saved_settings::read(server)?.record.values(&RULES).into_iter();
        let hidden = values.filter(|(key, _)| RULES.has(key, |rules| rules.is_secret || rules.is_file));
        present.extend(hidden.map(|(key, value)| (key, value.joined())));
    }
    Ok(present)
}

fn key_file_of(server: LocalServer) -> Option<PathBuf> {
    let path = LocalService::of(server.invocation).ok()?.setting(SECRETS_KEYS);
    (!path.is_empty()).then(|| path.into())
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    let read = || anyhow::Ok(read_settings(File::open(path)?)?);
    let text = read().with_context(|| path.display().to_string())?;
    ensure!(!text.trim().is_empty(), "{} is empty", path.display());
    Ok(text)
}

fn ask_for_keys(settings: &mut RecoverySettings) -> anyhow::Result<()> {
    for (key, name) in [(ACCESS_KEY, "access key"), (SECRET_KEY, "secret key")] {
        if settings.contains_key(key) {
            continue;
        }

        let ask = if key == SECRET_KEY { question::ask_for_secret } else { question::ask_for_text };
        let answer = ask(&format!("The bucket's {name}:")).filter(|answer| !answer.is_empty());
        let advice = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give --access-key and --secret-key";
        settings.insert(key.to_owned(), answer.with_context(|| format!("the {name} is missing: {advice}"))?);
    }
    Ok(())
}

async fn try_bucket(admin: &AdminOptions, settings: &RecoverySettings, is_in_use: bool) -> anyhow::Result<()> {
    let bucket = require_bucket(&BucketOptions::of(settings)?)?.impatient();
    let explain = |error: offsite::Error| {
        let of_silence = error.is_temporary().then_some("Check the URL's host and port; if they are right, try again");
        let why = match error {
            offsite::Error::Bucket { why, .. } | offsite::Error::Unavailable { why, .. } => why,
            other => other.to_string(),
        };
        let known = HINTS.iter().find(|(signs, _)| signs.iter().any(|sign| why.contains(sign)));
        let text = format!("{}: {why}", bucket_url(settings).unwrap_or_default());
        match known.map(|(_, hint)| *hint).or(of_silence) {
            Some(hint) => anyhow!("{}. {hint}", text.trim_end_matches(['.', ':', ' '])),
            None => anyhow!(text),
        }
    };

    let timelines = bucket.survey().await.map_err(explain)?.timelines;
    let own = own_clusters(admin).await?;
    ensure!(
        is_in_use || timelines.current().iter().all(|timeline| own.contains(&timeline.id.0)),
        "{} has the backups of another cluster. Choose another folder, or bring that cluster back with \
         `coracle recover FILE` and its recovery file",
        bucket.location("")
    );

    if let Err(error) = bucket.probe().await.map_err(explain)? {
        eprintln!("warning: these keys cannot delete, so old backups will stay: {error}");
    }
    Ok(())
}

/// The ID of the cluster, and those that it had before its restores.
async fn own_clusters(admin: &AdminOptions) -> anyhow::Result<Vec<u64>> {
    let timeline = admin::get::<ClusterInfoResponse>(admin, CONFIG_PATH).await?.timeline;
    Ok(timeline.cluster.into_iter().chain(timeline.earlier).collect())
}

fn warn_of_changes(file: &KeyFile, before: &RecoverySettings) {
    let settings = &file.contents.settings;
    if settings.contains_key(SESSION_TOKEN) {
        eprintln!("warning: these keys are temporary (AWS_SESSION_TOKEN); the backups and the file end with them");
    }

    let Some(earlier) = bucket_url(before) else { return };
    if !file.is_in_use(before) {
        eprintln!(
            "warning: the cluster already had a recovery key. Keep that too: it still opens all backups, and {} only \
             those from now on",
            file.path.display()
        );
    }
    if bucket_url(settings).as_ref() != Some(&earlier) {
        eprintln!("warning: the earlier backups stay in {earlier}, and old copies of the recovery file lead there");
    }
}

/// Uses nothing but the file, as a blank machine would.
async fn check_file_opens(file: &RecoveryFile, location: &str) -> anyhow::Result<()> {
    let bucket = require_bucket(&BucketOptions::of(&file.settings)?)?;
    let (_, name) = name_in(Some(&bucket), location)?.context("the server names no snapshot")?;
    let archive = bucket.fetch(name, &file.key).await?;

    let advice = "the recovery file does not open the Secrets; give the servers' --secrets-encryption-key-file";
    let key_file = file.settings.get(SECRETS_KEYS).map(|keys| recovery_file::flag_value(SECRETS_KEYS, keys));
    let keys = pki::KeySet::secret_keys_in(&archive.files, key_file.transpose()?.as_deref().map(Path::new));
    ensure!(export::unreadable(&archive.state, keys.context(advice)?).is_empty(), advice);
    Ok(())
}

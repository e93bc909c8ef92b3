//! The flags of a recovery, with the bucket, the key and the cluster that they name.

use std::io::IsTerminal as _;
use std::path::Path;
use std::time::Duration;

use admin_api::paths::{SERVERS_PATH, SNAPSHOTS_PATH};
use admin_api::servers::ServerList;
use admin_api::snapshots::SnapshotList;
use anyhow::{Context as _, bail, ensure};
use backup::replay::MissingHistory;
use backup::{Archive, KeyFilter, replaced};
use backup_coverage::unfinished::CURRENT;
use clap::error::ErrorKind;
use client::raw;
use component_base::programs::shell_word;
use config::joining::AdminOptions;
use config::offsite::{RestorePoint, read_recovery_key};
use config::recover::RecoverOptions;
use import::ClusterApi;
use jiff::Timestamp;
use offsite::timelines::TimelineId;
use recovery::facts::states::{self, SavedState};
use recovery::plan::objects::{CLAIM, ObjectName};
use recovery::{RecoveryContext, RunningCluster};

use super::report::TerminalObserver;
use super::service;
use crate::admin;
use crate::snapshot::source::{SnapshotSource, open_bucket, read_and_warn};

const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// A word that is no file is more often a mistake than the name of a snapshot.
const OTHER_WORDS: &str =
    "give an application as `-n NAMESPACE release/NAME`, the recovery file by its path, and no name for a lost node";

const ONE_CLAIM: &str =
    "--as, --node and --salvage need one PVC, as in: coracle recover -n shop pvc/data --as data-old";

pub struct RecoveryRequest {
    pub options: RecoverOptions,
    /// The applications that the positional words name. It is empty for a snapshot.
    pub applications: Vec<ObjectName>,
    pub context: RecoveryContext,
}

/// Takes the applications out of the options, and checks the flags that depend on them.
fn take_applications(options: &mut RecoverOptions) -> Result<Vec<ObjectName>, &'static str> {
    let source = &mut options.source;
    if options.version.as_deref() == Some(CURRENT) {
        if source.file.is_some() || source.to.is_some() || options.into.is_some() || options.rehearsal {
            return Err("--version current takes only a namespace, as in: coracle recover -n shop --version current");
        }
        return Ok(Vec::new());
    }

    let word = source.file.as_ref().filter(|path| !path.exists() || path.is_dir());
    let word = word.filter(|path| !replaced::has_store(path));
    let word = word.and_then(|path| path.to_str());
    let first = word.and_then(|word| ObjectName::parse(options.namespace.as_deref(), word));
    if first.is_some() || !options.others.is_empty() {
        source.file = None;
        let others = options.others.iter().map(|word| ObjectName::parse(options.namespace.as_deref(), word));
        let mut applications = Vec::new();
        for name in [first].into_iter().chain(others) {
            let name = name
                .ok_or("several names must all have the form KIND/NAME; the recovery file goes after --recovery-key")?;
            applications.extend((!applications.contains(&name)).then_some(name));
        }
        check_flags_of_applications(options, &applications)?;
        return Ok(applications);
    }

    if options.new_claim.is_some() || options.node.is_some() || options.salvage {
        return Err(ONE_CLAIM);
    }
    if options.into.is_some() {
        return Err("--into needs an application, as in: coracle recover -n shop release/wiki --into trial");
    }
    if source.file.is_some() && (source.to.is_some() || source.line.is_some() || options.version.is_some()) {
        return Err("a snapshot cannot be used with --to or --version; an application has the form KIND/NAME");
    }
    if options.namespace.is_some() && options.version.as_ref().is_some_and(|id| id.parse::<TimelineId>().is_err()) {
        return if source.to.is_some() { Err("give either --to or --version") } else { Ok(Vec::new()) };
    }
    if let Some(id) = &options.version {
        let wrong =
            "--version: not the ID of a cluster; for a PVC, run: coracle recover -n NAMESPACE pvc/NAME --version ID";
        source.line = Some(id.parse().map_err(|_| wrong)?);
    }
    Ok(Vec::new())
}

fn check_flags_of_applications(options: &RecoverOptions, names: &[ObjectName]) -> Result<(), &'static str> {
    let to = options.source.to;
    if options.rehearsal {
        Err("--rehearsal takes the whole cluster; --into NAMESPACE tries one application")
    } else if to.is_some() && options.version.is_some() {
        Err("give either --to or --version")
    } else if (options.new_claim.is_some() || options.node.is_some() || options.salvage)
        && !matches!(names, [only] if only.kind == CLAIM)
    {
        Err(ONE_CLAIM)
    } else {
        Ok(())
    }
}

impl RecoveryRequest {
    /// Also returns the running cluster, or the reason why it is out of reach. Some recoveries need none.
    pub async fn open(mut options: RecoverOptions) -> anyhow::Result<(Self, anyhow::Result<RunningCluster>)> {
        let applications = take_applications(&mut options)
            .unwrap_or_else(|why| clap::Error::raw(ErrorKind::ArgumentConflict, format!("{why}\n")).exit());
        let running = connect(&options).await;
        Ok((Self::of(options, applications, running.as_ref().ok())?, running))
    }

    pub fn of(
        mut options: RecoverOptions,
        applications: Vec<ObjectName>,
        running: Option<&RunningCluster>,
    ) -> anyhow::Result<Self> {
        options.source.bucket.is_read_only = true;
        options.places.data_dir = std::path::absolute(&options.places.data_dir).context("--data-dir")?;
        let context = RecoveryContext {
            snapshots: service::snapshot_directory_of(&options, running)?,
            bucket: open_bucket(&options.source.bucket)?,
            key: options.source.recovery_key.as_deref().map(read_recovery_key).transpose()?,
            timeline: options.source.line,
            secret_key_file: options.secrets_encryption_key_file.clone(),
            machine_is_off: options.machine_is_off,
            observer: Box::new(TerminalObserver),
        };

        let request = Self { options, applications, context };
        ensure!(request.time() <= Some(Timestamp::now()), "--to: that time has not come yet");
        Ok(request)
    }

    pub fn data_dir(&self) -> &Path {
        &self.options.places.data_dir
    }

    /// The moment to which objects and data go back. `None` asks for the newest data.
    pub fn time(&self) -> Option<Timestamp> {
        self.options.source.to?.0
    }

    /// The same text for all runs that ask for the same state. It is empty for the newest one.
    pub fn goal(&self) -> String {
        let source = &self.options.source;
        let parts = [
            source.file.as_ref().map(|file| file.display().to_string()),
            self.time().map(|time| format!("--to {time}")),
            self.backup_of_namespace().map(|id| format!("--version {}", shell_word(id))),
            source.line.map(|timeline| {
                format!("--{} {timeline}", if self.options.version.is_some() { "version" } else { "line" })
            }),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(" ")
    }

    /// The ID of the backup to which a namespace goes back.
    pub fn backup_of_namespace(&self) -> Option<&str> {
        self.options.version.as_deref().filter(|_| self.options.source.line.is_none())
    }

    pub fn gives_up(&self) -> bool {
        self.options.version.as_deref() == Some(CURRENT)
    }

    /// Whether the command only chooses this cluster among those of the bucket.
    pub fn chooses(&self, cluster: u64) -> bool {
        self.options.version.is_some()
            && self.options.source.to.is_none()
            && self.context.timeline == Some(TimelineId(cluster))
    }

    /// Whether data from a backup keeps the objects that the cluster has, or that the user has picked.
    pub fn keeps_objects(&self) -> bool {
        self.options.source.to.is_some()
    }

    /// The command that restores the whole cluster with the same flags.
    pub fn whole_cluster_command(&self) -> String {
        let source = match (&self.options.source.recovery_key, &self.context.bucket) {
            (Some(file), _) => file.to_string_lossy(),
            (None, Some(_)) => "recovery.key".into(),
            (None, None) => self.context.snapshots.to_string_lossy(),
        };
        let latest = self.options.source.to.filter(|to| to.0.is_none()).map_or("", |_| "--to latest");
        let words = [
            "coracle recover",
            &shell_word(&source),
            &self.goal(),
            latest,
            if self.options.rehearsal { "--rehearsal" } else { "" },
        ];
        Vec::from_iter(words.into_iter().filter(|word| !word.is_empty())).join(" ")
    }

    /// The end of a printed command that needs the same key as this one.
    pub fn key_flag(&self) -> String {
        let file = self.options.source.recovery_key.as_ref();
        file.map(|file| format!(" --recovery-key {}", shell_word(&file.to_string_lossy()))).unwrap_or_default()
    }

    /// The state that the flags name, or the newest one.
    pub async fn named_state(&self, command: &str, filter: KeyFilter<'_>) -> anyhow::Result<SnapshotSource> {
        let directory = &self.context.snapshots;
        let mut source = self.options.source.clone();
        source.file = source.file.map(|word| replaced::find(self.data_dir(), &word).unwrap_or(word));
        if source.file.is_none() && self.context.lacks_key() {
            bail!("backups in the bucket are encrypted. {}", key_advice(command));
        }
        if source.file.is_none() && source.line.is_none() && self.context.bucket.is_none() {
            let is_early_enough = |archive: &Archive| {
                self.time().is_none_or(|time| archive.header.created.cast_signed() < time.as_second())
            };
            let Some(SavedState { path, archive }) = states::newest_local(&self.context, 0, filter, &is_early_enough)?
            else {
                bail!("{} has no such snapshot, and no bucket is set. {}", directory.display(), key_advice(command));
            };
            return Ok(SnapshotSource { path, archive, replaces: None });
        }

        let found = read_and_warn(&source, directory, filter).await;
        if let Err(error) = &found
            && let Some(offsite::Error::Missing(MissingHistory::Ended(end))) = error.downcast_ref()
        {
            eprintln!("warning: the bucket's last state before that time is of {end:.0}");
            source.to = Some(RestorePoint(Some(*end)));
            return read_and_warn(&source, directory, filter).await;
        }
        match (&source.file, &self.options.namespace) {
            (Some(file), Some(_)) if !file.exists() => found.context(
                "cannot read that snapshot (an application has the form release/NAME, deployment/NAME or pvc/NAME)",
            ),
            (Some(file), None) if self.context.lacks_key() && !file.exists() && !directory.join(file).exists() => {
                found.with_context(|| format!("this machine has no snapshot {} ({OTHER_WORDS})", file.display()))
            }
            _ => found,
        }
    }

    /// A server answers this without a quorum too.
    pub async fn servers(&self) -> anyhow::Result<ServerList> {
        in_time(admin::get(&access(&self.options), SERVERS_PATH)).await
    }

    /// Asks about the printed plan. Returns false for a dry run, and fails unless the answer is yes.
    pub fn confirm(&self) -> anyhow::Result<bool> {
        if self.options.dry_run {
            println!("This was a dry run: nothing was changed.");
            return Ok(false);
        }

        if !self.options.yes {
            ensure!(std::io::stdin().is_terminal(), "nothing was changed: without a terminal, only --yes confirms");
            ensure!(crate::ask(if self.gives_up() { "Give up?" } else { "Recover?" }), "nothing was changed");
        }
        Ok(true)
    }
}

pub fn key_advice(command: &str) -> String {
    format!(
        "The bucket's history needs the recovery file of `coracle backup setup`:\n  {command} --recovery-key recovery.key"
    )
}

fn access(options: &RecoverOptions) -> AdminOptions {
    AdminOptions { config: None, kubeconfig: options.places.kubeconfig.clone() }
}

pub async fn connect(options: &RecoverOptions) -> anyhow::Result<RunningCluster> {
    let access = access(options);
    let servers = in_time(admin::get(&access, SERVERS_PATH)).await?;
    let client = admin::connect(&access).await?;
    in_time(async { raw::get(&client, "/readyz").await.ok().context("the server is not ready") }).await?;

    let SnapshotList { cluster, directory, .. }: SnapshotList = in_time(admin::get(&access, SNAPSHOTS_PATH)).await?;
    let api = ClusterApi::connect(&access.kubeconfig).await?;
    let is_local = !service::is_blank(&options.places.data_dir);
    Ok(RunningCluster { client, api, id: cluster.unwrap_or_default(), servers, snapshots: directory, is_local })
}

async fn in_time<T>(request: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(ANSWER_LIMIT, request).await.context("the server does not answer")?
}

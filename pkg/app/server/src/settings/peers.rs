//! The questions that servers ask each other about the settings, and the API that is built on them.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use apimachinery::tree::json;
use apimachinery::{ApiError, ApiResult};
use cluster_settings::{ServerSettingsReport, SettingValues, SettingsChange, SettingsRecord, SettingsReport};
use config::ServerOptions;
use config::cluster_wide::RULES;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use storage::{Member, Storage, UpdateError};

use super::start::StartSettings;
use super::{check, stored, surroundings};
use crate::authentication::AuthenticationSetup;
use crate::context::ServerContext;
use crate::peer_topic::{self, NoAnswer, PeerTopic};

const TOPIC: PeerTopic = PeerTopic(b"settings:");
const REPORT_LIMIT: Duration = Duration::from_secs(3);
const SCRATCH_PREFIX: &str = ".tried-settings-";
const ATTEMPTS_MAX: usize = 10;
const CHECK_LIMIT: Duration = Duration::from_secs(25);

#[derive(Serialize, Deserialize)]
enum PeerQuestion {
    Report,
    /// Could the server run with this record, in which these keys are new?
    Check(SettingsRecord, Vec<String>),
    /// The asking server has the backups of volumes in its own directory.
    LeaveControllersTo(String),
}

/// The user has never seen the paths of the copies in `files`.
fn without_paths(message: String, files: &Path) -> String {
    RULES.rules.keys().fold(message, |message, key| message.replace(&format!(" {}:", files.join(key).display()), ":"))
}

/// A server that is killed while it tries values leaves their files behind.
fn remove_scratch_directories(data_dir: &Path) {
    for entry in std::fs::read_dir(data_dir).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(SCRATCH_PREFIX)
            && let Err(error) = std::fs::remove_dir_all(entry.path())
        {
            tracing::warn!(directory = %entry.path().display(), %error, "cannot remove copies of settings; delete them");
        }
    }
}

pub struct SettingsPeers {
    pub(super) context: Arc<ServerContext>,
    pub(super) storage: Storage,
    pub(super) own: Mutex<Arc<StartSettings>>,
    pub(super) report: Mutex<ServerSettingsReport>,
    pub(super) ready_since: Mutex<Option<Instant>>,
}

impl SettingsPeers {
    /// Answers the other servers from now on. `others` gets the messages that are not about settings.
    pub fn new(
        context: Arc<ServerContext>,
        storage: Storage,
        own: StartSettings,
        others: storage::Answerer,
    ) -> Arc<Self> {
        remove_scratch_directories(&context.options.common.data_dir);
        let own = Mutex::new(Arc::new(own));
        let peers = Arc::new(Self { context, storage, own, report: Mutex::default(), ready_since: Mutex::default() });
        let this = peers.clone();
        peers.storage.answer_with(TOPIC.answerer(others, move |question| {
            let this = this.clone();
            Box::pin(async move { this.answer(question).await })
        }));
        peers
    }

    pub fn set_ready(&self, is_ready: bool) {
        *self.ready_since.lock() = is_ready.then(Instant::now);
    }

    async fn answer(&self, question: PeerQuestion) -> ServerSettingsReport {
        let ready_seconds = self.ready_since.lock().map(|since| since.elapsed().as_secs());
        let mut report = ServerSettingsReport { ready_seconds, ..self.report.lock().clone() };
        match question {
            PeerQuestion::Report => {}
            PeerQuestion::Check(record, keys) => {
                report.problem = self.check_change(&record, &keys).await.err().map(|error| format!("{error:#}"));
            }
            PeerQuestion::LeaveControllersTo(home) => {
                crate::backup_home::leave_controllers_to(&self.context, &home).await
            }
        }
        report
    }

    async fn ask(&self, member: &Member, question: &PeerQuestion) -> Result<ServerSettingsReport, NoAnswer> {
        let limit = if matches!(question, PeerQuestion::Check(..)) { CHECK_LIMIT } else { REPORT_LIMIT };
        TOPIC.ask(&self.storage, member, question, limit).await
    }

    pub(super) async fn members(&self) -> Vec<Member> {
        peer_topic::members(&self.storage, &self.context.node_name).await
    }

    async fn ask_all(&self, question: &PeerQuestion) -> Vec<(String, Result<ServerSettingsReport, NoAnswer>)> {
        let members = self.members().await;
        let answers = join_all(members.iter().map(|member| self.ask(member, question))).await;
        members.into_iter().map(|member| member.name).zip(answers).collect()
    }

    pub async fn report(&self) -> SettingsReport {
        let server = |(name, answer): (String, Result<_, NoAnswer>)| match answer {
            Ok(report) => ServerSettingsReport { name, ..report },
            Err(why) => ServerSettingsReport { name, absence: Some(why.to_string()), ..Default::default() },
        };
        SettingsReport {
            servers: self.ask_all(&PeerQuestion::Report).await.into_iter().map(server).collect(),
            settings: stored::read(&self.storage).1.unwrap_or_default().rows(&RULES),
        }
    }

    pub fn for_joining_server(&self) -> Value {
        json!(stored::read(&self.storage).1.unwrap_or_default())
    }

    pub async fn ask_for_controllers(&self) {
        self.ask_all(&PeerQuestion::LeaveControllersTo(self.context.node_name.clone())).await;
    }

    /// Stores a change that no server objects to, and returns its revision. A server that is down checks it when it returns.
    pub async fn change(&self, change: &SettingsChange) -> ApiResult<u64> {
        let unavailable = |error: &dyn std::fmt::Display| ApiError::service_unavailable(error.to_string());
        for _ in 0..ATTEMPTS_MAX {
            self.storage.read_barrier().await.map_err(|error| unavailable(&error))?;
            let (revision, record) = stored::read(&self.storage);
            let record = self.checked(record.map_err(ApiError::internal)?, change).await;
            let record =
                record.map_err(|error| ApiError::new(422, "Invalid", format!("nothing is changed: {error:#}")))?;

            match stored::replace(&self.storage, revision, &record).await {
                Ok(()) => return Ok(stored::read(&self.storage).0),
                Err(UpdateError::Refused(_)) => {}
                Err(error) => return Err(unavailable(&error)),
            }
        }
        Err(unavailable(&stored::ConcurrentChange))
    }

    async fn checked(&self, mut record: SettingsRecord, change: &SettingsChange) -> anyhow::Result<SettingsRecord> {
        let old = record.values(&RULES);
        for (key, value) in &change.values {
            ensure!(RULES.rules.contains_key(key), "this server has no cluster-wide setting {key:?}");
            ensure!(
                RULES.allows(key, old.get(key), value.as_ref()),
                "{key} {} is in use; it can only get a range of the other address family, after a comma",
                RULES.describe(key, old.get(key))
            );
            ensure!(
                RULES.is_public(key) || self.encrypts(),
                "{key} is a secret, and this cluster does not encrypt Secrets; run `coracle secrets-encrypt enable` first"
            );
        }

        record.change(change);
        let question = PeerQuestion::Check(record.clone(), change.values.keys().cloned().collect());
        for (name, answer) in self.ask_all(&question).await {
            match answer.map(|report| report.problem) {
                Ok(Some(problem)) => bail!("server {name}: {problem}"),
                Err(why @ NoAnswer::Earlier) => bail!("server {name}: {why}; upgrade all servers first"),
                Err(NoAnswer::Silent) if name == self.context.node_name => bail!("the check has taken too long"),
                Ok(None) | Err(NoAnswer::Silent) => {}
            }
        }
        Ok(record)
    }

    pub(super) fn encrypts(&self) -> bool {
        self.context.pki.secret_keys().active().is_some()
    }

    /// A place for the files of values that are only tried.
    pub(super) fn scratch_directory(&self) -> anyhow::Result<tempfile::TempDir> {
        let data_dir = &self.context.options.common.data_dir;
        tempfile::TempDir::with_prefix_in(SCRATCH_PREFIX, data_dir).with_context(|| data_dir.display().to_string())
    }

    /// Checks that this server would start with `values`.
    pub(super) async fn try_values(
        &self,
        own: &StartSettings,
        values: &SettingValues,
        files: &Path,
    ) -> anyhow::Result<(ServerOptions, AuthenticationSetup)> {
        let without_copies = |error: anyhow::Error| anyhow!(without_paths(format!("{error:#}"), files));
        let options = own.options_with(values, files).map_err(without_copies)?;
        let authentication = check::control_plane(&options).await.map_err(without_copies)?;
        ensure!(
            self.encrypts() || !options.encryption.secrets_encryption,
            "--secrets-encryption: run `coracle secrets-encrypt enable` first"
        );
        if options.network.cluster_cidr != self.context.options.network.cluster_cidr {
            crate::local_node::describe(&options)?;
        }
        Ok((options, authentication))
    }

    async fn check_change(&self, record: &SettingsRecord, keys: &[String]) -> anyhow::Result<()> {
        let own = self.own.lock().clone();
        let files = self.scratch_directory()?;
        let (options, _) = self.try_values(&own, &own.values_in(record), files.path()).await?;
        surroundings::check(&self.context, &self.storage, &options, keys).await
    }
}

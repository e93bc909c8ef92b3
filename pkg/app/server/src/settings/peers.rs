//! The questions that servers ask each other about the settings, and the API that is built on them.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use cluster_settings::plan::{CheckAnswer, OwnSettings, Proposal};
use cluster_settings::{Refusal, ServerSettingsReport, SettingValues, SettingsRecord, SettingsReport};
use config::ServerOptions;
use config::cluster_wide::RULES;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::{Member, Storage};

use super::start::StartSettings;
use super::{check, stored, surroundings};
use crate::authentication::AuthenticationSetup;
use crate::context::ServerContext;
use crate::peer_topic::{self, NoAnswer, PeerTopic};

const TOPIC: PeerTopic = PeerTopic(b"settings:");
const REPORT_LIMIT: Duration = Duration::from_secs(3);
const SCRATCH_PREFIX: &str = ".tried-settings-";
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
    pub(super) start: Mutex<Arc<StartSettings>>,
    pub(super) report: Mutex<ServerSettingsReport>,
    pub(super) ready_since: Mutex<Option<Instant>>,
}

impl SettingsPeers {
    /// Answers the other servers from now on. `others` gets the messages that are not about settings.
    pub fn new(
        context: Arc<ServerContext>,
        storage: Storage,
        start: StartSettings,
        others: storage::Answerer,
    ) -> Arc<Self> {
        remove_scratch_directories(&context.options.common.data_dir);
        let start = Mutex::new(Arc::new(start));
        let peers = Arc::new(Self { context, storage, start, report: Mutex::default(), ready_since: Mutex::default() });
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
                let own = self.start.lock().own.clone();
                report.problem = self.check_change(&own, &record, &keys).await.err().map(|error| format!("{error:#}"));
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
        let (revision, record) = stored::read(&self.storage);
        let revision = if record.is_ok() { revision } else { 0 };
        let mut record = json!(record.unwrap_or_default());
        record["revision"] = revision.into();
        record
    }

    pub async fn ask_for_controllers(&self) {
        self.ask_all(&PeerQuestion::LeaveControllersTo(self.context.node_name.clone())).await;
    }

    /// Has all servers check a proposal. `own` is this server's state if it passes.
    pub(super) async fn checked(&self, proposal: Proposal, own: &OwnSettings) -> Result<SettingsRecord, Refusal> {
        if proposal.keys.is_empty() {
            return proposal.decide(Vec::new());
        }

        let members = self.members().await;
        let answers = join_all(members.iter().map(|member| self.opinion_of(member, &proposal, own))).await;
        proposal.decide(members.into_iter().map(|member| member.name).zip(answers).collect())
    }

    async fn opinion_of(&self, member: &Member, proposal: &Proposal, own: &OwnSettings) -> CheckAnswer {
        if member.id == self.storage.node_id() {
            let checking = self.check_change(own, &proposal.record, &proposal.keys);
            return match tokio::time::timeout(CHECK_LIMIT, checking).await {
                Ok(Ok(())) => CheckAnswer::Agrees,
                Ok(Err(error)) => CheckAnswer::Objects(format!("{error:#}")),
                Err(_) => CheckAnswer::Objects("the check has taken too long".to_owned()),
            };
        }

        match self.ask(member, &PeerQuestion::Check(proposal.record.clone(), proposal.keys.clone())).await {
            Ok(report) => report.problem.map_or(CheckAnswer::Agrees, CheckAnswer::Objects),
            Err(_) => CheckAnswer::Silent,
        }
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

    async fn check_change(&self, own: &OwnSettings, record: &SettingsRecord, keys: &[String]) -> anyhow::Result<()> {
        let start = self.start.lock().clone();
        let files = self.scratch_directory()?;
        let (options, _) = self.try_values(&start, &own.values_in(record, &RULES), files.path()).await?;
        surroundings::check(&self.context, &self.storage, &options, keys).await
    }
}

//! The part of each server: it reports its keys, takes newer ones, and erases the history of its store.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use auth::authn::join_token;
use bytes::Bytes;
use component_base::task::spawn_blocking;
use futures::future::join_all;
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use pki::renewal::ServerCertificates;
use pki::{CaRole, JoinToken, KeySet, Pki};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::{Member, Storage};

use crate::inspection::ServerInspection;
use crate::{Error, Progress, old_tokens};

/// For a report, which waits for no write.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for the questions of an operation, which should not fail because a machine is busy.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
const UNKNOWN: &str = "it does not know this message; upgrade all servers";

/// A message between servers, as JSON. The answer is a `Result` with a text as its error.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum PeerMessage {
    /// Answered with a [`ServerReport`].
    Report,
    /// Answered with the [`KeySet`].
    Keys,
    Check(KeySet),
    Install(KeySet),
    EraseHistory,
    /// Answered with an [`ServerInspection`].
    Inspect,
    /// Answered with the secret of the server token, if this is its hash.
    Token(String),
}

/// The state of one server, without anything secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServerReport {
    pub generation: u64,
    pub certificates: Vec<Certificate>,
    /// A replacement of the CAs has begun, but not finished.
    pub is_replacing_authorities: bool,
    pub has_previous_service_keys: bool,
    /// When the server got the key that signs tokens, in Unix seconds; `None` if its file has no date.
    pub service_key_since: Option<u64>,
    /// The seconds for which the server has surely had that key, even if a fast clock has dated it.
    pub service_key_age: Option<u64>,
    /// The ID of the last key in the server's key file, if it has one.
    pub newest_file_key: Option<String>,
    /// The ID of the key that encrypts Secrets.
    pub secrets_key: Option<String>,
    pub is_key_from_file: bool,
    /// The number of Secrets by the ID of their key; an empty one for plain text.
    pub secrets: BTreeMap<String, usize>,
    pub progress: Option<Progress>,
    /// The server that collects the reports adds it, unless an operation runs.
    pub inspection: Option<Result<ServerInspection, String>>,
}

impl ServerReport {
    /// The time since which the server has surely signed tokens with its present key, in Unix seconds.
    pub fn rotated_at(&self, now: Timestamp) -> Option<i64> {
        Some(old_tokens::rotated_at(self.service_key_since?, self.service_key_age?, now))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    pub name: String,
    /// In Unix seconds.
    pub not_after: i64,
}

/// Writes the files that depend on the keys, such as the administrator's kubeconfig.
pub type WriteFiles = Box<dyn Fn() -> Result<(), Box<dyn std::error::Error + Send + Sync>> + Send + Sync>;

pub struct RotationServer {
    pub pki: Pki,
    pub certificates: ServerCertificates,
    pub storage: Storage,
    pub write_files: WriteFiles,
    pub data_dir: PathBuf,
    pub token_file: PathBuf,
    /// Empty at the start.
    pub progress: Mutex<Option<Progress>>,
}

impl RotationServer {
    pub(crate) fn answerer(self: &Arc<Self>) -> storage::Answerer {
        let server = self.clone();
        Arc::new(move |message| {
            let server = server.clone();
            Box::pin(async move { Bytes::from(json!(server.answer(&message).await).to_string()) })
        })
    }

    async fn answer(self: Arc<Self>, message: &[u8]) -> Result<Value, String> {
        let done = match apimachinery::json::from_slice(message).map_err(|_| UNKNOWN)? {
            PeerMessage::Report => return Ok(json!(self.report())),
            PeerMessage::Keys => return Ok(json!(self.pki.keys())),
            PeerMessage::Check(keys) => self.pki.check(&keys).map_err(|error| error.to_string()),
            PeerMessage::Install(keys) => {
                let storage = self.storage.clone();
                let installed = spawn_blocking(move || self.install(&keys)).await;
                storage.finish_encrypted_writes().await;
                installed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
            }
            PeerMessage::Token(hash) => return Ok(json!(self.token_with_hash(&hash))),
            PeerMessage::Inspect => return Ok(json!(self.inspect().await?)),
            PeerMessage::EraseHistory => self.storage.erase_history().await.map_err(|error| error.to_string()),
        };
        done.map(|()| Value::Null)
    }

    fn install(&self, keys: &KeySet) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.pki.install(keys)?;
        self.certificates.renew()?;
        (self.write_files)()
    }

    pub(crate) fn token_with_hash(&self, hash: &str) -> Option<String> {
        let token = JoinToken::parse(&std::fs::read_to_string(&self.token_file).ok()?).ok()?;
        Some(token.secret).filter(|secret| join_token::hash(secret) == hash)
    }

    async fn inspect(self: Arc<Self>) -> Result<ServerInspection, String> {
        self.storage.read_barrier().await.map_err(|error| error.to_string())?;
        let inspected = spawn_blocking(move || ServerInspection::of(&self.pki, &self.storage, &self.data_dir)).await;
        inspected.map_err(|error| error.to_string())?.map_err(|error| format!("cannot read its store's files: {error}"))
    }

    pub(crate) fn report(&self) -> ServerReport {
        // First, so that the rest is at least as new.
        let progress = self.progress.lock().clone();
        let keys = self.pki.keys();
        let authorities = CaRole::ALL.map(|ca| (ca.name(), self.pki.authority(ca).cert().clone()));
        let admin = self.pki.admin_leaf().ok().map(|leaf| ("client-admin", leaf.cert));
        let certificate = |(name, cert): (&str, pki::CertificateDer<'_>)| {
            Some(Certificate { name: name.to_owned(), not_after: pki::inspect::certificate_facts(&cert)?.not_after })
        };
        let written = self.pki.service_key_written().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        ServerReport {
            generation: keys.generation(),
            certificates: self
                .certificates
                .in_use()
                .into_iter()
                .chain(admin)
                .chain(authorities)
                .filter_map(certificate)
                .collect(),
            is_replacing_authorities: keys.has_next_authorities() || keys.has_previous_authorities(),
            has_previous_service_keys: keys.has_previous_service_keys(),
            service_key_since: written.map(|since| since.as_secs()),
            service_key_age: written.map(|since| old_tokens::key_age(since.as_secs(), Timestamp::now())),
            newest_file_key: self.pki.newest_own_key().ok().flatten().map(|key| key.id().to_owned()),
            secrets_key: keys.secrets_key().map(|(id, _)| id.to_owned()),
            is_key_from_file: keys.secrets_key().is_some_and(|(_, is_own)| is_own),
            secrets: self.storage.encrypted_by_key(),
            progress,
            inspection: None,
        }
    }

    /// All servers, in the same order on each.
    pub(crate) async fn members(&self) -> Vec<Member> {
        let mut members = self.storage.members().await;
        members.sort_by_key(|member| member.id);
        members
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, member: &Member, message: &PeerMessage) -> Result<T, Error> {
        let failed = |why: String| Error::Server { name: member.name.clone(), why };
        let asking = self.storage.ask(member.id, json!(message).to_string().into());
        let limit = match message {
            PeerMessage::Report => REPORT_TIMEOUT,
            PeerMessage::Keys | PeerMessage::Check(_) | PeerMessage::Token(_) => ANSWER_TIMEOUT,
            // They wait for a disk. The store has a limit for them.
            PeerMessage::Install(_) | PeerMessage::EraseHistory | PeerMessage::Inspect => Duration::MAX,
        };
        let answer = tokio::time::timeout(limit, asking).await.map_err(|_| failed("it does not answer".to_owned()))?;
        let answer = answer.map_err(|error| failed(error.to_string()))?;
        let answer: Result<T, String> =
            apimachinery::json::from_slice(&answer).map_err(|_| failed("its answer is unreadable".to_owned()))?;
        answer.map_err(failed)
    }

    /// The report of each of these servers, with its name.
    pub(crate) async fn reports(&self, members: &[Member]) -> Vec<(String, Result<ServerReport, String>)> {
        let asked = members.iter().map(async |member| {
            (member.name.clone(), self.ask(member, &PeerMessage::Report).await.map_err(|error| error.to_string()))
        });
        join_all(asked).await
    }

    /// The inspection of each server, by its name.
    pub(crate) async fn inspections(&self) -> Result<Vec<(String, ServerInspection)>, Error> {
        let members = self.members().await;
        let asked = members
            .iter()
            .map(async |member| Ok((member.name.clone(), self.ask(member, &PeerMessage::Inspect).await?)));
        join_all(asked).await.into_iter().collect()
    }

    /// The keys of each server.
    pub(crate) async fn all_keys(&self) -> Vec<Result<KeySet, Error>> {
        join_all(self.members().await.iter().map(|member| self.ask(member, &PeerMessage::Keys))).await
    }

    pub(crate) async fn catch_up(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let newest = self.all_keys().await.into_iter().flatten().max_by_key(KeySet::generation);
        newest
            .filter(|keys| keys.generation() > self.pki.keys().generation())
            .map_or(Ok(()), |keys| self.install(&keys))
    }
}

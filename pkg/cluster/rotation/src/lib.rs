//! Replaces the certificates, CAs and keys of a running cluster.
//!
//! The server that gets the command leads it: it takes all servers through the steps of a [`pki::KeySet`], and asks the
//! agents to follow. Keys travel over the servers' own connections and never through the store, or an old key and a copy
//! of the disk would reveal the new one. So every server must be up. The keys on the servers are the only state: after an
//! interruption the cluster works as it is, and the same command goes on from there.
//!
//! It must not know HTTP or flags. Start reading at [`Rotations`], then `steps`; `server` is the part of each server,
//! and `status` judges their reports.

mod agents;
pub mod certificate_problems;
mod inspection;
mod key_file;
pub mod node_copies;
pub mod old_tokens;
mod server;
mod status;
mod steps;
mod token;

use std::sync::Arc;

use client::Client;
use component_base::Shutdown;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

pub use inspection::ServerInspection;
use server::PeerMessage;
pub use server::{Certificate, RotationServer, ServerReport};
pub use status::ClusterFinding;
use steps::RotationRun;

/// What an administrator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case")]
pub enum Operation {
    /// New certificates for servers and agents, from the same CAs.
    RotateCertificates,
    /// With `force`, agents that do not follow lose their access.
    RotateAuthorities {
        force: bool,
    },
    RevokeAdmin,
    RotateServiceAccountKey,
    RetireServiceAccountKeys,
    EnableEncryption,
    RotateEncryptionKeys,
}

/// The body of `POST /v1-coracle/keys`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    #[serde(flatten)]
    pub operation: Operation,
    /// By it the caller finds the [`Progress`], whichever server answers its next request.
    #[serde(default)]
    pub id: String,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("another replacement of keys is running on this server")]
    Busy,
    #[error("server {name}: {why}")]
    Server { name: String, why: String },
    #[error("the store of {} still has Secrets in plain text or with an earlier key", .0.join(", "))]
    NotErased(Vec<String>),
    #[error("these nodes have not followed yet: {}; {remedy}", names.join(", "))]
    Agents { names: Vec<String>, remedy: &'static str },
    #[error("Secrets are not encrypted; run `coracle secrets-encrypt enable`")]
    NotEncrypted,
    #[error(
        "the last key in --secrets-encryption-key-file is in use; append a new one to that file on every server first"
    )]
    NoNewKey,
    #[error("the key in use comes from --secrets-encryption-key-file, but this server has no such file")]
    NoKeyFile,
    #[error("these servers do not report the same last key in --secrets-encryption-key-file: {}", .0.join(", "))]
    KeyFileDiffers(Vec<String>),
    #[error(transparent)]
    Keys(#[from] pki::Error),
    #[error(transparent)]
    Store(#[from] storage::StorageError),
    #[error(transparent)]
    Api(#[from] kube::Error),
}

/// The last operation that this server has led.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Progress {
    /// That of the [`Request`].
    pub id: String,
    pub is_running: bool,
    /// The steps that are done.
    pub steps: Vec<String>,
    pub error: Option<String>,
}

/// The response to `GET /v1-coracle/keys`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// By name; the error of a server that does not answer.
    pub servers: Vec<(String, Result<ServerReport, String>)>,
    /// That of the server that answers.
    pub progress: Option<Progress>,
}

impl Report {
    fn all_progress(&self) -> impl Iterator<Item = &Progress> {
        self.servers.iter().filter_map(|(_, server)| server.as_ref().ok()?.progress.as_ref()).chain(&self.progress)
    }

    /// The progress of the request with this ID, on whichever server leads it.
    pub fn progress_of(&self, id: &str) -> Option<&Progress> {
        let of_earlier_version = self.progress.as_ref().filter(|progress| progress.id.is_empty());
        self.all_progress().find(|progress| progress.id == id).or(of_earlier_version)
    }

    /// Whether some server is moving the Secrets to its key file, which no command has asked for.
    pub fn is_adopting_key_file(&self) -> bool {
        self.all_progress().any(|progress| progress.is_running && progress.id == key_file::PROGRESS_ID)
    }

    /// Whether some server leads an operation now.
    fn is_busy(&self) -> bool {
        self.all_progress().any(|progress| progress.is_running)
    }
}

/// Leads operations, one at a time. Clones share it.
#[derive(Clone)]
pub struct Rotations {
    server: Arc<RotationServer>,
}

impl Rotations {
    /// Also answers the other servers from now on.
    pub fn new(server: RotationServer) -> Self {
        let server = Arc::new(server);
        server.storage.answer_with(server.answerer());
        Self { server }
    }

    /// The function that answers the other servers, for a caller that has messages of its own.
    pub fn answerer(&self) -> storage::Answerer {
        self.server.answerer()
    }

    /// Begins an operation. It goes on if the caller disconnects, whose certificate it may revoke.
    pub fn begin(&self, request: Request, admin: Client, shutdown: &Shutdown) -> Result<(), Error> {
        let Request { operation, id } = request;
        let mut progress = self.server.progress.lock();
        if progress.as_ref().is_some_and(|progress| progress.is_running) {
            return Err(Error::Busy);
        }
        *progress = Some(Progress { id, is_running: true, ..Progress::default() });
        let this = self.clone();
        let stop = shutdown.clone();
        shutdown.spawn(async move {
            let done = |step: &str| {
                tracing::info!(?operation, step, "replacing keys");
                this.server.progress.lock().get_or_insert_default().steps.push(step.to_owned());
            };
            let outcome = stop
                .race(async { RotationRun::begin(&this.server, admin, &done).await?.perform(operation).await })
                .await;
            let error = outcome.map_or(Some("the server is stopping".to_owned()), |outcome| {
                outcome.err().map(|error| error.to_string())
            });
            error.iter().for_each(|error| tracing::warn!(?operation, error, "the replacement of keys is not finished"));
            let mut progress = this.server.progress.lock();
            let progress = progress.get_or_insert_default();
            (progress.is_running, progress.error) = (false, error);
        });
        Ok(())
    }

    /// The state of this server alone. It reads no file of the store.
    pub fn own_report(&self) -> ServerReport {
        self.server.report()
    }

    pub fn report(&self) -> BoxFuture<'_, Report> {
        Box::pin(async move {
            // First, so that the servers' reports are at least as new.
            let progress = self.server.progress.lock().clone();
            let members = self.server.members().await;
            let mut report = Report { servers: self.server.reports(&members).await, progress };
            // The command that waits for an operation asks several times a second.
            if !report.is_busy() {
                let inspecting = members.iter().zip(&mut report.servers).map(async |(member, (_, server))| {
                    let Ok(server) = server else { return };
                    server.inspection =
                        Some(self.server.ask(member, &PeerMessage::Inspect).await.map_err(|error| error.to_string()));
                });
                futures::future::join_all(inspecting).await;
            }
            report.servers.sort_by(|a, b| a.0.cmp(&b.0));
            report
        })
    }

    /// For a server with a key file: encrypts the Secrets with its last key as soon as all servers have that key.
    pub fn adopt_key_file(&self, admin: Client, shutdown: &Shutdown) {
        let server = self.server.clone();
        let stop = shutdown.clone();
        shutdown.spawn(async move { stop.race(key_file::adopt(&server, &admin)).await });
    }

    /// Keeps `server/token` valid until shutdown.
    pub fn follow_token(&self, admin: Client, shutdown: &Shutdown) {
        let server = self.server.clone();
        let informers = client::Informers::new(admin, shutdown.clone());
        component_base::task::supervise("server token", shutdown, move || {
            token::follow(server.clone(), informers.clone())
        });
    }

    /// Takes over newer keys of other servers. This one may have got its keys, but not joined yet, when they were replaced.
    pub fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.server.catch_up().await {
                tracing::error!(error = error.to_string(), "cannot use the newer keys of another server");
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_versions_read_each_others_requests() {
        for operation in [Operation::RotateEncryptionKeys, Operation::RotateAuthorities { force: true }] {
            let request = json!(Request { operation, id: "a".to_owned() });
            assert_eq!(serde_json::from_value::<Operation>(request).ok(), Some(operation));
            assert_eq!(
                serde_json::from_value::<Request>(json!(operation)).ok().map(|read| read.operation),
                Some(operation)
            );
        }
    }

    #[test]
    fn the_result_of_an_earlier_command_is_not_taken_for_the_own() {
        let progress = |id: &str, is_running| Some(Progress { id: id.to_owned(), is_running, ..Progress::default() });
        let leading = ServerReport { progress: progress("own", true), ..ServerReport::default() };
        let report = Report { servers: vec![("other".to_owned(), Ok(leading))], progress: progress("earlier", false) };
        assert!(report.progress_of("own").is_some_and(|progress| progress.is_running) && report.is_busy());
        assert!(report.progress_of("lost").is_none());
    }
}

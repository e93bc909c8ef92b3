//! Replaces the certificates, authorities and keys of a running cluster.
//!
//! The server that gets the command leads it: it takes all servers through the steps of a [`pki::KeySet`], and asks the
//! agents to follow. Keys travel over the servers' own connections and never through the store, or an old key and a copy
//! of the disk would reveal the new one. So every server must be up. The keys on the servers are the only state: after an
//! interruption the cluster works as it is, and the same command goes on from there.
//!
//! It must not know HTTP or flags. Start reading at [`Rotations`], then `steps`; `server` is the part of each server,
//! and `status` judges their reports.

mod agents;
mod inspection;
mod server;
mod status;
mod steps;

use std::sync::Arc;

use client::Client;
use component_base::Shutdown;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use inspection::Inspection;
pub use server::{Certificate, Server, ServerReport};
pub use status::Finding;
use steps::Run;

/// What an administrator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case")]
pub enum Operation {
    /// New certificates for servers and agents, from the same authorities.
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
    pub progress: Option<Progress>,
}

/// Leads operations, one at a time. Clones share it.
#[derive(Clone)]
pub struct Rotations {
    server: Arc<Server>,
    progress: Arc<Mutex<Option<Progress>>>,
}

impl Rotations {
    /// Also answers the other servers from now on.
    pub fn new(server: Server) -> Self {
        let server = Arc::new(server);
        server.answer_others();
        Self { server, progress: Arc::default() }
    }

    /// Begins an operation. It goes on if the caller disconnects, whose certificate it may revoke.
    pub fn begin(&self, operation: Operation, admin: Client, shutdown: &Shutdown) -> Result<(), Error> {
        let mut progress = self.progress.lock();
        if progress.as_ref().is_some_and(|progress| progress.is_running) {
            return Err(Error::Busy);
        }
        *progress = Some(Progress { is_running: true, ..Progress::default() });
        let (this, stop) = (self.clone(), shutdown.clone());
        shutdown.spawn(async move {
            let done = |step: &str| {
                tracing::info!(?operation, step, "replacing keys");
                this.progress.lock().get_or_insert_default().steps.push(step.to_owned());
            };
            let outcome =
                stop.race(async { Run::begin(&this.server, admin, &done).await?.perform(operation).await }).await;
            let error = outcome.map_or(Some("the server is stopping".to_owned()), |outcome| {
                outcome.err().map(|error| error.to_string())
            });
            error.iter().for_each(|error| tracing::warn!(?operation, error, "the replacement of keys is not finished"));
            let mut progress = this.progress.lock();
            let progress = progress.get_or_insert_default();
            (progress.is_running, progress.error) = (false, error);
        });
        Ok(())
    }

    pub async fn report(&self) -> Report {
        // First, so that the servers' reports are at least as new.
        let progress = self.progress.lock().clone();
        // The command that waits for an operation asks several times a second.
        let inspects = !progress.as_ref().is_some_and(|progress| progress.is_running);
        Report { servers: self.server.reports(inspects).await, progress }
    }

    /// Takes over newer keys of other servers. This one may have got its keys, but not joined yet, when they were replaced.
    pub async fn catch_up(&self) {
        if let Err(error) = self.server.catch_up().await {
            tracing::error!(error = error.to_string(), "cannot use the newer keys of another server");
        }
    }
}

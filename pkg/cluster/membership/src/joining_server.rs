//! A server joins the others: it gets the keys that all share, opens an empty store, and asks to become a member.

use std::time::Duration;

use futures::future::BoxFuture;
use join::protocol::{MemberRequest, SharedKeys};
use pki::{JoinToken, Pki};
use storage::Storage;
use tokio::time::{Instant, timeout};

use crate::reset;
use crate::server_directory::ServerDirectory;
use crate::start_error::StartError;

/// How long a new member may take to catch up.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);
/// A server that is no member after this long asks again: the cluster may have dropped it, or lost the request with its
/// leader.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a repeated request may take.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a request for membership to the cluster.
pub type RequestMembership = Box<dyn Fn(MemberRequest) -> BoxFuture<'static, Result<(), join::Error>> + Send + Sync>;

/// What the cluster gives a server that it admits.
pub struct ServerAdmission {
    /// The certificate of the servers' CA, PEM.
    pub ca_pem: String,
    pub keys: SharedKeys,
    pub request_membership: RequestMembership,
}

/// A join in progress.
pub struct JoiningServer {
    directory: ServerDirectory,
    request_membership: RequestMembership,
    /// Whether this resumes an interrupted join.
    resumed: bool,
}

impl JoiningServer {
    /// Gets the cluster's keys from `request_keys` and writes them to `directory`, which must hold no data except that of
    /// an interrupted join. Keys without a store are set aside: a power cut leaves them while a server founds a cluster.
    pub async fn begin(
        directory: ServerDirectory,
        token: &str,
        request_keys: impl Future<Output = Result<ServerAdmission, join::Error>>,
    ) -> Result<Self, StartError> {
        let has_other_keys = directory.has_files() && !directory.is_joining();
        if has_other_keys && !directory.lacks_store() {
            return Err(StartError::ForeignKeys(directory.path().to_owned()));
        }
        let ServerAdmission { ca_pem, keys, request_membership } = request_keys.await?;
        if has_other_keys {
            let aside = reset::set_aside(directory.data_dir())?;
            tracing::warn!("this server had keys but no store; {aside}");
        }
        let server = Self { resumed: directory.is_known_to(&ca_pem)?, directory, request_membership };
        if server.resumed {
            tracing::info!("resuming an interrupted join");
        } else {
            server.write_keys(&ca_pem, &keys, token).inspect_err(|_| server.undo())?;
        }
        Ok(server)
    }

    fn write_keys(&self, ca_pem: &str, keys: &SharedKeys, token: &str) -> Result<(), StartError> {
        let secret = JoinToken::parse(token)?.secret;
        self.directory.create(|directory| {
            Pki::write_shared(&directory.join("tls"), &keys.files)?;
            pki::join_token(&directory.join("token"), "server", ca_pem, Some(&secret))?;
            Ok(())
        })
    }

    /// Asks to become a member that others reach at `address`, and waits until the store has caught up.
    pub async fn finish(self, storage: &Storage, address: &str, non_voting: bool) -> Result<(), StartError> {
        let Err(error) = self.become_member(storage, address, non_voting).await else { return Ok(()) };
        // A cluster that was in contact with this member may count on it, unless it has removed it.
        let unknown = storage.cluster_id().is_none() || storage.is_removed();
        storage.shutdown().await;
        if unknown {
            self.undo();
        }
        Err(error)
    }

    async fn become_member(&self, storage: &Storage, address: &str, non_voting: bool) -> Result<(), StartError> {
        let request = MemberRequest { id: storage.node_id(), address: address.to_owned(), non_voting };
        match (self.request_membership)(request.clone()).await {
            Ok(()) => tracing::info!("the cluster accepted this server; catching up"),
            // The cluster may be waiting for this very server.
            Err(error) if storage.cluster_id().is_some() => {
                tracing::info!(error = error.to_string(), "the cluster cannot confirm the membership yet");
            }
            Err(error) => return Err(error.into()),
        }
        let deadline = Instant::now() + CATCH_UP_LIMIT;
        while let Err(error) = storage.ready(REPEAT_INTERVAL).await {
            if storage.is_removed() {
                return Err(StartError::RemovedWhileJoining);
            }
            if Instant::now() >= deadline {
                return Err(StartError::Behind { address: address.to_owned(), cause: error });
            }
            // A member that votes only waits for a leader.
            let votes = storage.members().await.iter().any(|member| member.id == storage.node_id() && member.voter);
            if !votes && let Ok(Err(error)) = timeout(REPEAT_TIMEOUT, (self.request_membership)(request.clone())).await
            {
                tracing::info!(error = error.to_string(), "the repeated request for membership failed");
            }
        }
        Ok(self.directory.complete_join()?)
    }

    /// Call this if the store cannot be opened. Nothing was asked of the cluster yet.
    pub fn give_up(&self) {
        if !self.resumed {
            self.undo();
        }
    }

    fn undo(&self) {
        if let Err(error) = self.directory.clear() {
            tracing::warn!(%error, directory = %self.directory.path().display(), "cannot remove the files of the failed join");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_complete_keys_are_written_and_never_over_others() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let others = Pki::load_or_create(&dir.path().join("others"), &pki::PkiOptions::default()).expect("authorities");
        let begin = async |files: Vec<(String, String)>| {
            let admitted = ServerAdmission {
                ca_pem: others.server_ca().cert_pem(),
                keys: SharedKeys { files },
                request_membership: Box::new(|_| Box::pin(async { Ok(()) })),
            };
            JoiningServer::begin(ServerDirectory::of(dir.path()), "secret", async { Ok(admitted) }).await.map(drop)
        };
        let server = dir.path().join("server");
        begin(Vec::new()).await.expect_err("keys are missing");
        assert!(!server.exists());
        begin(others.shared_files()).await.expect("joining");
        assert!(server.join("tls/peer-ca.key").exists() && server.join("token").exists());
        begin(others.shared_files()).await.expect("joining again");
        ServerDirectory::of(dir.path()).complete_join().expect("completed");
        begin(others.shared_files()).await.expect("keys alone are no obstacle");
        let aside = backup::replaced::places(dir.path()).expect("listed");
        assert!(aside.len() == 1 && aside[0].join("tls/peer-ca.key").exists(), "{aside:?}");

        ServerDirectory::of(dir.path()).complete_join().expect("completed");
        std::os::unix::fs::symlink("/not/mounted", server.join("db")).expect("linked");
        let error = begin(Vec::new()).await.expect_err("it may have a store").to_string();
        assert!(error.contains("holds keys of another cluster"), "{error}");
    }
}

//! Starts to use `--secrets-encryption-key-file` in an existing cluster, once every server has it.

use std::time::Duration;

use client::Client;
use component_base::backoff::Backoff;

use crate::server::RotationServer;
use crate::steps::RotationRun;
use crate::{Error, Progress};

pub(crate) const PROGRESS_ID: &str = "key-file";
const RETRY_FIRST: Duration = Duration::from_secs(1);
/// The last server that starts with the file succeeds at once, so the others need not hurry.
const RETRY_MAX: Duration = Duration::from_secs(300);

pub(crate) async fn adopt(server: &RotationServer, admin: &Client) {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    while !server.pki.keys().relies_on_key_file() {
        if let Err(error) = attempt(server, admin).await
            && client::should_log("key file")
        {
            tracing::warn!(error = error.to_string(), "--secrets-encryption-key-file is not in use yet");
        }
        backoff.wait().await;
    }
}

async fn attempt(server: &RotationServer, admin: &Client) -> Result<(), Error> {
    check_servers(server).await?;

    let running = Progress { id: PROGRESS_ID.to_owned(), is_running: true, ..Progress::default() };
    let earlier = match &mut *server.progress.lock() {
        Some(progress) if progress.is_running => return Err(Error::Busy),
        progress => progress.replace(running),
    };
    let done = |step: &str| tracing::info!(step, "moving the Secrets to --secrets-encryption-key-file");
    let outcome = async { RotationRun::begin(server, admin.clone(), &done).await?.adopt_key_file().await }.await;

    *server.progress.lock() = earlier;
    outcome
}

/// Fails unless all servers have the same last key, and none is replacing keys.
async fn check_servers(server: &RotationServer) -> Result<(), Error> {
    let own = server.pki.newest_own_key()?.ok_or(Error::NoKeyFile)?;
    let mut lacking = Vec::new();
    for (name, report) in server.reports(&server.members().await).await {
        let report = report.unwrap_or_default();
        if report.progress.is_some_and(|progress| progress.is_running) {
            return Err(Error::Server { name, why: "it is replacing keys".to_owned() });
        }
        if report.newest_file_key.as_deref() != Some(own.id()) {
            lacking.push(name);
        }
    }

    if lacking.is_empty() { Ok(()) } else { Err(Error::KeyFileDiffers(lacking)) }
}

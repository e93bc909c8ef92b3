//! The part of a server's start that needs a quorum.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use component_base::task::spawn;
use membership::{removal, wait_for_others};
use storage::{Storage, StorageError};

use crate::context::ServerContext;
use crate::{clients, join_tokens, keys};

/// The pause after a write that failed because the quorum was lost again.
const RETRY: Duration = Duration::from_secs(1);

/// Returns when the API server is ready, however long the other servers take. The process has run since `started`.
pub async fn reach(
    context: &ServerContext,
    server: &apiserver::Server,
    storage: &Storage,
    rotations: &rotation::Rotations,
    started: Instant,
) -> anyhow::Result<()> {
    wait_for_others(storage).await?;
    // Servers that are down delay the answer, so the start waits for it only if a key is missing.
    let rotations = rotations.clone();
    let catching_up = spawn(async move { rotations.catch_up().await });
    if keys::check_secrets(context, storage).is_err() {
        catching_up.await?;
        keys::check_secrets(context, storage)?;
    }
    while let Err(error) = migrations::upgrade_store(storage).await {
        if let StorageError::NoSpace(_) = error {
            // Only a server that runs lets the user make room. Its next start tries again.
            tracing::error!(%error, "cannot migrate the store; restart this server when the store has room");
            break;
        }
        let may_pass = matches!(error, StorageError::Unconfirmed | StorageError::Unavailable(_));
        wait_to_retry(storage, may_pass.then_some(503), error.into()).await?;
    }
    while let Err(error) = server.start().await {
        wait_to_retry(storage, Some(error.code()), anyhow!("{error}")).await?;
    }
    while let Err(error) = join_tokens::publish(clients::admin(server), context).await {
        let code = match error.downcast_ref() {
            Some(kube::Error::Api(status)) => Some(status.code),
            _ => None,
        };
        wait_to_retry(storage, code, error).await?;
    }
    let api = &context.options.api;
    tracing::info!(
        address = %SocketAddr::new(context.options.api_address(), api.https_listen_port),
        kubeconfig = %api.write_kubeconfig.display(),
        seconds = started.elapsed().as_secs_f32(),
        "the API server is ready"
    );
    Ok(())
}

/// Returns `error` unless another attempt may succeed.
async fn wait_to_retry(storage: &Storage, code: Option<u16>, error: anyhow::Error) -> anyhow::Result<()> {
    // A full store drops its history at once, also between a list and its watch.
    if code != Some(410) && (storage.is_alone() || !matches!(code, Some(409 | 503 | 504))) {
        return Err(removal(storage).map_or(error, Into::into));
    }
    if client::should_log("start of the server") {
        tracing::warn!(%error, "the server cannot finish its start yet");
    }
    tokio::time::sleep(RETRY).await;
    Ok(wait_for_others(storage).await?)
}

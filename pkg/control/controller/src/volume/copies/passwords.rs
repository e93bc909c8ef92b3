//! Has the passwords in the bucket encrypted for the present recovery key. A change of the key restarts the controller.

use std::convert::Infallible;
use std::time::Duration;

use client::{Api, Client};
use component_base::backoff::Backoff;
use k8s_openapi::api::core::v1::Secret;
use tokio::sync::Notify;
use volume_api::job::{JobError, JobTransport};
use volume_api::keys;

const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// It looks again after each backup, because a copy of the cluster may have written its own key meanwhile.
pub async fn keep_current(client: &Client, transport: &dyn JobTransport, backed_up: &Notify) -> Infallible {
    loop {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        while let Err(error) = renew(client, transport).await {
            if matches!(error, JobError::Failed(_)) {
                tracing::warn!(%error, "cannot encrypt the passwords of volumes' backups for the recovery key, retrying");
            }
            backoff.wait().await;
        }
        backed_up.notified().await;
    }
}

async fn renew(client: &Client, transport: &dyn JobTransport) -> Result<(), JobError> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), keys::NAMESPACE);
    match secrets.get_opt(keys::SECRET).await.map_err(|error| JobError::Interrupted(error.to_string()))? {
        Some(secret) => transport.renew_passwords(&secret).await,
        None => Ok(()),
    }
}

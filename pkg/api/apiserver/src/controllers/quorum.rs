//! Finds out when this server is cut off from the quorum.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::ApiResult;
use component_base::task::supervise;
use futures::StreamExt as _;
use tokio::time::{sleep, timeout};

use super::endpoints;
use crate::state::ServerState;

/// No event tells that changes have stopped arriving, so the server asks.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure. A question itself waits for a leader.
const RETRY: Duration = Duration::from_millis(100);
/// Longer than the store looks for a leader, so that its error can name the missing servers.
const LIMIT: Duration = Duration::from_secs(6);

pub fn start(server: &Arc<ServerState>) {
    let state = server.clone();
    supervise("majority", &server.shutdown, move || run(state.clone()));
}

async fn run(server: Arc<ServerState>) -> ApiResult<()> {
    loop {
        let cause = match timeout(LIMIT, server.config.registry.catch_up()).await {
            Ok(outcome) => outcome.err().map(|error| error.message().to_owned()),
            Err(_) => Some("the store does not catch up with a leader".to_owned()),
        };
        let is_news = server.readiness.set_cut_off(cause.is_some());
        if let Some(cause) = cause {
            if is_news {
                tracing::warn!(cause, "this server reaches no quorum; it refuses watches and is not ready");
            }
            sleep(RETRY).await;
            continue;
        }
        if is_news {
            tracing::info!("this server reaches a quorum again");
        }
        sleep(INTERVAL).await;
        if server.config.registry.is_alone() {
            // A server that joins renews a Lease.
            endpoints::watch_leases(&server)?.next().await;
        }
    }
}

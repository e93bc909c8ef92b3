//! Keeps the agent's tunnel open, at the server that the agent uses.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::ServerList;
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::http::BoxStream;
use families::PerFamily;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tunnel::{AgentEnd, ServerConnector};

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct TunnelKeeper {
    pub end: AgentEnd,
    pub connector: ServerConnector,
    pub servers: ServerList,
    pub addresses: watch::Receiver<PerFamily<IpAddr>>,
    /// The keeper notifies it of each new tunnel. Servers restart to change their settings, so the cluster info may be
    /// outdated then.
    pub opened: Arc<Notify>,
    pub shutdown: Shutdown,
}

impl TunnelKeeper {
    pub async fn run(mut self) -> Result<(), Infallible> {
        let mut changes = self.servers.changes();
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut replaced = Shutdown::new();

        loop {
            changes.mark_unchanged();
            if let Some(stream) = self.open().await {
                self.opened.notify_one();
                std::mem::take(&mut replaced).trigger();
                let serving = self.end.serve(stream, replaced.clone());
                let serving = self.shutdown.spawn_until_triggered(async move {
                    let outcome = serving.await;
                    tracing::debug!(?outcome, "the tunnel has ended");
                });

                // The connection for heartbeats notices a dead server long before the tunnel does.
                let opened = Instant::now();
                tokio::select! {
                    _ = serving => {}
                    _ = changes.changed() => backoff.reset(),
                    Ok(()) = self.addresses.changed() => backoff.reset(),
                }
                if opened.elapsed() > RETRY_MAX {
                    backoff.reset();
                }
            } else {
                self.end.proceed_unchecked();
            }

            tokio::select! {
                () = backoff.wait() => {}
                _ = changes.changed() => backoff.reset(),
            }
        }
    }

    async fn open(&mut self) -> Option<BoxStream> {
        self.end.begin_opening(self.addresses.borrow_and_update().iter().copied().collect());

        let mut untried = self.servers.order();
        let mut failures = Vec::new();
        // The order changes as soon as the agent has found a server that answers.
        while let Some(server) = self.servers.order().into_iter().find(|server| untried.contains(server)) {
            untried.retain(|other| *other != server);
            match self.connector.open_tunnel(&server).await {
                Ok(stream) => return Some(stream),
                Err(error) => failures.push(format!("{server}: {error}")),
            }
        }

        if self.servers.current().is_some() && client::should_log("no tunnel") {
            tracing::info!(
                tried = failures.join("; "),
                "no server takes a tunnel yet; until one does, logs and exec need the kubelet's port"
            );
        }
        None
    }
}

//! A server whose data is outdated: the cluster has gone on without it, or it has returned from an older disk.

use std::path::Path;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use agent::checked_node::CheckedNode;
use agent::node::LocalNode;
use component_base::Shutdown;
use storage::{OutdatedServer, Storage};

/// A runtime that does not answer must not hide the verdict. The service's next start tries again.
const STOP_LIMIT: Duration = Duration::from_secs(60);
/// How long new pods wait for servers that do not answer. Those may be lost for good.
const MEETING_LIMIT: Duration = Duration::from_secs(10);

/// Lets no pod start before this server has asked all others. One of them may have gone on alone after a reset, and then a
/// quorum of the rest proves nothing. Pods that run are not affected.
pub fn hold_pods_back(node: &LocalNode, storage: &Storage, shutdown: &Shutdown) {
    let (holds_back, storage) = (node.holds_pods_back.clone(), storage.clone());
    holds_back.send_replace(true);
    shutdown.spawn_until_triggered(async move {
        if tokio::time::timeout(MEETING_LIMIT, storage.meet_others()).await.is_err() {
            tracing::info!("not all other servers have answered; starting pods without them");
        }
        holds_back.send_replace(storage.verdict().is_some());
    });
}

/// Fails if the data directory has a verdict, after stopping the pods that would go on with outdated volumes and objects.
pub async fn stand_back(data_dir: &Path, node: Option<&CheckedNode>) -> anyhow::Result<()> {
    let Some(verdict) = membership::recorded_verdict(data_dir)? else { return Ok(()) };
    if let Some(node) = node
        && tokio::time::timeout(STOP_LIMIT, agent::copied_machine::withdraw(&node.kubelet)).await.is_err()
    {
        tracing::error!("cannot stop the pods of this outdated server; run `coracle-killall` to stop them");
    }
    Err(verdict.into())
}

/// A server that got its verdict while it ran has stopped its node by now. So it starts again, to stand back.
pub async fn restart_if_outdated(data_dir: &Path, storage: &Storage) -> anyhow::Result<()> {
    let Some(verdict) = storage.verdict() else { return Ok(()) };
    tokio::select! {
        biased;
        () = membership::keep_verdict(data_dir, &verdict) => host::restart::now(),
        signal = host::service::wait_for_signal() => signal,
    }
}

/// The problem of another server that stands back. Without a leader, the newer server has to take over first.
pub fn problem(server: &OutdatedServer, has_leader: bool) -> Problem {
    let OutdatedServer { name, newer_server } = server;
    let message = format!(
        "server {name}: it has gone back to older data, as after a restore of its disk, and lacks writes that {newer_server} has"
    );
    let remedy = if has_leader {
        format!("Run `coracle machine rejoin` on {name}.")
    } else {
        format!(
            "Run `coracle server --cluster-reset` on {newer_server}, and then `coracle machine rejoin` on each other server. To \
             keep the data of {name} instead, and lose those writes, stop the other servers and run the reset there."
        )
    };
    Problem::new(area::SERVERS, "ServerOutdated", name, message, &remedy)
}

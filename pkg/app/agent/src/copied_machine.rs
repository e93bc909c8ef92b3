//! What an agent does when another machine with the same keys is the node.
//!
//! The refusal lasts until a person ends it. Otherwise the copy would take over, with its outdated volumes, whenever the
//! original restarts.

use std::path::PathBuf;
use std::time::Duration;

use component_base::backoff::Backoff;
use component_base::watcher::PathWatcher;
use component_base::{durable, files};
use tunnel::AgentEnd;
use tunnel::machine::MachineState;

use crate::node::LocalNode;

/// How long a start waits for the servers to compare this machine with others.
const COMPARISON_PATIENCE: Duration = Duration::from_secs(8);
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

pub struct CopyCheck {
    pub end: AgentEnd,
    node: String,
    /// Exists while this machine is refused. It has the node's name and the other machine's address.
    file: PathBuf,
    /// The other machine, if an earlier start has met it.
    earlier_winner: Option<String>,
}

impl CopyCheck {
    pub fn new(node: &LocalNode, has_server: bool) -> std::io::Result<Self> {
        let file = node.data_dir.join("agent/cluster/refused");
        // Only a copy has the file.
        let saved = files::read_text(&file)?.unwrap_or_default();
        let earlier_winner = saved.trim().strip_prefix(&format!("{} ", node.name)).map(str::to_owned);

        let state = match earlier_winner {
            Some(_) => MachineState::Refused,
            None if has_server => MachineState::Starting,
            None => MachineState::Active,
        };
        Ok(Self {
            end: AgentEnd::new(state, node.kubelet_inlet.sender.clone()),
            node: node.name.clone(),
            file,
            earlier_winner,
        })
    }

    /// Returns whether the node may start.
    pub async fn admits(&self) -> bool {
        let mut standing = self.end.standing();
        let decided = standing.wait_for(|standing| standing.claim.state != MachineState::Starting);
        if tokio::time::timeout(COMPARISON_PATIENCE, decided).await.is_err() {
            self.end.proceed_unchecked();
        }
        standing.borrow().claim.state == MachineState::Active
    }

    /// Waits until this machine is refused, and says why. Returns whether the refusal is on the disk.
    pub async fn refusal(&self) -> anyhow::Result<bool> {
        let mut standing = self.end.standing();
        let winner = standing.wait_for(|standing| standing.claim.state == MachineState::Refused).await?.winner.clone();
        let winner =
            winner.map(|machine| machine.to_string()).or_else(|| self.earlier_winner.clone()).unwrap_or_default();

        let saved = durable::write_private(&self.file, format!("{} {winner}\n", self.node).as_bytes());
        if let Err(error) = &saved {
            tracing::warn!(%error, "cannot save the refusal; the next start compares the machines again");
        }
        tracing::error!(
            "this machine is refused as a copy, and stops its pods: the machine at {winner} is the node \
             {}. To add this machine, uninstall Coracle here and join under another name. To let it replace the other \
             one, turn that off and delete {}",
            self.node,
            self.file.display()
        );
        Ok(saved.is_ok())
    }

    /// Waits until somebody deletes the file.
    pub async fn release(&self) -> std::io::Result<()> {
        let watcher = PathWatcher::new([&self.file])?;
        while self.file.try_exists()? {
            watcher.changed().await?;
        }
        Ok(())
    }
}

/// Stops what outlives the node's components: its containers, and the devices that send packets in its name.
pub async fn withdraw(kubelet: &kubelet::Config) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let (devices, pods) = tokio::join!(remove_devices(), kubelet::stop_all_pods(kubelet));
        let Err(error) = pods.map_err(anyhow::Error::from).and(devices) else { break };
        tracing::error!(%error, "cannot take this machine out of service; retrying");
        backoff.wait().await;
    }
    tracing::info!("this machine runs no pods");
}

async fn remove_devices() -> anyhow::Result<()> {
    let netlink = netlink::Netlink::open()?;
    for device in [overlay::DEVICE, overlay::DEVICE_V6, overlay::DEVICE_WIREGUARD] {
        netlink.delete(device).await?;
    }
    Ok(())
}

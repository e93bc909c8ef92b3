//! What a node must remember beside the Nodes, for a start without servers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use component_base::files;
use serde::{Deserialize, Serialize};

use crate::Backend;
use crate::key::PublicKey;
use crate::private_file::write_private;
use crate::transport::Transport;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct SavedOverlay {
    /// The backend that the process was started with. A later order outdates it.
    pub configured: Backend,
    pub transport: Transport,
    /// The addresses from which peers have answered. A rebooted server has no other way to reach those behind NAT.
    pub endpoints: BTreeMap<PublicKey, SocketAddr>,
}

impl SavedOverlay {
    pub fn file(agent_dir: &Path) -> PathBuf {
        agent_dir.join("last-known/pod-network.json")
    }

    pub fn read(agent_dir: &Path) -> Option<Self> {
        let file = Self::file(agent_dir);
        apimachinery::json::from_slice(&files::or_problem(&file, std::fs::read(&file))?).ok()
    }

    /// A full disk must not stop the network, so this only logs a failure. Returns whether the file is written.
    pub async fn write(&self, agent_dir: &Path) -> bool {
        let written = write_private(Self::file(agent_dir), serde_json::to_vec(self).unwrap_or_default()).await;
        if let Err(error) = &written
            && client::should_log("saving the pod network")
        {
            tracing::warn!(%error, "cannot save the pod network's state for a start without servers");
        }
        written.is_ok()
    }
}

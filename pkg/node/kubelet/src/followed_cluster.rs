//! The ID of the cluster that this node follows. A restored cluster has the keys of its original, so only the ID tells the
//! two apart.
//!
//! Each use asks the node's own server, so the ID is never stale.

use std::time::{Duration, Instant};

use client::Client;
use futures::future::BoxFuture;
use kubelet_base::failures::within;
use parking_lot::Mutex;

const REQUEST_LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// As `coracle snapshot lines` prints it.
    pub id: String,
    /// The cluster has begun with a restore or a reset.
    pub is_restored: bool,
}

/// Asks a server for its cluster. A server without the admin API names none.
pub type AskCluster = fn(Client) -> BoxFuture<'static, kube::Result<Option<ClusterIdentity>>>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClusterError {
    #[error("the node cannot ask its server for the cluster's ID: {}", client::raw::root_cause(.0))]
    Unknown(#[from] kube::Error),
    #[error("the request comes from the cluster {sender}, but the node follows {followed}")]
    Other { sender: String, followed: String },
}

pub(crate) struct FollowedCluster {
    server: Option<(Client, AskCluster)>,
    /// The last answer, and the time at which it came first.
    last: Mutex<Option<(ClusterIdentity, Instant)>>,
}

impl FollowedCluster {
    pub fn new(server: Option<(Client, AskCluster)>) -> Self {
        Self { server, last: Mutex::default() }
    }

    /// The cluster, and for how long this process has followed it at least.
    pub async fn with_age(&self) -> Result<Option<(ClusterIdentity, Duration)>, ClusterError> {
        let Some((client, ask)) = &self.server else { return Ok(None) };
        let Some(cluster) = within(REQUEST_LIMIT, ask(client.clone())).await? else { return Ok(None) };

        let mut last = self.last.lock();
        last.take_if(|(known, _)| known.id != cluster.id);
        let (_, since) = last.get_or_insert_with(|| (cluster.clone(), Instant::now()));
        Ok(Some((cluster, since.elapsed())))
    }

    pub async fn id(&self) -> Result<Option<String>, ClusterError> {
        Ok(self.with_age().await?.map(|(cluster, _)| cluster.id))
    }

    /// Fails unless the node follows the cluster with this ID.
    pub async fn check(&self, sender: &str) -> Result<(), ClusterError> {
        match self.id().await? {
            Some(followed) if followed == sender => Ok(()),
            followed => Err(ClusterError::Other {
                sender: sender.to_owned(),
                followed: followed.unwrap_or_else(|| "another".to_owned()),
            }),
        }
    }
}

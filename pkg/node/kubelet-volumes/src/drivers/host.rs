//! The node that CSI drivers run on.

use std::path::PathBuf;
use std::sync::Arc;

use client::{Client, Informers};

use super::RegisteredDrivers;

/// The node's drivers, and the facts that their registration and their volumes need.
#[derive(Clone)]
pub struct CsiHost {
    pub node_name: String,
    /// The kubelet's directory.
    pub root_dir: PathBuf,
    /// `None` on a node without an API server.
    pub client: Option<Client>,
    pub informers: Option<Informers>,
    pub drivers: Arc<RegisteredDrivers>,
}

//! The CSI drivers on this node. A driver registers with a socket in `plugins_registry`, and is listed in the node's
//! CSINode as long as the socket exists.

pub mod csi_driver;
mod host;
mod in_use;
pub mod node_object;
pub mod usual_directory;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use csi::{Capabilities, NodeServiceClient};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::in_use::InUse;
use self::usual_directory::KubeletDirView;

pub use host::CsiHost;

const UNSTAGE_RETRY: Duration = Duration::from_secs(4);

/// A registered driver.
#[derive(Debug)]
pub struct RegisteredDriver {
    pub node: NodeServiceClient,
    pub capabilities: Capabilities,
    view: KubeletDirView,
    /// The socket that registered the driver.
    registration: PathBuf,
}

impl RegisteredDriver {
    /// A path on this node as the driver sees it.
    pub fn path(&self, path: &Path) -> String {
        self.view.path(path)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("driver name {0} not found in the list of registered CSI drivers")]
pub struct UnknownDriver(String);

/// All registered drivers.
#[derive(Debug, Default)]
pub struct RegisteredDrivers {
    by_name: Mutex<BTreeMap<String, Arc<RegisteredDriver>>>,
    /// Tracks what the API server knows about their volumes.
    pub in_use: InUse,
    unstaging_failed: Notify,
    limits_doubted: Notify,
}

impl RegisteredDrivers {
    pub fn get(&self, name: &str) -> Result<Arc<RegisteredDriver>, UnknownDriver> {
        self.by_name.lock().get(name).cloned().ok_or_else(|| UnknownDriver(name.to_owned()))
    }

    /// Has the volumes that no pod uses unstaged later.
    pub fn retry_unstaging(&self) {
        self.unstaging_failed.notify_one();
    }

    /// Waits until it is time to repeat failed calls that unstage volumes, and returns the names of all drivers.
    pub async fn unstaging_due(&self) -> Vec<String> {
        self.unstaging_failed.notified().await;
        tokio::time::sleep(UNSTAGE_RETRY).await;
        self.by_name.lock().keys().cloned().collect()
    }

    /// Has the drivers report again how many volumes the node can take.
    pub fn recount(&self) {
        self.limits_doubted.notify_waiters();
    }

    fn add(&self, name: &str, driver: RegisteredDriver) {
        self.by_name.lock().insert(name.to_owned(), Arc::new(driver));
    }

    /// Removes the driver registered by this socket and returns its name. A driver that has since registered with
    /// another socket stays.
    fn remove(&self, registration: &Path) -> Option<String> {
        let mut drivers = self.by_name.lock();
        let name = drivers.iter().find(|(_, driver)| driver.registration == *registration)?.0.clone();
        drivers.remove(&name);
        Some(name)
    }
}

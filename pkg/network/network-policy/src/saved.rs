//! The policies and their peers on disk. With them, pods that start after a reboot are restricted before a server answers.

use std::io;
use std::path::Path;
use std::sync::Arc;

use apimachinery::json;
use component_base::durable;
use component_base::task::spawn_blocking;
use component_helpers::ingress_classes::AbsentController;
use component_helpers::namespaces::Namespace;
use serde::{Deserialize, Serialize};

use crate::cluster_policy::ClusterNetworkPolicy;
use crate::types::{NetworkPolicy, Pod};

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SavedPolicies {
    pub policies: Vec<NetworkPolicy>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cluster_policies: Vec<ClusterNetworkPolicy>,
    pub namespaces: Vec<Namespace>,
    /// The pods that the policies name.
    pub pods: Vec<Pod>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub absent_controllers: Vec<AbsentController>,
}

/// Writes the file so that a power cut leaves the old or the new contents.
pub async fn write(path: &Path, saved: &SavedPolicies) -> io::Result<()> {
    let path = path.to_owned();
    let bytes = serde_json::to_vec(saved)?;
    spawn_blocking(move || durable::write_private(&path, &bytes)).await?.map_err(io::Error::other)
}

/// Returns nothing if there is no readable file: then no policy was known.
pub fn read(path: &Path) -> SavedPolicies {
    let Ok(bytes) = std::fs::read(path) else { return SavedPolicies::default() };
    json::from_slice(&bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, path = %path.display(), "cannot read the saved network policies; waiting for a server");
        SavedPolicies::default()
    })
}

/// Copies objects out of their cache.
pub fn copies<T: Clone>(objects: &[Arc<T>]) -> Vec<T> {
    objects.iter().map(|object| T::clone(object)).collect()
}

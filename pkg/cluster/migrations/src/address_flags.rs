//! The flags that a machine has had since before they got the side effects of k3s, in 0.4.0.

use std::net::IpAddr;
use std::path::Path;

use component_base::durable;
use serde::{Deserialize, Serialize};

use crate::error::DirectoryError;

const FILE: &str = "address-flags.json";

/// A flag that still has this value has no side effects, so that an upgrade changes no address. Most machines have no
/// values here.
#[derive(Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct InertAddressFlags {
    pub flannel_iface: Option<String>,
    pub node_external_ip: Vec<IpAddr>,
    pub advertise_address: Option<IpAddr>,
}

impl InertAddressFlags {
    /// A new machine has none. Nor does a user who may not look into the directory: [`crate::check`] reports that.
    pub fn read(data_dir: &Path) -> Result<Self, DirectoryError> {
        let path = data_dir.join(FILE);
        if !path.exists() {
            return Ok(Self::default());
        }
        let bytes = std::fs::read(&path).map_err(|cause| DirectoryError::Unreadable { path: path.clone(), cause })?;
        apimachinery::json::from_slice(&bytes).map_err(|error| DirectoryError::damaged(path, &error))
    }
}

/// Records the flags, unless 0.4.0 or a later release has done that. A new machine gets the file too, because 0.6.0 would
/// record its flags otherwise.
pub(crate) fn pin(data_dir: &Path, flags: &InertAddressFlags) -> Result<(), DirectoryError> {
    let path = data_dir.join(FILE);
    if !path.exists() {
        durable::write_private(&path, serde_json::json!(flags).to_string().as_bytes())?;
    }
    Ok(())
}

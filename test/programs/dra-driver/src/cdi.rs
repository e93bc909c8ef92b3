//! The file that tells the container runtime what comes with the devices of a claim.

use std::path::PathBuf;

use k8s_openapi::api::resource::v1::DeviceRequestAllocationResult;
use serde_json::json;

use crate::NAME;

const DIRECTORY: &str = "/var/run/cdi";

fn path(uid: &str) -> PathBuf {
    PathBuf::from(DIRECTORY).join(format!("{NAME}-{uid}.json"))
}

/// The name of a device for the runtime. It has the claim in it, so that each file has its own.
pub fn id(uid: &str, device: &str) -> String {
    format!("{NAME}/device={uid}-{device}")
}

pub fn write(uid: &str, results: &[DeviceRequestAllocationResult]) -> std::io::Result<()> {
    let device = |result: &DeviceRequestAllocationResult| {
        let name = &result.device;
        let request = &result.request;
        json!({"name": format!("{uid}-{name}"), "containerEdits": {
            "env": [format!("DEVICE_{request}={name}")],
            "deviceNodes": [{"path": format!("/dev/{name}"), "hostPath": "/dev/zero", "permissions": "r"}],
        }})
    };
    let devices: Vec<_> = results.iter().map(device).collect();
    let spec = json!({"cdiVersion": "0.5.0", "kind": format!("{NAME}/device"), "devices": devices});
    std::fs::create_dir_all(DIRECTORY)?;
    let new = path(uid).with_extension("new");
    std::fs::write(&new, spec.to_string())?;
    std::fs::rename(new, path(uid))
}

pub fn remove(uid: &str) -> std::io::Result<()> {
    match std::fs::remove_file(path(uid)) {
        // An earlier call removed it, but its response was lost.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

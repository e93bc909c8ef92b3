//! Names that Kubernetes derives for CSI volumes. Nodes and controllers find each other's objects by them.

use sha2::{Digest as _, Sha256};

/// The name of the VolumeAttachment of a volume on a node.
pub fn attachment(driver: &str, handle: &str, node: &str) -> String {
    format!("csi-{}", hex::encode(Sha256::digest(format!("{handle}{driver}{node}"))))
}

/// The name of a volume in a Node's status.
pub fn in_use(driver: &str, handle: &str) -> String {
    format!("kubernetes.io/csi/{driver}^{handle}")
}

/// The VolumeAttachment on `node` for a volume named in the Node's status. `None` if it is not a CSI volume.
pub fn attachment_of(in_use: &str, node: &str) -> Option<String> {
    let (driver, handle) = in_use.strip_prefix("kubernetes.io/csi/")?.split_once('^')?;
    Some(attachment(driver, handle, node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_upstreams() {
        let hash = "2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae";
        assert_eq!(attachment("o", "f", "o"), format!("csi-{hash}"));
        assert_eq!(in_use("d.example", "h"), "kubernetes.io/csi/d.example^h");
        for handle in ["h", "a^b/c"] {
            let found = attachment_of(&in_use("d.example", handle), "n");
            assert_eq!(found, Some(attachment("d.example", handle, "n")));
        }
        assert_eq!(attachment_of("kubernetes.io/iscsi/x", "n"), None);
    }
}

//! The memory that pods leave to a server whose settings reserve nothing.
//!
//! A node that has run without this reservation never gets it, because its pods may not fit into the rest.

use std::path::Path;

use component_base::durable;

const BYTES_MAX: i64 = 512 << 20;
/// This file shows that the node has had the reservation since its first start.
const MARKER: &str = "agent/reserves-memory";

/// Returns the reserved bytes. Call it before the kubelet's first start.
pub fn reserve(data_dir: &Path, capacity: i64) -> anyhow::Result<i64> {
    let marker = data_dir.join(MARKER);
    if !marker.exists() {
        if data_dir.join("agent/kubelet").exists() {
            tracing::info!("pods may use all memory of this server; to keep some for it, set --kube-reserved");
            return Ok(0);
        }
        std::fs::create_dir_all(data_dir.join("agent"))?;
        durable::write_private(&marker, b"")?;
    }

    let tenth_in_mib = (capacity / 10) >> 20;
    Ok((tenth_in_mib << 20).min(BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_server_keeps_its_reservation_and_an_upgraded_one_gets_none() {
        let [new, upgraded] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        assert_eq!(reserve(new.path(), 2 << 30).unwrap(), 204 << 20);

        for (data_dir, expected) in [(new, BYTES_MAX), (upgraded, 0)] {
            std::fs::create_dir_all(data_dir.path().join("agent/kubelet")).unwrap();
            assert_eq!(reserve(data_dir.path(), 64 << 30).unwrap(), expected);
        }
    }
}

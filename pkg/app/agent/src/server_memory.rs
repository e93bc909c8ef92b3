//! The memory that pods leave to a server whose settings reserve nothing.

use std::path::Path;

const BYTES_MAX: i64 = 512 << 20;
/// The system, Coracle and containerd need about half of this, and their code the rest. With less, the kernel would drop that
/// code and read it again and again, long before the pods meet their limit.
const BYTES_MIN: i64 = 192 << 20;

pub fn reserved_bytes(data_dir: &Path, capacity: i64) -> i64 {
    if data_dir.join(migrations::NO_RESERVED_MEMORY).exists() {
        tracing::info!("pods may use all memory of this server; to keep some for it, set --kube-reserved");
        return 0;
    }

    // The smallest machines must still have room for a pod.
    let bytes = (capacity / 10).clamp(BYTES_MIN, BYTES_MAX).min(capacity / 5 * 2);
    bytes >> 20 << 20
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_keeps_a_tenth_within_limits_unless_its_directory_says_otherwise() {
        let root = tempfile::tempdir().unwrap();
        let in_mib = |capacity: i64| reserved_bytes(root.path(), capacity << 20) >> 20;
        assert_eq!([464, 1024, 2048, 65_536].map(in_mib), [185, 192, 204, 512]);

        std::fs::create_dir(root.path().join("agent")).unwrap();
        std::fs::write(root.path().join(migrations::NO_RESERVED_MEMORY), "").unwrap();
        assert_eq!(reserved_bytes(root.path(), 64 << 30), 0);
    }
}

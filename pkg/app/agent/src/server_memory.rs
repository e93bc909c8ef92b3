//! The memory that pods leave to a server whose settings reserve nothing.

use std::path::Path;

const BYTES_MAX: i64 = 512 << 20;

pub fn reserved_bytes(data_dir: &Path, capacity: i64) -> i64 {
    if data_dir.join(migrations::NO_RESERVED_MEMORY).exists() {
        tracing::info!("pods may use all memory of this server; to keep some for it, set --kube-reserved");
        return 0;
    }

    let tenth_in_mib = (capacity / 10) >> 20;
    (tenth_in_mib << 20).min(BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_keeps_a_tenth_up_to_a_limit_unless_its_directory_says_otherwise() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!([2 << 30, 64 << 30].map(|capacity| reserved_bytes(root.path(), capacity)), [204 << 20, BYTES_MAX]);

        std::fs::create_dir(root.path().join("agent")).unwrap();
        std::fs::write(root.path().join(migrations::NO_RESERVED_MEMORY), "").unwrap();
        assert_eq!(reserved_bytes(root.path(), 64 << 30), 0);
    }
}

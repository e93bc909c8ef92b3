//! The hash in names that outlive the process.

/// 32-bit FNV-1a, as in Go's `hash/fnv`. The crate `fnv` has only the 64-bit form.
pub fn fnv32a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    #[test]
    fn known_values() {
        assert_eq!([super::fnv32a(b""), super::fnv32a(b"foobar")], [0x811c_9dc5, 0xbf9c_f968]);
    }
}

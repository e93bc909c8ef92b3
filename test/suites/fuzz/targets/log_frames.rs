//! A segment of the Raft log, read as `coracle store verify` and a start read it. Checksums are mended first.
#![no_main]

const HEADER: usize = 32;
const FORMAT: &str = "coracle-store 2 dc934f71dfa5c1ed 0bea5fc255b89293 crc32:72e23e8e\n";

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let (mut segment, mut at) = (input.to_vec(), 0);
    while let Some(&[a, b, c, d]) = segment.get(at + 8..at + 12) {
        let end = at + HEADER + u32::from_le_bytes([a, b, c, d]) as usize;
        let Some(checksum) = segment.get(at + 8..end).map(crc32fast::hash) else { break };
        segment[at + 4..at + 8].copy_from_slice(&checksum.to_le_bytes());
        at = end.next_multiple_of(8);
    }
    let directory = tempfile::tempdir_in("/dev/shm").expect("a directory in memory");
    std::fs::write(directory.path().join("FORMAT"), FORMAT).expect("room for a file");
    std::fs::write(directory.path().join("0000000000000001.log"), segment).expect("room for a file");
    let threads = || std::fs::read_dir("/proc/self/task").map_or(0, Iterator::count);
    let before = threads();
    raft::verify(directory.path()).expect("problems are reported, and are no errors");
    // An open log prepares its next segment in the background. Those of many inputs would add up.
    while threads() > before {
        std::thread::yield_now();
    }
});

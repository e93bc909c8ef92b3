//! A snapshot file: as it is, and as frames of kind, length (two bytes) and contents, which are packed properly.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let start = b"coracle-snapshot\x01\0\0\0";
    let _ = backup::archive::read(&[start, input].concat()[..]);
    let (mut file, mut rest) = (start.to_vec(), input);
    while let [kind, low, high, more @ ..] = rest {
        let (contents, after) = more.split_at(more.len().min(u16::from_le_bytes([*low, *high]).into()));
        let stored = zstd::bulk::compress(contents, 1).expect("any bytes can be compressed");
        let head =
            [&[*kind][..], &(contents.len() as u32).to_le_bytes(), &(stored.len() as u32).to_le_bytes()].concat();
        let checksum = crc32fast::hash(&[&head[..], &stored].concat()).to_le_bytes();
        file.extend([&head[..], &checksum, &stored].concat());
        rest = after;
    }
    let _ = backup::archive::read(&file[..]);
});

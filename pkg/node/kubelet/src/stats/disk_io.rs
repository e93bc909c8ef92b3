//! The reads and writes of a control group, by disk.

use std::collections::BTreeMap;
use std::path::Path;

/// Name and help, in the order of the counts.
pub const FAMILIES: [(&str, &str); 4] = [
    ("container_fs_reads_bytes_total", "Bytes read"),
    ("container_fs_writes_bytes_total", "Bytes written"),
    ("container_fs_reads_total", "Reads"),
    ("container_fs_writes_total", "Writes"),
];

pub type ByDevice = BTreeMap<String, [u64; 4]>;

/// The counts of the group below `root`, by the path of the device.
pub fn read(root: &Path, group: &str) -> ByDevice {
    let text = |directory: &Path, file: &str| {
        std::fs::read_to_string(directory.join(group.trim_start_matches('/')).join(file)).unwrap_or_default()
    };
    if group.is_empty() {
        return ByDevice::new();
    }
    let old = |file: &str| text(&root.join("blkio"), &format!("blkio.throttle.{file}"));
    let counts = parse(&text(root, "io.stat"), [&old("io_service_bytes"), &old("io_serviced")]);
    counts.into_iter().map(|(number, counts)| (device_path(&number).unwrap_or(number), counts)).collect()
}

/// Takes the file of version 2, and those of version 1 with bytes and with operations.
fn parse(unified: &str, old: [&str; 2]) -> ByDevice {
    let mut all = ByDevice::new();
    let mut put = |device: &str, column: Option<usize>, value: &str| {
        if let Some((column, value)) = column.zip(value.parse().ok()) {
            all.entry(device.to_owned()).or_default()[column] = value;
        }
    };
    for (device, fields) in unified.lines().filter_map(|line| line.split_once(' ')) {
        for (name, value) in fields.split(' ').filter_map(|field| field.split_once('=')) {
            put(device, ["rbytes", "wbytes", "rios", "wios"].iter().position(|known| *known == name), value);
        }
    }
    for (first, text) in [0, 2].into_iter().zip(old) {
        for line in text.lines() {
            let [device, name, value] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
            put(device, ["Read", "Write"].iter().position(|known| *known == name).map(|at| first + at), value);
        }
    }
    all
}

pub fn device_path(number: &str) -> Option<String> {
    let facts = std::fs::read_to_string(format!("/sys/dev/block/{number}/uevent")).ok()?;
    facts.lines().find_map(|line| line.strip_prefix("DEVNAME=")).map(|name| format!("/dev/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_give_the_same_counts() {
        let expected = ByDevice::from([("8:0".to_owned(), [4096, 512, 2, 1])]);
        assert_eq!(parse("8:0 rbytes=4096 wbytes=512 rios=2 wios=1 dbytes=9 dios=9\n", ["", ""]), expected);
        let old = ["8:0 Read 4096\n8:0 Write 512\n8:0 Sync 7\nTotal 4608\n", "8:0 Read 2\n8:0 Write 1\nTotal 3\n"];
        assert_eq!(parse("", old), expected);
    }
}

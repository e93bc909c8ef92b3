//! Limits in the format of the kernel's files.

use super::CgroupLimits;

/// (controller, file, content)
pub fn v1(limits: &CgroupLimits) -> Vec<(&'static str, &'static str, String)> {
    let mut files = Vec::new();
    files.extend(limits.cpu_shares.map(|v| ("cpu", "cpu.shares", v.to_string())));
    if let Some((quota, period)) = limits.cpu_quota {
        files.push(("cpu", "cpu.cfs_period_us", period.to_string()));
        files.push(("cpu", "cpu.cfs_quota_us", quota.to_string()));
    }
    files.extend(limits.memory.map(|v| ("memory", "memory.limit_in_bytes", v.to_string())));
    files.extend(limits.pids.map(|v| ("pids", "pids.max", v.to_string())));
    files
}

/// (file, content)
pub fn v2(limits: &CgroupLimits) -> Vec<(&'static str, String)> {
    let mut files = Vec::new();
    files.extend(limits.cpu_shares.map(|v| ("cpu.weight", cpu_weight(v).to_string())));
    files.extend(limits.cpu_quota.map(|(quota, period)| ("cpu.max", format!("{quota} {period}"))));
    files.extend(limits.memory.map(|v| ("memory.max", v.to_string())));
    files.extend(limits.pids.map(|v| ("pids.max", v.to_string())));
    files
}

/// The reverse of [`cpu_weight`].
pub fn cpu_shares(weight: u64) -> u64 {
    2 + weight.saturating_sub(1) * 262_142 / 9999
}

/// Maps shares 2..262144 to weight 1..10000, like container runtimes do.
pub fn cpu_weight(shares: i64) -> i64 {
    1 + ((shares - 2) * 9999) / 262_142
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_formats_of_both_versions() {
        let limits = CgroupLimits {
            cpu_shares: Some(1024),
            cpu_quota: Some((50_000, 100_000)),
            memory: Some(1 << 20),
            pids: Some(9),
        };
        let expected =
            [("cpu.weight", "39"), ("cpu.max", "50000 100000"), ("memory.max", "1048576"), ("pids.max", "9")];
        assert_eq!(v2(&limits), expected.map(|(f, v)| (f, v.to_owned())));
        let names: Vec<&str> = v1(&limits).iter().map(|(_, f, _)| *f).collect();
        assert_eq!(names, ["cpu.shares", "cpu.cfs_period_us", "cpu.cfs_quota_us", "memory.limit_in_bytes", "pids.max"]);
        assert_eq!((cpu_weight(2), cpu_weight(262_144)), (1, 10_000));
    }
}

//! Sets of CPUs in the kernel's notation: `0-3,8`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The kernel's own limit is 8192.
const CPUS_MAX: u32 = 1 << 16;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a list of CPUs such as 0-1,4")]
pub struct CpuSetError;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CpuSet(BTreeSet<u32>);

impl CpuSet {
    /// The CPUs of this machine.
    pub fn online() -> Self {
        Self::read("/sys/devices/system/cpu/online")
    }

    /// The set in a file of the kernel; empty if there is none.
    pub fn read(path: &str) -> Self {
        std::fs::read_to_string(path).ok().and_then(|text| text.parse().ok()).unwrap_or_default()
    }

    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self(&self.0 - &other.0)
    }
}

impl std::ops::Deref for CpuSet {
    type Target = BTreeSet<u32>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl FromIterator<u32> for CpuSet {
    fn from_iter<I: IntoIterator<Item = u32>>(cpus: I) -> Self {
        Self(cpus.into_iter().collect())
    }
}

impl Extend<u32> for CpuSet {
    fn extend<I: IntoIterator<Item = u32>>(&mut self, cpus: I) {
        self.0.extend(cpus);
    }
}

impl FromStr for CpuSet {
    type Err = CpuSetError;

    fn from_str(text: &str) -> Result<Self, CpuSetError> {
        let number = |text: &str| text.trim().parse::<u32>().ok().filter(|cpu| *cpu < CPUS_MAX).ok_or(CpuSetError);
        let mut all = Self::default();
        for part in text.trim().split(',').filter(|part| !part.is_empty()) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let range = number(first)?..=number(last)?;
            if range.is_empty() {
                return Err(CpuSetError);
            }
            all.extend(range);
        }
        Ok(all)
    }
}

impl fmt::Display for CpuSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cpus: Vec<u32> = self.iter().copied().collect();
        let ranges = cpus.chunk_by(|cpu, next| cpu + 1 == *next).map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run.iter().map(ToString::to_string).collect(),
        });
        out.write_str(&ranges.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_read_and_written_as_by_the_kernel() {
        for (text, count, written) in [("0-3,8\n", 5, "0-3,8"), ("0", 1, "0"), ("3,1,2", 3, "1-3"), ("", 0, "")] {
            let set: CpuSet = text.parse().expect("a set");
            assert_eq!((set.len(), set.to_string().as_str()), (count, written));
        }
        for wrong in ["a", "3-1", "0-4294967295", "-1"] {
            assert_eq!(wrong.parse::<CpuSet>(), Err(CpuSetError), "{wrong}");
        }
    }
}

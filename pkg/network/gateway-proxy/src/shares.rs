//! Divides requests by weights.

use std::sync::atomic::{AtomicU32, Ordering};

/// Returns a number below `total`, each equally often. Successive numbers are far apart, so that already a few requests
/// are distributed as wanted. `turn` counts the calls.
pub fn part_of(turn: &AtomicU32, total: u32) -> Option<u32> {
    /// 2³² divided by the golden ratio.
    const STEP: u32 = 0x9e37_79b9;
    let turn = turn.fetch_add(1, Ordering::Relaxed).wrapping_mul(STEP);
    let place = (u64::from(turn) * u64::from(total)) >> 32;
    u32::try_from(place).ok().filter(|_| total > 0)
}

//! Chooses the first revision of a cluster that starts from older data.
//!
//! The old cluster may have used revisions after that data was saved. They must not be used again, or a client would
//! confuse the two histories. So revisions follow the clock: 100,000 for each second since 1970. No store writes that
//! fast for long, so all revisions used before now are lower, even if the same snapshot is restored repeatedly. A fixed
//! step, as etcd's tools use it, would repeat revisions then. Clients that store revisions as floating point keep them
//! exact until the year 4,800.
//!
//! If the clock is behind the revision, 10^9 are added, which is 19 hours of writing at full speed.

const PER_SECOND: u64 = 100_000;
/// Added if the clock is wrong.
const JUMP: u64 = 1_000_000_000;

/// Returns the first revision after `revision`, at the Unix time `now` in seconds.
pub fn after(revision: u64, now: u64) -> u64 {
    let by_clock = now.saturating_mul(PER_SECOND);
    if by_clock > revision { by_clock } else { revision.saturating_add(JUMP) }
}

/// The approximate Unix time of the restore after which a cluster had this revision. `None` if it was never restored.
pub fn time_of(revision: u64) -> Option<u64> {
    // No cluster gets this far by writing: it is the first revision of a restore in 1973.
    const RESTORED_MIN: u64 = 100_000_000 * PER_SECOND;
    (revision >= RESTORED_MIN).then_some(revision / PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_795_000_000;

    #[test]
    fn revisions_continue_beyond_all_used_ones() {
        let cases = [
            ("a first restore", 5_000, NOW, NOW * PER_SECOND),
            ("of what was restored an hour ago", (NOW - 3600) * PER_SECOND + 77, NOW, NOW * PER_SECOND),
            ("the clock was reset", 5_000, 0, 5_000 + JUMP),
            ("the clock was ahead at an earlier restore", NOW * PER_SECOND + 1, NOW, NOW * PER_SECOND + 1 + JUMP),
        ];
        for (what, revision, now, expected) in cases {
            assert_eq!(after(revision, now), expected, "{what}");
        }
    }

    #[test]
    fn restoring_a_snapshot_twice_repeats_no_revision() {
        let first = after(5_000, NOW);
        // Ten seconds at twice the highest write rate that was measured.
        let given_out = first + 10 * 30_000;
        assert!(after(5_000, NOW + 10) > given_out);
    }
}

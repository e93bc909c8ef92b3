//! How large a state fits into a member's memory.

use std::path::Path;

use crate::checkpoint;
use crate::overlay::OverlayDisk;

/// What a server needs besides the state: its loops, its node and the requests in flight.
const BASE_BYTES: u64 = 96 << 20;
/// No server starts with less than this beside the state.
const START_BYTES: u64 = 32 << 20;

/// Shares of the memory in percent: from `SHORT` on the state stops growing, until the process is below `PLENTY` again. Its
/// limit then stays where it is, so that deletions reach it, unless the process grows on to `CRITICAL`.
const PLENTY: u64 = 60;
const SHORT: u64 = 70;
const CRITICAL: u64 = 80;

/// The memory of a machine or, if that is less, of the server's control group.
#[derive(Clone, Copy, Debug)]
pub struct MemberMemory {
    pub bytes: u64,
    pub swap_bytes: u64,
    /// Measures what this process holds, without files that the kernel can read again.
    pub used_bytes: fn() -> Option<u64>,
}

impl MemberMemory {
    /// The state gets half of what is left, because caches, lists and a catch-up copy parts of it.
    pub fn capacity(self) -> u64 {
        (self.bytes.saturating_sub(BASE_BYTES) / 2).max(self.bytes / 8)
    }

    /// The capacity by what the process really holds, because caches make some kinds much heavier than others. `present` is
    /// the last result. A state below a quarter of the estimate is not the cause of a shortage.
    pub(crate) fn measured_capacity(self, present: u64, weight: u64) -> u64 {
        let (estimate, floor) = (self.capacity(), self.capacity() / 4);
        if weight <= floor && present == estimate {
            return estimate;
        }
        match (self.used_bytes)().unwrap_or(0) * 100 / self.bytes.max(1) {
            ..PLENTY => estimate,
            PLENTY..SHORT => present,
            SHORT..CRITICAL if present < estimate => present,
            _ => present.min(weight.max(floor)),
        }
    }

    /// The size of the state in `directory`, if loading it would certainly end the process. This writes nothing.
    pub(crate) fn find_excess(self, directory: &Path) -> Option<u64> {
        let room = (self.bytes + self.swap_bytes).saturating_sub(START_BYTES);
        // The file is larger than its state, so most starts need no count.
        directory.join(checkpoint::FILE).metadata().ok().filter(|file| file.len() > room)?;
        // The start itself reports any damage.
        checkpoint::weigh(&OverlayDisk::new(directory.to_owned())).ok().filter(|bytes| *bytes > room)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_leaves_most_of_the_memory_to_the_rest() {
        for (memory, capacity) in [(64, 8), (256, 80), (512, 208), (8192, 4048)] {
            assert_eq!(
                MemberMemory { bytes: memory << 20, swap_bytes: 1 << 30, used_bytes: || None }.capacity(),
                capacity << 20
            );
        }
    }

    #[test]
    fn a_shortage_stops_the_growth_where_it_began() {
        let measured = |used_bytes, present: u64, weight: u64| {
            MemberMemory { bytes: 256 << 20, swap_bytes: 0, used_bytes }.measured_capacity(present << 20, weight << 20)
                >> 20
        };
        assert_eq!(measured(|| Some(170 << 20), 80, 50), 80);
        assert_eq!(measured(|| Some(185 << 20), 80, 50), 50);
        assert_eq!(measured(|| Some(185 << 20), 50, 48), 50, "a deletion does not move the goal");
        assert_eq!(measured(|| Some(210 << 20), 50, 48), 48);
        assert_eq!(measured(|| Some(170 << 20), 50, 40), 50);
        assert_eq!(measured(|| Some(150 << 20), 50, 40), 80);
        assert_eq!(measured(|| Some(250 << 20), 80, 10), 80, "a small state is not the cause");
    }
}

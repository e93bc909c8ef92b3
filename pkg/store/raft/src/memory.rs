//! How large a state fits into a member's memory.

use std::path::Path;

use crate::checkpoint;
use crate::overlay::OverlayDisk;

/// What a server needs besides the state: its loops, its node and the requests in flight.
const BASE_BYTES: u64 = 96 << 20;
/// No server starts with less than this beside the state.
const START_BYTES: u64 = 32 << 20;

/// The memory of a machine or, if that is less, of the server's control group.
#[derive(Clone, Copy, Debug)]
pub struct MemberMemory {
    pub bytes: u64,
    pub swap_bytes: u64,
}

impl MemberMemory {
    /// The state gets half of what is left, because caches, lists and a catch-up copy parts of it.
    pub fn capacity(self) -> u64 {
        (self.bytes.saturating_sub(BASE_BYTES) / 2).max(self.bytes / 8)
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
            assert_eq!(MemberMemory { bytes: memory << 20, swap_bytes: 1 << 30 }.capacity(), capacity << 20);
        }
    }
}

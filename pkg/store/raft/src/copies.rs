//! Two machines with the data of one member, as after the cloning of a virtual machine.
//!
//! No stored value tells a copy from a member that has moved. The only proof is that both answer at the same time. The
//! group then keeps the address that it has, and the machine at the other one is the copy.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

/// How often a refused copy tells its original that it still runs.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(3);
const REPORT_LIFETIME: Duration = Duration::from_secs(15);

/// What a member has learned about another machine with its identity.
#[derive(Debug, Default)]
pub struct CopyFindings {
    original: watch::Sender<Option<String>>,
    copy: Mutex<Option<(String, Instant)>>,
}

impl CopyFindings {
    /// Waits until this member turns out to be a copy, and returns the address of the original.
    pub async fn original(&self) -> String {
        let mut known = self.original.subscribe();
        // Cannot fail: the sender is a field of this struct.
        let _ = known.wait_for(Option::is_some).await;
        self.original.borrow().clone().unwrap_or_default()
    }

    /// The address of a refused copy of this member that still runs.
    pub fn copy(&self) -> Option<String> {
        let (address, heard) = self.copy.lock().clone()?;
        (heard.elapsed() < REPORT_LIFETIME).then_some(address)
    }

    pub(crate) fn note_original(&self, address: &str) {
        self.original.send_replace(Some(address.to_owned()));
    }

    pub(crate) fn note_copy(&self, address: &str) {
        *self.copy.lock() = Some((address.to_owned(), Instant::now()));
    }
}

/// Whether the machine at `own` gives way to its `twin`. `used` has the addresses at which the other members that have
/// answered call the members. Only without any does this one's membership count, which may be old and has it at `listed`.
pub(crate) fn is_copy(own: &str, twin: &str, listed: &str, used: &[&str]) -> bool {
    if used.is_empty() { listed == twin } else { used.contains(&twin) && !used.contains(&own) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_that_the_group_does_not_use_is_the_copy() {
        for (case, listed, used, expected) in [
            ("a copy starts", "twin", &["twin", "b"][..], true),
            ("its original", "own", &["own", "b"], false),
            ("the original returns after its copy", "own", &["twin", "b"], true),
            ("that copy, before the membership follows", "twin", &["own", "b"], false),
            ("the others disagree", "twin", &["twin", "own"], false),
            ("a copy without others", "twin", &[], true),
            ("its original", "own", &[], false),
        ] {
            assert_eq!(is_copy("own", "twin", listed, used), expected, "{case}");
        }
    }
}

//! Tracks whether the API server knows which volumes the node uses. CSI volumes may be detached from a node that does
//! not list them in its status, so the status must be updated before a volume is used.

use tokio::sync::watch;

/// A version number for changes of the volumes in use.
#[derive(Debug, Default)]
pub struct InUse {
    latest: watch::Sender<u64>,
    told: watch::Sender<u64>,
}

impl InUse {
    /// Records a change, which makes a new node status due. Returns the version to wait for.
    pub fn change(&self) -> u64 {
        self.latest.send_modify(|latest| *latest += 1);
        self.latest()
    }

    /// The version that a status computed from now on will include.
    pub fn latest(&self) -> u64 {
        *self.latest.borrow()
    }

    /// Waits for a change after version `known`.
    pub async fn changed_after(&self, known: u64) {
        // Cannot fail: both ends of the channel are in this struct.
        drop(self.latest.subscribe().wait_for(|latest| *latest > known).await);
    }

    /// Records that the server has a status with this version.
    pub fn tell(&self, change: u64) {
        self.told.send_replace(change);
    }

    /// Waits until the server knows about the change.
    pub async fn told(&self, change: u64) {
        drop(self.told.subscribe().wait_for(|told| *told >= change).await);
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_status_that_was_made_before_a_change_does_not_count() {
        let in_use = InUse::default();
        in_use.told(0).await;
        let status = in_use.latest();
        let mut due = std::pin::pin!(in_use.changed_after(status));
        assert!(poll!(&mut due).is_pending());
        let change = in_use.change();
        assert!(poll!(&mut due).is_ready());
        let mut told = std::pin::pin!(in_use.told(change));
        in_use.tell(status);
        assert!(poll!(&mut told).is_pending());
        in_use.tell(in_use.latest());
        assert!(poll!(&mut told).is_ready());
    }
}

//! How long each node has been silent. Only time in which this process could hear counts: after a freeze or an outage of
//! the API, every node gets a whole grace period again.

use std::collections::HashMap;
use std::time::Duration;

use failover::suspicion::NODE_GRACE_MIN;
use tokio::time::Instant;

/// Kubelets renew their Leases this often.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Upstream's default for how long a node may be silent.
#[cfg(test)]
pub(super) const NODE_GRACE: Duration = Duration::from_secs(50);

pub(super) struct HeartbeatTracker {
    /// Time of the last sign of life from each node.
    heard: HashMap<String, Instant>,
    /// When this process was last seen to run.
    awake: Instant,
    /// How late a heartbeat may be.
    slack: Duration,
}

impl HeartbeatTracker {
    pub fn new(grace: Duration) -> Self {
        Self { heard: HashMap::new(), awake: Instant::now(), slack: grace.max(NODE_GRACE_MIN) - HEARTBEAT }
    }

    /// Notes that this process runs. Returns the longest time until the next call.
    pub fn pulse(&mut self) -> Duration {
        let pause = std::mem::replace(&mut self.awake, Instant::now()).elapsed();
        if pause > self.slack * 3 / 4 {
            tracing::info!(?pause, "this process did not run for a while; the grace period of all nodes starts again");
            self.restart();
        }
        self.slack / 4
    }

    pub fn restart(&mut self) {
        let now = Instant::now();
        self.heard.values_mut().for_each(|heard| *heard = now);
    }

    pub fn heard_of(&mut self, node: &str) {
        self.heard.insert(node.to_owned(), Instant::now());
    }

    pub fn forget(&mut self, node: &str) {
        self.heard.remove(node);
    }

    pub fn of(&mut self, node: &str) -> Duration {
        self.pulse();
        self.heard.entry(node.to_owned()).or_insert_with(Instant::now).elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_freeze_of_this_process_is_not_the_silence_of_a_node() {
        let mut silence = HeartbeatTracker::new(NODE_GRACE);
        silence.heard_of("n");
        for _ in 0..5 {
            tokio::time::advance(silence.pulse()).await;
        }
        assert_eq!(silence.of("n"), NODE_GRACE);
        silence.heard_of("n");
        tokio::time::advance(NODE_GRACE).await;
        assert_eq!(silence.of("n"), Duration::ZERO);
    }
}

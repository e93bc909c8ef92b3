//! Decides whether this node can start pods.
//!
//! An error does not say whether the pod or the machine is at fault. So a failed start is only the reason for a [`trial`],
//! and only trials decide. The other reason is a request of `coracle status`. Without either, this does nothing.

#[cfg(test)]
mod tests;
mod trial;

use std::sync::Arc;
use std::time::Duration;

use failover::node_faults::{self, PODS_CANNOT_START};
use procfs::{Current as _, LoadAverage};
use tokio::time::{Instant, sleep, timeout};

use self::trial::{TrialError, TrialPod};
use crate::kubelet::Kubelet;

const FAILURES_MIN: u32 = 3;
const PAUSE: Duration = Duration::from_secs(5);
/// The same while the status waits, and the longest time that it waits.
const SHORT_PAUSE: Duration = Duration::from_millis(500);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The pause after a verdict. It is longer for each sandbox that the runtime cannot remove.
const REST: Duration = Duration::from_secs(15);
const HUNG: Duration = Duration::from_secs(40);
const CAUSE_CHARACTERS_MAX: usize = 600;

pub async fn run(kubelet: Arc<Kubelet>) {
    if let Some(node) = &kubelet.node {
        node.synced().await;
    }

    // No pod comes to a tainted node, so a verdict from before a restart needs a trial.
    if kubelet.own_node().is_some_and(|node| node_faults::has(&node, PODS_CANNOT_START)) {
        try_until_passed(&kubelet).await;
    }
    publish(&kubelet, Ok(()));

    loop {
        kubelet.starts.trial_wanted.notified().await;
        try_until_passed(&kubelet).await;
        sleep(REST).await;
    }
}

/// Returns the cause if pods cannot start. A trial that has just ended counts for this request, too.
pub async fn check_now(kubelet: &Kubelet) -> Option<String> {
    let mut ended = kubelet.starts.trial_ended.subscribe();
    if ended.borrow_and_update().is_none_or(|at| at.elapsed() >= REST) {
        kubelet.starts.trial_wanted.notify_one();
        // After a slow trial, the verdict is in the node's condition.
        let _ = timeout(ANSWER_LIMIT, ended.changed()).await;
    }
    kubelet.config.start_health.borrow().clone()?.err()
}

async fn try_until_passed(kubelet: &Kubelet) {
    let mut failures = 0;
    loop {
        let pod = TrialPod::new(kubelet);
        let outcome = start(kubelet, &pod).await;
        match &outcome {
            Ok(()) => publish(kubelet, Ok(())),
            Err(error) if error.is_premature() || (error.is_timeout() && is_busy(kubelet)) => failures = 0,
            Err(error) => {
                failures += 1;
                if failures >= FAILURES_MIN {
                    publish(kubelet, Err(describe(&error.to_string())));
                }
            }
        }

        let kept = pod.remove().await;
        let ended = &kubelet.starts.trial_ended;
        if outcome.is_ok() || !(1..FAILURES_MIN).contains(&failures) {
            ended.send_replace(Some(Instant::now()));
        }
        if outcome.is_ok() {
            return;
        }

        let pause = if failures > 0 && ended.receiver_count() > 0 { SHORT_PAUSE } else { PAUSE };
        sleep(if failures < FAILURES_MIN { pause } else { REST * (1 + kept) }).await;
    }
}

/// Reports a start that hangs, but waits for its end: the runtime cleans up badly after a cancelled call.
async fn start(kubelet: &Kubelet, pod: &TrialPod<'_>) -> Result<(), TrialError> {
    let mut starting = std::pin::pin!(pod.start());
    loop {
        match timeout(HUNG, &mut starting).await {
            Ok(outcome) => return outcome,
            Err(_) if is_busy(kubelet) => {}
            Err(_) => publish(kubelet, Err(describe(&format!("a start hangs for more than {} s", HUNG.as_secs())))),
        }
    }
}

/// Whether slowness has an innocent reason: other starts make progress, or many tasks wait for the CPUs or the disk.
fn is_busy(kubelet: &Kubelet) -> bool {
    let load = LoadAverage::current().map_or_default(|load| f64::from(load.one));
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    kubelet.starts.has_succeeded_within(HUNG) || load > 3.0 * cpus as f64
}

/// Leaves out the IDs of sandboxes and containers, so that the Node does not change with each trial.
fn describe(error: &str) -> String {
    let mut cause = error.to_owned();
    for id in error.split(|character: char| !character.is_ascii_hexdigit() && character != '-') {
        if id.len() >= 32 || (id.len() >= 8 && id.bytes().all(|byte| byte.is_ascii_digit())) {
            cause = cause.replace(id, "ID");
        }
    }
    format!("new pods do not start: {cause:.CAUSE_CHARACTERS_MAX$}")
}

fn publish(kubelet: &Kubelet, verdict: Result<(), String>) {
    let is_new = kubelet.config.start_health.send_if_modified(|known| known.replace(verdict.clone()) != *known);
    if is_new && let Err(cause) = verdict {
        tracing::warn!("{cause}");
    }
}

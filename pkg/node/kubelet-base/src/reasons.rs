//! The reasons for a waiting container and for a failed pod.

pub const EVICTED: &str = "Evicted";

/// The reason why a container is not running, such as `CrashLoopBackOff` or `ErrImagePull`, with a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingReason {
    pub reason: String,
    pub message: String,
}

/// The reason why the whole pod has failed, such as `Evicted`, `DeadlineExceeded` or `OutOfcpu`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodFailure {
    pub reason: String,
    pub message: String,
    /// Not the pod's own fault: the node ended it because a resource ran out or the machine is shutting down.
    pub is_disruption: bool,
}

impl PodFailure {
    pub fn new(reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.into(), is_disruption: false }
    }

    pub fn disruption(reason: &str, message: impl Into<String>) -> Self {
        Self { is_disruption: true, ..Self::new(reason, message) }
    }
}

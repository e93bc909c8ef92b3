//! The state of a machine shutdown, in which pods are stopped in order.
//!
//! A shutdown is announced through a [`NodeShutdownState`], either by [`logind`], which also delays the shutdown, or by the caller
//! of the kubelet. [`plan`] decides in which order pods stop (pure).

pub(crate) mod logind;
pub mod plan;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

pub use kubelet_base::settings::ShutdownGrace;

/// The status reason of a pod that was stopped with the machine.
pub const TERMINATED: &str = "Terminated";
/// The message in the node's status during a shutdown.
pub const NODE_MESSAGE: &str = failover::suspicion::SHUTDOWN_MESSAGE;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShutdownPhase {
    Up,
    GoingDown,
    Drained,
}

/// Whether the machine is shutting down. Clones share the state.
#[derive(Clone, Debug)]
pub struct NodeShutdownState {
    phase: Arc<watch::Sender<ShutdownPhase>>,
    is_pause: Arc<AtomicBool>,
}

impl Default for NodeShutdownState {
    fn default() -> Self {
        Self { phase: Arc::new(watch::Sender::new(ShutdownPhase::Up)), is_pause: Arc::default() }
    }
}

impl NodeShutdownState {
    /// Announces a shutdown, or cancels it.
    pub fn announce(&self, going_down: bool) {
        self.phase.send_if_modified(|state| {
            let next = match (going_down, *state) {
                (false, _) => ShutdownPhase::Up,
                (true, ShutdownPhase::Up) => ShutdownPhase::GoingDown,
                (true, later) => later,
            };
            std::mem::replace(state, next) != next
        });
    }

    /// Announces a shutdown after which the node goes on with the same pods, because no other node takes them meanwhile.
    pub fn announce_pause(&self) {
        self.is_pause.store(true, Ordering::SeqCst);
        self.announce(true);
    }

    pub fn is_pause(&self) -> bool {
        self.is_pause.load(Ordering::SeqCst)
    }

    pub fn is_going_down(&self) -> bool {
        *self.phase.borrow() != ShutdownPhase::Up
    }

    /// Waits until all pods have stopped or used up their time.
    pub async fn drained(&self) {
        self.until(|state| state == ShutdownPhase::Drained).await;
    }

    /// Waits until a shutdown is announced or cancelled.
    pub async fn turned(&self) {
        let before = self.is_going_down();
        self.until(|state| (state != ShutdownPhase::Up) != before).await;
    }

    pub(crate) async fn announced(&self) {
        self.until(|state| state == ShutdownPhase::GoingDown).await;
    }

    pub(crate) async fn cancelled(&self) {
        self.until(|state| state == ShutdownPhase::Up).await;
    }

    /// Reports that the pods have stopped, unless the shutdown was cancelled meanwhile.
    pub(crate) fn mark_drained(&self) {
        self.phase.send_if_modified(|state| {
            let was = *state == ShutdownPhase::GoingDown;
            if was {
                *state = ShutdownPhase::Drained;
            }
            was
        });
    }

    async fn until(&self, holds: impl Fn(ShutdownPhase) -> bool) {
        // Cannot fail: the sender lives as long as this.
        let _ = self.phase.subscribe().wait_for(|state| holds(*state)).await;
    }
}

/// The settings for a machine shutdown.
#[derive(Clone, Debug)]
pub struct ShutdownSettings {
    pub grace: ShutdownGrace,
    pub switch: NodeShutdownState,
    /// Whether to delay the shutdown through logind. Otherwise only the switch announces it.
    pub logind: bool,
}

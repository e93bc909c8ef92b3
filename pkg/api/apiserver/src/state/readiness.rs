//! Whether the server's state can be trusted: it has started, and a quorum of the servers confirms it.

use apimachinery::{ApiError, ApiResult};
use component_base::Shutdown;
use parking_lot::Mutex;
use tokio::sync::watch;

#[derive(Clone, Copy, Default)]
struct ReadinessFacts {
    /// Bootstrap objects are written and policies are loaded.
    is_started: bool,
    is_cut_off: bool,
}

pub struct Readiness {
    facts: watch::Sender<ReadinessFacts>,
    shutdown: Shutdown,
    /// Ends the watches that other processes have now.
    watches: Mutex<Shutdown>,
}

impl Readiness {
    pub fn new(shutdown: &Shutdown) -> Self {
        Self { facts: watch::Sender::default(), shutdown: shutdown.clone(), watches: Mutex::new(shutdown.child()) }
    }

    pub fn is_started(&self) -> bool {
        self.facts.borrow().is_started
    }

    pub fn is_cut_off(&self) -> bool {
        self.facts.borrow().is_cut_off
    }

    pub fn set_started(&self) {
        self.facts.send_modify(|facts| facts.is_started = true);
    }

    /// Returns true if this is news.
    pub fn set_cut_off(&self, value: bool) -> bool {
        let is_news = self.facts.send_if_modified(|facts| std::mem::replace(&mut facts.is_cut_off, value) != value);
        if is_news && value {
            std::mem::replace(&mut *self.watches.lock(), self.shutdown.child()).trigger();
        }
        is_news
    }

    /// Waits until the server has started, and fails if it cannot. Until then its state may be as old as the last
    /// checkpoint, with roles that were revoked and pods that were deleted long ago.
    pub async fn started(&self) -> ApiResult<()> {
        self.shutdown.race(self.until(|facts| facts.is_started || facts.is_cut_off)).await;
        if self.is_started() { Ok(()) } else { Err(no_quorum()) }
    }

    /// Waits until the server is ready, or until it is not.
    pub async fn becomes(&self, is_ready: bool) {
        self.until(|facts| (facts.is_started && !facts.is_cut_off) == is_ready).await;
    }

    async fn until(&self, holds: impl FnMut(&ReadinessFacts) -> bool) {
        // It cannot fail, as the sender is here.
        let _ = self.facts.subscribe().wait_for(holds).await;
    }

    /// What ends a new watch of another process. A silent watch would keep its client from trying another server.
    pub fn end_of_watch(&self) -> ApiResult<Shutdown> {
        let end = self.watches.lock().clone();
        if self.is_cut_off() { Err(no_quorum()) } else { Ok(end) }
    }
}

fn no_quorum() -> ApiError {
    ApiError::service_unavailable("this server cannot reach a majority of the servers")
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn requests_wait_for_the_start_unless_there_is_no_quorum() {
        let readiness = Readiness::new(&Shutdown::new());
        let outcome = || readiness.started().now_or_never().map(|outcome| outcome.map_err(|error| error.code()));
        assert_eq!(outcome(), None);
        readiness.set_cut_off(true);
        assert_eq!(outcome(), Some(Err(503)));
        readiness.set_started();
        assert_eq!(outcome(), Some(Ok(())));
    }

    #[test]
    fn watches_need_a_quorum() {
        let readiness = Readiness::new(&Shutdown::new());
        let open = readiness.end_of_watch().unwrap();
        assert!(!readiness.set_cut_off(false) && !open.is_triggered());
        assert!(readiness.set_cut_off(true) && open.is_triggered());
        assert!(readiness.end_of_watch().is_err());
        readiness.set_cut_off(false);
        assert!(!readiness.end_of_watch().unwrap().is_triggered());
    }
}

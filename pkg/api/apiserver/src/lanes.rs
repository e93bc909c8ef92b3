//! The shared state of the slow lane; `requests::isolation` decides who takes it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use apimachinery::size::WEIGHT_MAX;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::Semaphore;

/// The memory for large bodies that are arriving or wait for their turn.
const BUFFERED_MAX: usize = 64 << 20;
/// How long requests stay in the slow lane after one of their kind was slow.
const REMEMBERED: Duration = Duration::from_secs(60);
const REMEMBERED_MAX: usize = 4096;
/// The scheduling priority of the slow lane, as a `nice` value. On Linux it belongs to a thread.
const NICE: i32 = 10;
const THREAD_NAME: &str = "slow-lane";

/// Half of the CPUs at most. It starts with the first expensive request; `None` if that failed.
pub static SLOW_LANE: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let threads = std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2));
    // The lane works with any priority.
    let step_back = || _ = rustix::process::setpriority_process(None, NICE);
    let built =
        Builder::new_multi_thread().worker_threads(threads).thread_name(THREAD_NAME).on_thread_start(step_back).build();
    built.inspect_err(|error| tracing::error!(%error, "cannot start the threads for expensive requests")).ok()
});

/// Blocks this thread for `wait`, and moves its other tasks to another thread of the same runtime.
pub fn block_in_place<T>(wait: impl FnOnce() -> T) -> T {
    // Requests in the slow lane have entered the shared runtime. That one would supply the new thread, with the normal
    // priority, and could then never shut down.
    let is_in_lane = std::thread::current().name() == Some(THREAD_NAME);
    let _lane = is_in_lane.then(|| SLOW_LANE.as_ref().map(Runtime::enter));
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
        _ => wait(),
    }
}

/// User, verb and resource.
pub type RequestKind = (String, &'static str, String);

pub struct RequestLanes {
    /// Bytes of large bodies.
    pub buffers: Semaphore,
    /// The weight of the objects that heavy requests work on. Each makes a few copies.
    pub trees: Arc<Semaphore>,
    /// Until when each kind of request counts as slow.
    slow: Mutex<HashMap<RequestKind, Instant>>,
    has_slow: AtomicBool,
}

impl Default for RequestLanes {
    fn default() -> Self {
        Self {
            buffers: Semaphore::new(BUFFERED_MAX),
            trees: Arc::new(Semaphore::new(WEIGHT_MAX)),
            slow: Mutex::default(),
            has_slow: AtomicBool::new(false),
        }
    }
}

impl RequestLanes {
    pub fn is_slow(&self, kind: impl FnOnce() -> RequestKind) -> bool {
        if !self.has_slow.load(Ordering::Relaxed) {
            return false;
        }
        let mut slow = self.slow.lock();
        let now = Instant::now();
        slow.retain(|_, until| *until > now);
        self.has_slow.store(!slow.is_empty(), Ordering::Relaxed);
        slow.contains_key(&kind())
    }

    pub fn note_slow(&self, kind: RequestKind) {
        let mut slow = self.slow.lock();
        if slow.len() < REMEMBERED_MAX {
            slow.insert(kind, Instant::now() + REMEMBERED);
        }
        self.has_slow.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_in_the_slow_lane_takes_no_thread_of_the_shared_runtime() {
        let shared = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let home = shared.handle().clone();
        let lane = SLOW_LANE.as_ref().unwrap();
        let blocking = lane.spawn(async move {
            let _home = home.enter();
            block_in_place(|| Handle::current().id())
        });
        assert_eq!(shared.block_on(blocking).unwrap(), lane.handle().id());
    }
}

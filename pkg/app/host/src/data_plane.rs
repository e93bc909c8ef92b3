//! Threads of their own for DNS and the gateway. Applications wait for these two, so no work of the API server or the
//! controllers may delay them, and a flood of their requests must not delay the store.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

static RUNTIME: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let built = Builder::new_multi_thread().enable_all().thread_name("data-plane").build();
    built
        .inspect_err(
            |error| tracing::warn!(%error, "DNS and the Ingress controller share the threads of all other components"),
        )
        .ok()
});

/// Calls `start`. The tasks that it spawns run on those threads.
pub fn start<T>(start: impl FnOnce() -> T) -> T {
    let _entered = RUNTIME.as_ref().map(Runtime::enter);
    start()
}

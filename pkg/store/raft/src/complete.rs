//! Calls into openraft that must not be dropped half way.

use std::pin::Pin;
use std::task::{Context, Poll};

use component_base::task::spawn;
use futures::future::BoxFuture;
use tokio::runtime::Handle;

/// A future that keeps running by itself when its caller drops it.
///
/// The first caller that finds the openraft core stopped waits for its end, and all others wait for that caller. If it
/// is dropped meanwhile (by a timeout, or because a client gave up), every later call panics (openraft 0.10.0-alpha.37,
/// `RaftInner::get_core_stop_error`). So every call that may find the core stopped goes through this type. It costs one
/// allocation per call, and a task only for dropped calls.
pub(crate) struct UncancellableFuture<T: 'static>(Option<BoxFuture<'static, T>>);

/// Makes `future` run to completion even if dropped. It must be dropped within a tokio runtime.
pub(crate) fn complete<T>(future: impl Future<Output = T> + Send + 'static) -> UncancellableFuture<T> {
    UncancellableFuture(Some(Box::pin(future)))
}

impl<T> Future for UncancellableFuture<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Some(future) = &mut self.0 else { return Poll::Pending };
        let polled = future.as_mut().poll(context);
        if polled.is_ready() {
            self.0 = None;
        }
        polled
    }
}

impl<T> Drop for UncancellableFuture<T> {
    fn drop(&mut self) {
        if let Some(future) = self.0.take()
            && Handle::try_current().is_ok()
        {
            spawn(async move {
                future.await;
            });
        }
    }
}

//! Functions that the reflector's task calls with each change.

use std::any::Any;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::ObjectChange;
use crate::cached::Cached;

/// The payload of a panic.
type Panic = Box<dyn Any + Send>;

/// Takes a [`ObjectChange`] of the cache's type.
type Call = Box<dyn FnMut(&dyn Any) + Send>;

/// The reflector's side of a [`Handler`], as long as that exists.
pub(crate) struct WeakHandler {
    /// `None` after a panic. The lock is held during calls, which only one task makes.
    function: Mutex<Option<HandlerFunction>>,
}

struct HandlerFunction {
    call: Call,
    panicked: oneshot::Sender<Panic>,
}

impl WeakHandler {
    /// Returns false if the function must not be called again.
    pub(super) fn call(&self, change: &dyn Any) -> bool {
        let mut slot = self.function.lock();
        let Some(function) = slot.as_mut() else { return false };
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| (function.call)(change))) else { return true };
        if let Some(function) = slot.take() {
            // Nobody receives it if the handler is being dropped.
            let _ = function.panicked.send(panic);
        }
        false
    }
}

/// A function that is called with each change, created by [`Informer::handle`](crate::Informer::handle). Dropping this
/// ends the calls; one in progress still finishes.
pub struct Handler<T> {
    callee: Arc<WeakHandler>,
    panicked: oneshot::Receiver<Panic>,
    _running: Arc<dyn Send + Sync>,
    kind: PhantomData<fn() -> T>,
}

impl<T: Cached> Handler<T> {
    pub(crate) fn new(
        mut function: impl FnMut(&ObjectChange<T>) + Send + 'static,
        running: Arc<dyn Send + Sync>,
    ) -> Self {
        let (sender, panicked) = oneshot::channel();
        let call = Box::new(move |change: &dyn Any| change.downcast_ref().into_iter().for_each(&mut function));
        let callee = Arc::new(WeakHandler { function: Mutex::new(Some(HandlerFunction { call, panicked: sender })) });
        Self { callee, panicked, _running: running, kind: PhantomData }
    }

    pub(crate) fn callee(&self) -> &Arc<WeakHandler> {
        &self.callee
    }

    /// Waits until the function panics, and then panics in the caller with the same payload.
    pub fn panics(self) -> BoxFuture<'static, ()> {
        panicked(self.panicked, (self.callee, self._running))
    }
}

fn panicked(
    panicked: oneshot::Receiver<Panic>,
    handler: (Arc<WeakHandler>, Arc<dyn Send + Sync>),
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let _handler = handler;
        // The sender exists as long as the handler, or until a panic.
        if let Ok(panic) = panicked.await {
            std::panic::resume_unwind(panic);
        }
    })
}

//! tokio's tasks, compiled once. tokio compiles several kilobytes for each type of future or closure that it spawns, so
//! these functions give it only trait objects, and its code stays in this crate.

#![expect(clippy::disallowed_methods, reason = "these are the only kinds of task")]

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};

type AnyOutput = Box<dyn Any + Send>;

/// Like `tokio::spawn`.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

/// Like `JoinSet::spawn`.
pub fn spawn_in(set: &mut JoinSet<()>, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
    spawn_boxed_in(set, Box::pin(task))
}

/// Like `tokio::spawn`, for a task whose result is needed.
pub fn spawn_returning<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> Returning<T> {
    Returning(spawn_any(Box::pin(task.map(erase))), PhantomData)
}

/// Like `tokio::task::spawn_blocking`.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Returning<T> {
    Returning(spawn_any_blocking(Box::new(move || erase(work()))), PhantomData)
}

/// The result of a task, like a `JoinHandle`. Dropping it leaves the task running.
#[derive(Debug)]
pub struct Returning<T>(JoinHandle<AnyOutput>, PhantomData<fn() -> T>);

impl<T> Returning<T> {
    pub fn abort(&self) {
        self.0.abort();
    }

    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T: 'static> Future for Returning<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        poll_any(&mut self.0, context).map_ok(|output| *output.downcast().expect("the task returns this type"))
    }
}

fn erase<T: Send + 'static>(output: T) -> AnyOutput {
    Box::new(output)
}

fn spawn_boxed(task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    tokio::spawn(task)
}

fn spawn_boxed_in(set: &mut JoinSet<()>, task: BoxFuture<'static, ()>) -> AbortHandle {
    set.spawn(task)
}

fn spawn_any(task: BoxFuture<'static, AnyOutput>) -> JoinHandle<AnyOutput> {
    tokio::spawn(task)
}

fn spawn_any_blocking(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}

fn poll_any(task: &mut JoinHandle<AnyOutput>, context: &mut Context<'_>) -> Poll<Result<AnyOutput, JoinError>> {
    Pin::new(task).poll(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn results_and_panics_come_back() {
        assert_eq!(spawn_returning(async { "text" }).await.unwrap(), "text");
        assert_eq!(spawn_blocking(|| vec![1]).await.unwrap(), [1]);
        assert!(spawn_blocking::<u8>(|| panic!("planted")).await.unwrap_err().is_panic());
    }
}

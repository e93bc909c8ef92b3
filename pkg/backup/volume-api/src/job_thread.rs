//! The thread on which servers and kubelets serve the streams of jobs.
//!
//! A stream carries every byte of a copy through TLS. On the threads of the API server, requests would queue behind that
//! work. The kernel would also wake those threads later, because it favours threads that have used little CPU time.

use std::io;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle};
use tokio_util::task::AbortOnDropHandle;

/// The lowest priority for CPU and disk. Linux keeps it for each thread, and new threads inherit it.
pub const NICE: i32 = 19;
const NAME: &str = "coracle-jobs";

/// The first job starts it.
static RUNTIME: LazyLock<io::Result<Handle>> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().thread_name(NAME).build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name(NAME.to_owned()).spawn(move || {
        // Jobs work with any priority.
        let _ = rustix::process::setpriority_process(None, NICE);
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(handle)
});

/// Runs `job` on that thread. Dropping the future cancels it.
pub async fn run<T: Send + 'static>(job: impl Future<Output = T> + Send + 'static) -> io::Result<T> {
    let runtime = RUNTIME.as_ref().map_err(io::Error::other)?;
    Ok(AbortOnDropHandle::new(runtime.spawn(job)).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_job_and_its_blocking_work_have_the_lowest_priority() {
        let priority = || rustix::process::getpriority_process(None).unwrap();
        let own = priority();
        let seen = run(async move { [priority(), tokio::task::spawn_blocking(priority).await.unwrap()] }).await;
        assert_eq!(seen.unwrap(), [NICE; 2]);
        assert_eq!(priority(), own);
    }
}

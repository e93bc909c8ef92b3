//! Answers of the container runtime that rarely change and need not be asked for every time.

use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;

use cri::v1;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Upstream's kubelet looks for new images at the same interval.
const AGE_MAX: Duration = Duration::from_secs(30);

/// The last answers of the runtime.
#[derive(Debug, Default)]
pub struct RuntimeResponseCache {
    pub version: CachedResponse<v1::VersionResponse>,
    /// Each with whether it was imported.
    pub images: CachedResponse<Vec<(v1::Image, bool)>>,
    /// The directory that contains the images.
    pub image_directory: CachedResponse<Option<PathBuf>>,
}

/// An answer that is used for half a minute.
#[derive(Debug)]
pub struct CachedResponse<T>(Mutex<Option<(Instant, T)>>);

impl<T> Default for CachedResponse<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> CachedResponse<T> {
    /// Returns the last answer, or asks if it is too old. Errors are not kept.
    pub async fn get<E>(&self, ask: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let last = self.0.lock().as_ref().filter(|(at, _)| at.elapsed() < AGE_MAX).map(|(_, answer)| answer.clone());
        if let Some(answer) = last {
            return Ok(answer);
        }
        let answer = ask.await?;
        *self.0.lock() = Some((Instant::now(), answer.clone()));
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_used_for_a_while_and_an_error_is_not() {
        let recent = CachedResponse::default();
        assert_eq!(recent.get(ready(Err("busy"))).await, Err("busy"));
        assert_eq!(recent.get(ready(Ok::<_, &str>(1))).await, Ok(1));
        assert_eq!(recent.get(ready(Ok::<_, &str>(2))).await, Ok(1));
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(recent.get(ready(Ok::<_, &str>(3))).await, Ok(3));
    }
}

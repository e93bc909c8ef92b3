//! Shares one pull among all who want an image with the same logins, and ends it with the last of them.
//!
//! Requests with other logins ask the registry themselves. containerd still downloads each layer only once.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use apimachinery::image::stored_name;
use component_base::backoff::exponential_delay;
use cri::v1;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::progress::{PullProgress, StalledPull};
use super::records::Credential;

/// The number of pulls that begin at once; more would only share the same bandwidth.
const PARALLEL_PULLS: usize = 5;
/// After this time a pull begins without a slot, so that slow and stalled images cannot hold back the others.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(10);
/// The pauses between reports double, because a pod may have only one Event in five minutes in the long run.
const REPORT_PAUSE_FIRST: Duration = Duration::from_secs(15);
const REPORT_PAUSE_MAX: Duration = Duration::from_secs(600);

/// A failed pull. All who wait for it get a clone.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PullError {
    #[error("{0}")]
    Runtime(Arc<cri::Error>),
    #[error(transparent)]
    Stalled(#[from] StalledPull),
    #[error("no registry has Coracle's own images; import the archive with `coracle image import`")]
    OwnImage,
    /// With the failures of the other logins and sources.
    #[error("{0}; {others}", others = .1.join("; "))]
    Several(Box<PullError>, Vec<String>),
    #[error("the kubelet no longer pulls images")]
    Closed,
}

impl From<cri::Error> for PullError {
    fn from(error: cri::Error) -> Self {
        Self::Runtime(Arc::new(error))
    }
}

#[derive(Clone, Default)]
pub struct ImagePullRequest {
    pub image: String,
    /// From the pod's pull secrets.
    pub credentials: Vec<Credential>,
    pub sandbox: Option<v1::PodSandboxConfig>,
    /// The pull policy `Always` asks for the registry's word on the tag and the login.
    pub needs_registry: bool,
}

#[derive(PartialEq, Eq, Hash)]
struct PullKey {
    image: Option<String>,
    logins: Vec<String>,
    needs_registry: bool,
}

/// Where a pull publishes its progress. It stays `None` with a runtime that reports none.
pub type ProgressSender = watch::Sender<Option<PullProgress>>;
type Work = BoxFuture<'static, Result<(), PullError>>;

/// Dropping it ends the pull.
struct Pull {
    number: u64,
    progress: watch::Receiver<Option<PullProgress>>,
    result: Shared<Work>,
}

pub struct RunningPulls {
    running: Mutex<HashMap<PullKey, Weak<Pull>>>,
    next_number: AtomicU64,
    slots: Arc<Semaphore>,
}

impl Default for RunningPulls {
    fn default() -> Self {
        Self {
            running: Mutex::default(),
            next_number: AtomicU64::new(0),
            slots: Arc::new(Semaphore::new(PARALLEL_PULLS)),
        }
    }
}

impl RunningPulls {
    /// Waits for the running pull of an equal request, or for a new one that does `work`.
    pub async fn share(
        &self,
        request: &ImagePullRequest,
        work: impl Fn(ProgressSender) -> Work,
        report: impl Fn(&PullProgress),
    ) -> Result<(), PullError> {
        let first_new = self.next_number.load(Ordering::Relaxed);
        loop {
            let pull = self.join(request, &work);
            pull.wait(&report).await?;
            // The tag may have moved since an earlier pull asked for it.
            if !request.needs_registry || pull.number >= first_new {
                return Ok(());
            }
        }
    }

    fn join(&self, request: &ImagePullRequest, work: impl Fn(ProgressSender) -> Work) -> Arc<Pull> {
        let key = PullKey {
            image: stored_name(&request.image),
            logins: request.credentials.iter().map(Credential::login_proof).collect(),
            needs_registry: request.needs_registry,
        };
        let mut running = self.running.lock();
        running.retain(|_, pull| pull.upgrade().is_some_and(|pull| pull.result.peek().is_none()));
        if let Some(pull) = running.get(&key).and_then(Weak::upgrade) {
            return pull;
        }
        let (sender, progress) = watch::channel(None);
        let work = work(sender);
        let slots = self.slots.clone();
        #[expect(clippy::disallowed_methods, reason = "only tokio's own handle aborts when it is dropped")]
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            let _slot = timeout(SLOT_WAIT_MAX, slots.acquire()).await;
            work.await
        }));
        let result = task.map(|ended| ended.unwrap_or(Err(PullError::Closed))).boxed().shared();
        let pull = Arc::new(Pull { number: self.next_number.fetch_add(1, Ordering::Relaxed), progress, result });
        running.insert(key, Arc::downgrade(&pull));
        pull
    }
}

impl Pull {
    async fn wait(&self, report: impl Fn(&PullProgress)) -> Result<(), PullError> {
        let mut reports = 0;
        loop {
            let pause = exponential_delay(REPORT_PAUSE_FIRST, REPORT_PAUSE_MAX, reports);
            if let Ok(result) = timeout(pause, self.result.clone()).await {
                return result;
            }
            self.progress.borrow().iter().for_each(&report);
            reports += 1;
        }
    }
}

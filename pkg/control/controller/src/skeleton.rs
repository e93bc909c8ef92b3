//! The common structure of all controllers: informer → queue → `sync(key)` → plan → apply, with several workers and
//! backoff.

use std::future::Future;
use std::hash::Hash;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use client::{Api, Cached, Client, Informer, Informers, ObjectChange, ObjectKey, Recorder, WorkQueue};
use component_base::Shutdown;
use component_base::clock::Clock;
use component_base::task::spawn_in;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use kube::api::{DeleteParams, Preconditions};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::Instrument as _;

/// Creates a client that acts as one controller, e.g. as `system:serviceaccount:kube-system:deployment-controller`.
pub type ClientFor = Arc<dyn Fn(&'static str) -> Client + Send + Sync>;

/// What every controller works with.
#[derive(Clone)]
pub struct ControllerContext {
    /// Acts as this controller.
    pub client: Client,
    pub informers: Informers,
    pub recorder: Recorder,
    pub clock: Arc<dyn Clock>,
    pub jumps: watch::Receiver<()>,
    pub shutdown: Shutdown,
}

impl ControllerContext {
    /// The time of day, for comparisons with the times in objects.
    pub fn now(&self) -> Timestamp {
        let since_epoch = SignedDuration::try_from(self.clock.wall()).unwrap_or_default();
        Timestamp::UNIX_EPOCH.saturating_add(since_epoch).unwrap_or(Timestamp::MAX)
    }
}

/// Why a sync failed; the key is retried.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", message(.0))]
    Client(#[from] kube::Error),
    #[error("{0}")]
    Selector(#[from] apimachinery::labels::SelectorError),
    #[error("{0}")]
    Serde(#[from] serde_json::Error),
    #[error("{0}")]
    Invalid(String),
    /// Two templates have the same hash; the next attempt uses another one.
    #[error("hash collision of two revisions")]
    Collision,
    /// Not a fault: the caches first have to show the latest changes.
    #[error("{0}")]
    Wait(&'static str),
    #[error("an internal error occurred; the server's log has the details")]
    Panic,
    #[error("a task of the controller ended unexpectedly: {0}")]
    Task(String),
}

/// The longest delay before a retry if the server failed. The usual backoff would outlast an outage by its length.
const OUTAGE_RETRY: Duration = Duration::from_secs(5);

impl Error {
    /// Whether the server failed or did not answer, which says nothing about the object.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Self::Client(error) if api_code(error).is_none_or(|(code, _)| code >= 500))
    }

    /// Whether the server does not take this object, and would answer a retry alike.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Client(error) if matches!(api_code(error), Some((400 | 403 | 413 | 422, _))))
    }

    /// Whether a retry resolves the error, so that it need not be logged.
    pub(crate) fn is_expected(&self) -> bool {
        match self {
            Self::Client(error) => is_conflict(error) || is_not_found(error) || is_terminating(error),
            Self::Wait(_) | Self::Collision => true,
            _ => false,
        }
    }
}

/// When to sync the key again without a change, if a deadline is known.
pub type SyncResult = Result<Option<Duration>, Error>;

/// Syncs one key.
type SyncKey<K> = dyn Fn(K) -> BoxFuture<'static, SyncResult> + Send + Sync;

/// The tasks of one controller. They end with it.
pub struct ControllerTasks {
    set: JoinSet<()>,
    /// Each lets the workers of one queue look at all delayed keys now.
    hurry: Vec<Box<dyn Fn() + Send>>,
}

impl ControllerTasks {
    pub fn new() -> Self {
        Self { set: JoinSet::new(), hurry: Vec::new() }
    }

    /// Calls `handle` for each change, starting with the current contents. This happens in the reflector's own task,
    /// since separate queues and tasks for more than a dozen controllers cost as much as parsing the pods. So `handle`
    /// must only add keys to queues; work or waiting would delay all others and needs a subscription instead. A panic
    /// ends only this controller.
    pub fn feed<T: Cached>(&mut self, informer: &Informer<T>, handle: impl FnMut(&ObjectChange<T>) + Send + 'static) {
        self.spawn(informer.handle(handle).panics());
    }

    /// Like [`Self::feed`], for a handler that needs its controller.
    pub fn feed_with<T: Cached, C: Send + Sync + 'static>(
        &mut self,
        informer: &Informer<T>,
        controller: &Arc<C>,
        handle: fn(&C, &ObjectChange<T>),
    ) {
        let controller = controller.clone();
        self.feed(informer, move |change| handle(&controller, change));
    }

    /// Runs another task of the controller.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        spawn_in(&mut self.set, task);
    }

    /// Starts `count` workers that sync the queue's keys. A failed sync is retried after a growing delay; a panic
    /// counts as a failure.
    pub fn work<K, S, F>(&mut self, name: &'static str, queue: &WorkQueue<K>, count: usize, sync: S)
    where
        K: Clone + Eq + Hash + Send + Sync + std::fmt::Debug + 'static,
        S: Fn(K) -> F + Send + Sync + 'static,
        F: Future<Output = SyncResult> + Send + 'static,
    {
        let waiting = queue.clone();
        self.hurry.push(Box::new(move || waiting.hurry()));
        let sync: Arc<SyncKey<K>> = Arc::new(move |key| sync(key).boxed());
        for _ in 0..count {
            self.spawn(worker(name, queue.clone(), sync.clone()));
        }
    }

    /// Like [`Self::work`], for a sync that needs its controller.
    pub fn work_with<K, C, F>(
        &mut self,
        name: &'static str,
        queue: &WorkQueue<K>,
        count: usize,
        controller: &Arc<C>,
        sync: fn(Arc<C>, K) -> F,
    ) where
        K: Clone + Eq + Hash + Send + Sync + std::fmt::Debug + 'static,
        C: Send + Sync + 'static,
        F: Future<Output = SyncResult> + Send + 'static,
    {
        let controller = controller.clone();
        self.work(name, queue, count, move |key| sync(controller.clone(), key));
    }

    /// Runs until shutdown, or until a task ends unexpectedly.
    pub async fn run(mut self, context: &ControllerContext) -> Result<(), Error> {
        let mut jumps = context.jumps.clone();
        jumps.mark_unchanged();
        loop {
            tokio::select! {
                () = context.shutdown.triggered() => return Ok(()),
                // Delays were calculated with the clock as it was. If nobody watches it any more, it never changes.
                Ok(()) = jumps.changed() => self.hurry.iter().for_each(|hurry| hurry()),
                ended = self.set.join_next() => {
                    let why = ended.and_then(Result::err).map_or_else(|| "it returned".into(), |error| error.to_string());
                    return Err(Error::Task(why));
                }
            }
        }
    }
}

async fn worker<K>(name: &'static str, queue: WorkQueue<K>, sync: Arc<SyncKey<K>>)
where
    K: Clone + Eq + Hash + Send + Sync + std::fmt::Debug + 'static,
{
    while let Some(key) = queue.get().await {
        let span = tracing::debug_span!("reconcile", controller = name, ?key);
        match catch_panic(sync(key.clone())).instrument(span).await {
            Ok(again) => {
                queue.forget(&key);
                if let Some(delay) = again {
                    queue.add_after(key.clone(), delay);
                }
            }
            Err(Error::Panic) => {
                tracing::error!(controller = name, ?key, "sync panicked, retrying");
                queue.add_rate_limited(key.clone());
            }
            Err(error) => {
                if error.is_expected()
                    || !client::should_log((name, (!error.is_outage()).then_some(&key), std::mem::discriminant(&error)))
                {
                    tracing::debug!(controller = name, ?key, %error, "retrying sync");
                } else {
                    let error = client::refusals::without_values(&error.to_string());
                    tracing::warn!(controller = name, ?key, %error, "sync failed, retrying");
                }
                if error.is_outage() {
                    queue.add_after(key.clone(), OUTAGE_RETRY);
                }
                queue.add_rate_limited(key.clone());
            }
        }
        queue.done(&key);
    }
}

pub async fn catch_panic<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or(Err(Error::Panic))
}

/// Makes all calls even if some fail, and returns the [`most_urgent`] error.
pub async fn each<F: Future<Output = Result<(), Error>>>(calls: Vec<F>) -> Result<(), Error> {
    let mut outcome = Ok(());
    for call in calls {
        outcome = most_urgent(outcome, call.await);
    }
    outcome
}

/// The first error, unless only the second is an outage. The long delays after one object's lasting error must not become
/// those of another.
pub fn most_urgent(first: Result<(), Error>, second: Result<(), Error>) -> Result<(), Error> {
    match (first, second) {
        (Err(first), Err(second)) if second.is_outage() && !first.is_outage() => Err(second),
        (first, second) => first.and(second),
    }
}

/// Enqueues an object's own key on each change.
pub fn enqueue<T: Cached>(queue: &WorkQueue<ObjectKey>) -> impl FnMut(&ObjectChange<T>) + Send + 'static {
    let queue = queue.clone();
    move |change: &ObjectChange<T>| queue.add(change.key.clone())
}

fn api_code(error: &kube::Error) -> Option<(u16, &str)> {
    match error {
        kube::Error::Api(status) => Some((status.code, status.reason.as_str())),
        _ => None,
    }
}

pub fn is_not_found(error: &kube::Error) -> bool {
    api_code(error).is_some_and(|(code, _)| code == 404)
}

pub fn is_conflict(error: &kube::Error) -> bool {
    api_code(error).is_some_and(|(code, reason)| code == 409 && reason != "AlreadyExists")
}

pub fn is_already_exists(error: &kube::Error) -> bool {
    api_code(error).is_some_and(|(_, reason)| reason == "AlreadyExists")
}

pub fn is_invalid(error: &kube::Error) -> bool {
    api_code(error).is_some_and(|(code, _)| code == 422)
}

/// Whether the namespace is being deleted, so that nothing can or needs to be created in it.
pub fn is_terminating(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => {
            let causes = status.details.iter().flat_map(|details| &details.causes);
            status.code == 403 && causes.into_iter().any(|cause| cause.reason == "NamespaceTerminating")
        }
        _ => false,
    }
}

/// The server's own message, for use in Events and conditions.
pub fn message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

/// Reads the whole object from the server, if it still has the version that was examined.
pub async fn live<K>(api: &Api<K>, name: &str, version: &str) -> Result<K, Error>
where
    K: Cached + Clone + std::fmt::Debug,
{
    let live = api.get(name).await?;
    if live.resource_version() == version { Ok(live) } else { Err(Error::Wait("the cache has to catch up")) }
}

/// Treats an object that is already gone as success.
pub fn ignore_not_found<T>(outcome: Result<T, kube::Error>) -> Result<(), kube::Error> {
    match outcome {
        Ok(_) => Ok(()),
        Err(error) if is_not_found(&error) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Deletes exactly the object with this UID, never a later one of the same name.
pub fn delete_uid(uid: &str) -> DeleteParams {
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;

    /// An informer of a server that has one ConfigMap and sends no events.
    fn informer() -> Informer<ConfigMap> {
        let service = tower::service_fn(|request: http::Request<kube::client::Body>| async move {
            if request.uri().query().is_some_and(|query| query.contains("watch=true")) {
                std::future::pending::<()>().await;
            }
            let list = r#"{"metadata":{"resourceVersion":"5"},"items":[{"metadata":{"namespace":"ns","name":"a"}}]}"#;
            Ok::<_, std::io::Error>(http::Response::new(http_body_util::Full::new(bytes::Bytes::from(list))))
        });
        let informers = Informers::new(client::in_process(service, "default"), Shutdown::new());
        informers.get(client::WatchScope::all())
    }

    #[tokio::test]
    async fn one_that_fails_stops_no_other() {
        let made = std::cell::RefCell::new(Vec::new());
        let call = |i: i32| {
            let made = &made;
            async move {
                made.borrow_mut().push(i);
                if i % 2 == 0 { Err(Error::Invalid(i.to_string())) } else { Ok(()) }
            }
        };
        assert_eq!(each([1, 2, 3, 4].map(call).into()).await.unwrap_err().to_string(), "2");
        assert_eq!(*made.borrow(), [1, 2, 3, 4]);
    }

    #[tokio::test]
    async fn a_refusal_does_not_hide_an_outage() {
        let errors = [Error::Invalid("refused".into()), kube::Error::Service("no answer".into()).into()];
        assert!(each(errors.map(|error| async { Err(error) }).into()).await.unwrap_err().is_outage());
    }

    #[tokio::test]
    async fn a_panic_in_what_is_fed_ends_the_controller_and_not_its_informer() {
        let informer = informer();
        let mut tasks = ControllerTasks::new();
        tasks.feed(&informer, |change| assert_ne!(change.key.name, "a", "planted"));
        let error = tasks.run(&crate::fake::Fake::new().context()).await.expect_err("it ends with an error");
        assert!(error.to_string().contains("planted"), "{error}");
        let queue = WorkQueue::new("test");
        let mut tasks = ControllerTasks::new();
        tasks.feed(&informer, enqueue(&queue));
        assert_eq!(queue.get().await, Some(ObjectKey::new("ns", "a")));
    }

    /// How long after the end of these failures the work succeeds.
    async fn delay_after(failing: Duration, error: fn() -> kube::Error) -> Duration {
        let queue = WorkQueue::new("test");
        let mut tasks = ControllerTasks::new();
        let repaired = tokio::time::Instant::now() + failing;
        let (synced, mut seen) = watch::channel(());
        tasks.work("test", &queue, 1, move |()| {
            if tokio::time::Instant::now() < repaired {
                return std::future::ready(Err(error().into()));
            }
            synced.send_replace(());
            std::future::ready(Ok(None))
        });
        queue.add(());
        seen.changed().await.expect("the worker lives");
        repaired.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn work_goes_on_soon_after_a_long_outage() {
        let delay = delay_after(Duration::from_secs(100), || kube::Error::Service("no answer".into())).await;
        assert!(delay <= OUTAGE_RETRY, "{delay:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_server_is_waited_for() {
        let busy = || kube::Error::Api(kube::core::Status::failure("busy", "TooManyRequests").with_code(429).boxed());
        let delay = delay_after(Duration::from_mins(1), busy).await;
        assert!(delay <= Duration::from_mins(1), "{delay:?}");
    }
}

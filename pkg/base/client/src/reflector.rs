//! Keeps a copy of a collection: lists it, watches from the list's revision on, and lists again only if the server no
//! longer has that revision (410). Follows `k8s.io/client-go/tools/cache`.
//!
//! Events stay in order, and a lost connection resumes at the last revision that was seen, bookmarks included. The
//! [`ReflectorSink`] gets each relist as a whole, so that it finds deletions by comparison. No event is skipped: if one cannot
//! be parsed, the watch ends and the collection is listed again.

mod event;
mod lines;
mod receive;

use std::pin::pin;
use std::time::Duration;

use apimachinery::json::{self, RawJson};
use apimachinery::watch::StoreStart;
use component_base::Shutdown;
use component_base::backoff::Backoff;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response, header};
use http_body_util::BodyExt as _;
use kube::Client;
use kube::client::Body;
use rand::RngExt as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::event::{JustRevision, WatchLine};
use self::lines::LineSplitter;
pub use self::receive::ReflectorSink;
use self::receive::advance;
pub(crate) use self::receive::{Receiver, UntypedSink, receiver};
use crate::cached::ListWatchSource;
use crate::repeats::should_log;
use crate::{metrics, raw};

/// The page size of lists.
const PAGE: &str = "500";
/// A page is in memory as a whole, and many Secrets are Helm's releases of up to a megabyte.
const PAGE_OF_SECRETS: &str = "20";
/// The maximum size of a watch event or list response. etcd limits objects to 1.5 MB.
const EVENT_BYTES_MAX: usize = 16 << 20;
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The longest pause during an outage. Such attempts cost a server next to nothing, and the pause delays the recovery.
const OUTAGE_BACKOFF_MAX: Duration = Duration::from_secs(4);
/// A watch that ends sooner without an event counts as failed, to protect a broken server from constant retries.
const SHORT_WATCH: Duration = Duration::from_secs(1);
/// A connection is closed if a watch stays silent this much longer than its requested timeout.
const WATCH_GRACE: Duration = Duration::from_secs(30);

/// Why a list or a watch ended.
#[derive(Debug, thiserror::Error)]
enum ListWatchError {
    #[error("{}", raw::root_cause(.0))]
    Request(#[from] kube::Error),
    #[error("reading the response: {0}")]
    Body(String),
    #[error("{code} {reason}: {message}")]
    Status { code: u16, reason: String, message: String },
    #[error("cannot parse {what}: {source}")]
    Parse {
        what: &'static str,
        #[source]
        source: serde_json::Error,
    },
    #[error("an event of more than {EVENT_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the watch was silent for too long")]
    Silent,
    #[error("the watch ended at once")]
    Short,
    #[error("the server has started with older data than this process has seen")]
    WentBack,
}

impl ListWatchError {
    /// Whether the watch cannot continue from its revision, so that a new list is needed.
    fn needs_list(&self) -> bool {
        match self {
            Self::Status { code, reason, message } => {
                // The last case is a store that went back in time.
                *code == 410
                    || reason == "Expired"
                    || reason == "Gone"
                    || message.contains("Too large resource version")
            }
            Self::Parse { .. } | Self::TooLarge | Self::WentBack => true,
            _ => false,
        }
    }

    /// Whether the server is out of reach or out of service, which all reflectors meet alike.
    fn is_outage(&self) -> bool {
        matches!(self, Self::Request(_) | Self::Body(_) | Self::Short | Self::Status { code: 500.., .. })
    }

    fn log(&self, path: &str) {
        let error = self.to_string();
        if should_log((&error, (!self.is_outage()).then_some(path))) {
            tracing::warn!(path, error, "list failed, retrying");
        }
    }
}

/// Lists and watches `source` until `shutdown`. Failures are logged and retried forever.
pub fn run<T: DeserializeOwned + Send + 'static>(
    client: Client,
    source: ListWatchSource,
    sink: impl ReflectorSink<T> + 'static,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    follow(client, source, receiver(sink), shutdown)
}

/// Like [`run`], for objects of any type.
pub(crate) fn follow(
    client: Client,
    source: ListWatchSource,
    mut sink: Receiver,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    let reflect = async move {
        let _series = metrics::ReflectorSeries::new(&source.path);
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let failure = reflect(&client, &source, &mut *sink, &mut backoff).await;
            match &failure {
                ListWatchError::Status { code: 410, .. } => {
                    tracing::debug!(path = source.path, "revision expired; listing again")
                }
                ListWatchError::WentBack => tracing::debug!(path = source.path, "{failure}; listing again"),
                // The definition of the kind was deleted. The owner of this reflector will learn about it, too.
                ListWatchError::Status { code: 404, .. } => {
                    tracing::debug!(path = source.path, "not served, retrying");
                    sink.not_served();
                }
                failure => failure.log(&source.path),
            }
            tokio::time::sleep(delay_after(&failure, &mut backoff)).await;
        }
    };
    Box::pin(async move {
        shutdown.race(reflect).await;
    })
}

/// The newest revision that a reflector has got, and when a server last vouched for it.
struct SeenRevision {
    revision: String,
    at: Instant,
}

impl SeenRevision {
    /// Whether a watch with this head may continue another timeline than the revision's. Other servers do not say.
    fn is_in_doubt(&self, head: &HeaderMap) -> bool {
        let start = head.get(StoreStart::HEADER).and_then(|value| StoreStart::parse(value.to_str().ok()?));
        start.zip(self.revision.parse().ok()).is_some_and(|(start, revision)| start.lacked(revision, self.at.elapsed()))
    }
}

/// Lists once and watches from there, until a new list is needed.
async fn reflect(
    client: &Client,
    source: &ListWatchSource,
    sink: &mut dyn UntypedSink,
    backoff: &mut Backoff,
) -> ListWatchError {
    let mut seen = match list(client, source, sink).await {
        Ok(revision) => SeenRevision { revision, at: Instant::now() },
        Err(failure) => return failure,
    };
    sink.finish();
    loop {
        let before = seen.revision.clone();
        let started = Instant::now();
        let ended = watch(client, source, &mut seen, sink).await;
        if seen.revision != before || started.elapsed() > SHORT_WATCH {
            backoff.reset();
        }
        let failure = match ended {
            Ok(()) if seen.revision != before || started.elapsed() > SHORT_WATCH => continue,
            Ok(()) => ListWatchError::Short,
            Err(failure) if failure.needs_list() => return failure,
            Err(failure) => failure,
        };
        tracing::debug!(path = source.path, error = %failure, "watch ended, watching again");
        tokio::time::sleep(delay_after(&failure, backoff)).await;
    }
}

#[derive(Deserialize)]
struct ListMeta {
    #[serde(default, rename = "resourceVersion")]
    resource_version: String,
    #[serde(default, rename = "continue")]
    next: Option<String>,
}

#[derive(Deserialize)]
struct ListPage<'a> {
    metadata: ListMeta,
    // Go writes `null` for an empty list.
    #[serde(default, borrow)]
    items: Option<Vec<RawJson<'a>>>,
}

/// Reads all pages of a consistent list and returns its revision. If the snapshot expires between pages, it lists
/// everything again in one response.
async fn list(client: &Client, source: &ListWatchSource, sink: &mut dyn UntypedSink) -> Result<String, ListWatchError> {
    metrics::list(&source.path);
    let has_secrets = source.path.ends_with("/secrets") && source.accept != ListWatchSource::METADATA_ONLY;
    match list_paged(client, source, Some(if has_secrets { PAGE_OF_SECRETS } else { PAGE }), sink).await {
        Err(ListWatchError::Status { code: 410, .. }) => list_paged(client, source, None, sink).await,
        other => other,
    }
}

async fn list_paged(
    client: &Client,
    source: &ListWatchSource,
    limit: Option<&str>,
    sink: &mut dyn UntypedSink,
) -> Result<String, ListWatchError> {
    sink.begin();
    let mut next = String::new();
    loop {
        let mut query = Vec::new();
        query.extend(limit.map(|limit| ("limit", limit)));
        if !next.is_empty() {
            query.push(("continue", next.as_str()));
        }
        let body = send(client, source.list_accept(), &source.uri(&query)).await?.into_body();
        let bytes = body.collect().await.map_err(|e| ListWatchError::Body(e.to_string()))?.to_bytes();
        let page: ListPage<'_> = parse("a list", text(&bytes)?)?;
        for RawJson(object) in page.items.unwrap_or_default() {
            sink.add(object).map_err(|source| ListWatchError::Parse { what: "a listed object", source })?;
        }
        match page.metadata.next {
            Some(token) if !token.is_empty() => next = token,
            _ => return Ok(page.metadata.resource_version),
        }
    }
}

/// Checks the encoding once for the whole text instead of for each string.
fn text(bytes: &[u8]) -> Result<&str, ListWatchError> {
    let checked = std::str::from_utf8(bytes).map_err(serde::de::Error::custom);
    checked.map_err(|source| ListWatchError::Parse { what: "text", source })
}

fn parse<'a, T: Deserialize<'a>>(what: &'static str, text: &'a str) -> Result<T, ListWatchError> {
    json::from_str_borrowed(text).map_err(|source| ListWatchError::Parse { what, source })
}

/// Sends a GET request and returns a successful response.
async fn send(client: &Client, accept: &str, uri: &str) -> Result<Response<Body>, ListWatchError> {
    let request = Request::get(uri).header(header::ACCEPT, accept).body(Body::empty());
    let request = request.map_err(kube::Error::HttpError)?;
    let response = client.send(request).await?;
    let code = response.status().as_u16();
    if response.status().is_success() {
        return Ok(response);
    }
    let bytes = response.into_body().collect().await.map_err(|e| ListWatchError::Body(e.to_string()))?.to_bytes();
    Err(status_failure(code, &bytes))
}

fn status_failure(code: u16, body: &[u8]) -> ListWatchError {
    let status: StatusBody = json::from_slice(body).unwrap_or_default();
    let code = if status.code == 0 { code } else { status.code };
    ListWatchError::Status { code, reason: status.reason, message: status.message }
}

#[derive(Default, Deserialize)]
struct StatusBody {
    #[serde(default)]
    code: u16,
    #[serde(default)]
    reason: String,
    #[serde(default)]
    message: String,
}

/// Watches from `seen`, which follows the events. Returns `Ok` when the server ends the watch normally.
async fn watch(
    client: &Client,
    source: &ListWatchSource,
    seen: &mut SeenRevision,
    sink: &mut dyn UntypedSink,
) -> Result<(), ListWatchError> {
    metrics::watch(&source.path);
    // Random, so that the watches of a process do not all end at once.
    let seconds = rand::rng().random_range(300..600_u64);
    let seconds_text = seconds.to_string();
    let from = seen.revision.clone();
    let query = [
        ("watch", "true"),
        ("allowWatchBookmarks", "true"),
        ("resourceVersion", from.as_str()),
        ("timeoutSeconds", seconds_text.as_str()),
    ];
    let deadline = Instant::now() + Duration::from_secs(seconds) + WATCH_GRACE;
    let uri = source.uri(&query);
    let open = send(client, &source.accept, &uri);
    let response = timeout_at(deadline, open).await.map_err(|_| ListWatchError::Silent)??;
    if seen.is_in_doubt(response.headers()) {
        return Err(ListWatchError::WentBack);
    }
    let mut body = response.into_body();
    let mut over = pin!(sleep_until(deadline));
    let mut lines = LineSplitter::default();
    loop {
        seen.at = Instant::now();
        while let Some(line) = lines.next()? {
            apply(&line, &mut seen.revision, sink)?;
            // A server in this process is polled in the same task and may always have more to send.
            tokio::task::coop::consume_budget().await;
        }
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            () = over.as_mut() => return Err(ListWatchError::Silent),
        };
        match frame {
            None => return Ok(()),
            Some(Err(error)) => return Err(ListWatchError::Body(error.to_string())),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    lines.push(data);
                }
            }
        }
    }
}

/// Passes one event to the sink.
fn apply(line: &[u8], revision: &mut String, sink: &mut dyn UntypedSink) -> Result<(), ListWatchError> {
    let line = text(line)?;
    let done = match event::usual(line) {
        Some(("ADDED" | "MODIFIED", object)) => sink.upsert(object, revision).is_ok(),
        Some(("DELETED", object)) => sink.delete(object, revision).is_ok(),
        _ => false,
    };
    // An unusual line is read again, which also finds the cause of an error.
    if done { Ok(()) } else { apply_unusual(line, revision, sink) }
}

fn apply_unusual(line: &str, revision: &mut String, sink: &mut dyn UntypedSink) -> Result<(), ListWatchError> {
    let event: WatchLine<'_> = parse("a watch event", line)?;
    let RawJson(object) = event.object;
    let parsed = match &*event.kind {
        "ADDED" | "MODIFIED" => sink.upsert(object, revision),
        "DELETED" => sink.delete(object, revision),
        "BOOKMARK" => {
            json::from_str(object).map(|bookmark: JustRevision| advance(revision, &bookmark.metadata.resource_version))
        }
        "ERROR" => return Err(status_failure(500, object.as_bytes())),
        kind => {
            tracing::warn!(kind, "unknown kind of watch event; skipped");
            Ok(())
        }
    };
    parsed.map_err(|source| ListWatchError::Parse { what: "the object of a watch event", source })
}

fn delay_after(failure: &ListWatchError, backoff: &mut Backoff) -> Duration {
    backoff.next_delay_up_to(if failure.is_outage() { OUTAGE_BACKOFF_MAX } else { BACKOFF_MAX })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    /// Records the calls as text.
    #[derive(Clone, Default)]
    struct Told(Arc<Mutex<String>>);

    impl ReflectorSink<serde_json::Value> for Told {
        fn revision(object: &serde_json::Value) -> &str {
            object["metadata"]["resourceVersion"].as_str().unwrap_or_default()
        }
        fn replace(&mut self, _: Vec<serde_json::Value>) {}
        fn upsert(&mut self, object: serde_json::Value) {
            self.0.lock().push_str(&format!("+{}", object["metadata"]["name"]));
        }
        fn delete(&mut self, object: serde_json::Value) {
            self.0.lock().push_str(&format!("-{}", object["metadata"]["name"]));
        }
    }

    #[test]
    fn an_event_is_read_whatever_the_order_of_its_fields() {
        let object = r#"{"metadata":{"name":"a","resourceVersion":"7"}}"#;
        for (line, told, at) in [
            (format!(r#"{{"type":"ADDED","object":{object}}}"#), "+\"a\"", "7"),
            (format!(r#"{{"object":{object},"type":"MODIFIED","more":[1]}}"#), "+\"a\"", "7"),
            (format!(r#"{{"type":"DELETED","object":{object}}}"#), "-\"a\"", "7"),
            (format!(r#"{{"type":"ADDED","object":{object},"more":{{}}}}"#), "+\"a\"", "7"),
            (format!(r#"{{"type":"BOOKMARK","object":{object}}}"#), "", "7"),
            (format!(r#"{{"type":"NEW","object":{object}}}"#), "", "1"),
            (r#"{"type":"ADDED","object":{"metadata":{"name":"a"}}}"#.to_owned(), "+\"a\"", "1"),
        ] {
            let sink = Told::default();
            let mut revision = "1".to_owned();
            apply(line.as_bytes(), &mut revision, &mut *receiver(sink.clone())).unwrap();
            assert_eq!((sink.0.lock().as_str(), revision.as_str()), (told, at), "{line}");
        }
        let failure =
            |line: &str| apply(line.as_bytes(), &mut "1".to_owned(), &mut *receiver(Told::default())).unwrap_err();
        let gone = failure(r#"{"type":"ERROR","object":{"kind":"Status","code":410,"reason":"Expired"}}"#);
        assert!(gone.needs_list() && matches!(gone, ListWatchError::Status { code: 410, .. }), "{gone}");
        for line in ["", "{}", "[]", r#"{"type":"ADDED"}"#, r#"{"object":{}}"#, r#"{"type":"ADDED","object":{}"#] {
            assert!(matches!(failure(line), ListWatchError::Parse { .. }), "{line}");
        }
    }

    #[test]
    fn backoff_grows_and_stays_bounded() {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let waits: Vec<_> = (0..40).map(|_| delay_after(&ListWatchError::TooLarge, &mut backoff)).collect();
        assert!(waits[0] >= BACKOFF_MIN / 2 && waits[0] <= BACKOFF_MIN);
        assert!(waits.iter().all(|wait| *wait <= BACKOFF_MAX));
        assert!(*waits.last().unwrap() >= BACKOFF_MAX / 2);
        assert!(delay_after(&status_failure(503, b""), &mut backoff) <= OUTAGE_BACKOFF_MAX);
    }
}

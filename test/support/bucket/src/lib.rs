//! A pretend S3 server with one bucket in memory, for tests that damage objects, or make the bucket slow, busy or absent.
//!
//! It checks no signature and has no multipart uploads; `hack/test --fleet` uses a real server. Start reading at
//! [`Server`].

mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// The name of the bucket.
pub const NAME: &str = "backups";

#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    pub bytes: Bytes,
    pub modified: Timestamp,
}

impl Object {
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self { bytes: bytes.into(), modified: Timestamp::now() }
    }

    pub fn etag(&self) -> String {
        format!("\"{:x}\"", md5::compute(&self.bytes))
    }
}

/// A time in which requests for some keys are refused. It begins with the first such request.
pub struct Busy {
    pub status: http::StatusCode,
    pub code: &'static str,
    prefix: String,
    length: Duration,
    began: Option<Instant>,
}

impl Busy {
    /// Answers with 503 and `SlowDown`. An empty prefix takes listings too.
    pub fn new(prefix: &str, length: Duration) -> Self {
        let status = http::StatusCode::SERVICE_UNAVAILABLE;
        Self { status, code: "SlowDown", prefix: prefix.to_owned(), length, began: None }
    }

    fn refuses(&mut self, key: &str) -> bool {
        key.starts_with(&self.prefix) && self.began.get_or_insert_with(Instant::now).elapsed() < self.length
    }
}

/// The contents and the faults of the bucket. A test changes them directly.
#[derive(Default)]
pub struct State {
    /// By key, such as `folder/NAME.age`.
    pub objects: BTreeMap<String, Object>,
    /// The server closes each connection without an answer.
    pub is_down: bool,
    pub busy: Option<Busy>,
    /// Each request waits this long.
    pub delay: Duration,
    /// A page of a listing that is not the last waits this long, too.
    pub full_page_delay: Duration,
    /// Keys that are listed but cannot be read, like those in cold storage.
    pub unreadable: BTreeSet<String>,
    /// Uploads need a checksum, as under Object Lock.
    pub requires_checksums: bool,
    /// The server does not know the headers of checksums.
    pub refuses_checksums: bool,
    pub refuses_deletions: bool,
    /// The objects behind delete markers, each with the time of its marker.
    pub hidden: BTreeMap<String, (Object, Timestamp)>,
    /// The method and key of each request that got an answer. A list has an empty key.
    pub requests: Vec<(http::Method, String)>,
}

impl State {
    /// Deletes all objects, as in a bucket with versioning.
    pub fn hide_all(&mut self) {
        let objects = std::mem::take(&mut self.objects).into_iter();
        self.hidden.extend(objects.map(|(key, object)| (key, (object, Timestamp::now()))));
    }
}

/// Serves in a thread of its own until it is dropped.
pub struct Server {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
    _stop: oneshot::Sender<()>,
}

impl Server {
    /// Listens on a free port of this address.
    pub fn start(ip: IpAddr) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = std::net::TcpListener::bind((ip, 0))?;
        listener.set_nonblocking(true)?;
        let (stop, stopped) = oneshot::channel();
        let server = Self { address: listener.local_addr()?, state: Arc::default(), _stop: stop };
        let state = server.state.clone();
        std::thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    Err(error) = serve(listener, state) => eprintln!("the pretend bucket has stopped: {error}"),
                    _ = stopped => {}
                }
            });
        });
        Ok(server)
    }

    /// Requests wait while the guard lives.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Adds each file below the directory as an object, with this prefix before its path.
    pub fn load(&self, directory: &Path, prefix: &str) -> io::Result<()> {
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            let key = format!("{prefix}{}", entry.file_name().display());
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                self.load(&entry.path(), &format!("{key}/"))?;
            } else {
                let bytes = std::fs::read(entry.path())?.into();
                let modified = Timestamp::try_from(metadata.modified()?).map_err(io::Error::other)?;
                self.state().objects.insert(key, Object { bytes, modified });
            }
        }
        Ok(())
    }

    pub fn url(&self) -> String {
        format!("http://{}/{NAME}", self.address)
    }

    /// The lines of `config.yaml` for a folder of this bucket.
    pub fn settings(&self, directory: &str) -> String {
        format!(
            "etcd-s3: true\netcd-s3-endpoint: '{}'\netcd-s3-insecure: true\netcd-s3-bucket: {NAME}\n\
             etcd-s3-folder: {directory}\netcd-s3-access-key: test\netcd-s3-secret-key: a-secret-key-of-the-test\n",
            self.address
        )
    }
}

async fn serve(listener: std::net::TcpListener, state: Arc<Mutex<State>>) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        let state = state.clone();
        let service = service_fn(move |request| requests::answer(state.clone(), request));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

//! The API server, which lives in real time, as those in simulated time reach it.

use std::io;
use std::sync::Arc;
use std::sync::LazyLock;

use api_fixture::{Answer, Api};
use apimachinery::UserInfo;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{AsyncBufReadExt as _, StreamExt as _, TryStreamExt as _};
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::time::Instant;

pub static IS_TRACED: LazyLock<bool> = LazyLock::new(|| std::env::var_os("RACE_TRACE").is_some());

pub struct Server {
    api: Arc<Api>,
    /// It has one thread, so the server's own caches follow a write before the next request is served.
    home: Handle,
    started: Instant,
    /// The time and description of the last thing that gave the loops work.
    last_change: Mutex<(Instant, String)>,
}

impl Server {
    pub fn new(api: Arc<Api>, home: Handle) -> Self {
        let started = Instant::now();
        Self { api, home, started, last_change: Mutex::new((started, "the start".to_owned())) }
    }

    pub fn last_change(&self) -> (Instant, String) {
        self.last_change.lock().clone()
    }

    pub fn note_change(&self, what: String) {
        *self.last_change.lock() = (Instant::now(), what);
    }

    pub fn trace(&self, line: impl FnOnce() -> String) {
        if *IS_TRACED {
            eprintln!("{:8.3} {}", self.started.elapsed().as_secs_f64(), line());
        }
    }

    /// Simulated time stands still meanwhile, because a blocking task waits for the result.
    async fn at_home<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let task = self.home.spawn(work);
        let home = self.home.clone();
        tokio::task::spawn_blocking(move || home.block_on(task)).await.unwrap().unwrap()
    }

    /// The request names its user in an extension.
    pub async fn ask(&self, request: Request<Full<Bytes>>) -> Answer {
        let user = &request.extensions().get::<Arc<UserInfo>>().unwrap().name;
        let what = format!("{} {} {}", user.rsplit(':').next().unwrap(), request.method(), request.uri());
        let is_write = request.method() != Method::GET && !request.uri().path().contains("/events");

        let api = self.api.clone();
        let answer = self.at_home(async move { api.ask(request).await }).await;

        if is_write {
            self.trace(|| format!("{what}: {}", answer.code));
            if answer.code < 300 {
                self.note_change(what);
            }
        }
        answer
    }

    /// The response has the lines of the body.
    pub async fn watch(&self, request: Request<Full<Bytes>>) -> Response<BoxStream<'static, io::Result<String>>> {
        let api = self.api.clone();
        let response = self.at_home(async move { api.send(request).await }).await;
        response
            .map(|body| Box::pin(body.into_data_stream().map_err(io::Error::other)).into_async_read().lines().boxed())
    }

    /// A request of the administrator. A patch is a merge patch, and `null` is no body.
    pub fn request(&self, method: &str, path: &str, body: &Value) -> Request<Full<Bytes>> {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path).header("content-type", kind);
        let body = if body.is_null() { Full::default() } else { Full::from(body.to_string()) };
        request.extension(Arc::new(self.api.user.clone())).body(body).unwrap()
    }

    pub async fn send(&self, method: &str, path: &str, body: &Value) -> Answer {
        self.ask(self.request(method, path, body)).await
    }

    pub async fn list(&self, path: &str) -> Vec<Value> {
        let mut list = self.send("GET", path, &Value::Null).await.expect(200);
        std::mem::take(list["items"].as_array_mut().unwrap())
    }
}

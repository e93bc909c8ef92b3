//! Connects [`Wait`] to the server's watches.

use futures::StreamExt as _;
use futures::stream::{BoxStream, select_all};
use http_body_util::{BodyStream, Full};
use serde_json::Value;
use testkit::{Wait, bail};

use crate::Api;

impl Api {
    /// A wait that checks again when the object or collection at one of these paths changes. If one of them cannot be
    /// watched, such as a kind that is not served yet, it checks after pauses too.
    pub async fn wait_on(&self, paths: &[&str]) -> Wait<'static> {
        let mut watches = Vec::new();
        for path in paths {
            watches.extend(self.changes(path).await);
        }

        let is_complete = watches.len() == paths.len();
        let wait = Wait::on(select_all(watches));
        if is_complete { wait } else { wait.and_polling() }
    }

    async fn changes(&self, path: &str) -> Option<BoxStream<'static, ()>> {
        let response = self.send(self.request("GET", &watch_of(path)?).body(Full::default()).unwrap()).await;
        response.status().is_success().then(|| BodyStream::new(response.into_body()).map(drop).boxed())
    }
}

/// Waits until `done` returns something for the status code and the body of the response at `path`.
pub async fn until<T>(api: &Api, path: &str, done: impl Fn(u16, &Value) -> Option<T>) -> T {
    let mut found = None;
    let mut is_done = |code, body: &Value| {
        found = done(code, body);
        found.is_some()
    };
    until_it_holds(api, path, &mut is_done).await;
    found.unwrap()
}

/// The part of [`until`] that is compiled only once.
async fn until_it_holds(api: &Api, path: &str, holds: &mut dyn FnMut(u16, &Value) -> bool) {
    let check = async || {
        let answer = api.get(path).await;
        // Until a definition is established, its path answers with plain text.
        let body = serde_json::from_slice(&answer.bytes).unwrap_or_default();
        if !holds(answer.code, &body) {
            bail!("{path} answers {}", String::from_utf8_lossy(&answer.bytes));
        }
        Ok(())
    };
    api.wait_on(&[path]).await.until(check).await.unwrap();
}

/// The request that watches the object or collection at `path`.
fn watch_of(path: &str) -> Option<String> {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let resource = match path.strip_prefix("/apis/") {
        Some(rest) => rest.splitn(3, '/').nth(2)?,
        None => path.strip_prefix("/api/v1/")?,
    };

    match resource.split('/').collect::<Vec<_>>()[..] {
        [_] | ["namespaces", _, _] => Some(format!("{path}?watch=1&{query}")),
        [_, _] | ["namespaces", _, _, _] => {
            let (collection, name) = path.rsplit_once('/')?;
            Some(format!("{collection}?watch=1&fieldSelector=metadata.name%3D{name}"))
        }
        _ => None,
    }
}

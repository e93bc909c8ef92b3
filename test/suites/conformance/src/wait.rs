//! Waits for objects by a watch, and for everything else by pauses.

use std::time::Duration;

use futures::stream::{self, BoxStream, Stream};
use futures::{AsyncBufReadExt as _, StreamExt as _};
use kube::Client;
use testkit::Wait;

/// A machine that loses its power closes no connection, so a watch that is silent for this long is opened again.
const SILENCE: Duration = Duration::from_secs(5);
/// The pause before another attempt at a server that refuses the watch.
const REOPEN: Duration = Duration::from_millis(100);

/// [`Wait::polling`], for what no watch shows: traffic, logs, discovery and admission.
pub async fn eventually<T>(attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    Wait::polling().until(attempt).await
}

type Lines = BoxStream<'static, std::io::Result<String>>;

/// Yields for each event of the watch at `url`, and outlives servers: it also yields after each attempt to open the watch,
/// because changes may have been missed. It connects only when it is polled.
pub fn changes<C>(connect: impl Fn() -> C + Send + 'static, url: String) -> impl Stream<Item = ()> + Send + 'static
where
    C: Future<Output = anyhow::Result<Client>> + Send + 'static,
{
    stream::unfold((connect, url, None::<Lines>), |(connect, url, lines)| async move {
        if let Some(mut lines) = lines {
            match tokio::time::timeout(SILENCE, lines.next()).await {
                Ok(Some(Ok(_))) => return Some(((), (connect, url, Some(lines)))),
                Ok(_) => tokio::time::sleep(REOPEN).await,
                Err(_) => {}
            }
        }

        let opening = tokio::time::timeout(SILENCE, open(connect(), &url));
        let lines = opening.await.ok().and_then(Result::ok).unwrap_or_else(|| stream::empty().boxed());
        Some(((), (connect, url, Some(lines))))
    })
}

async fn open(client: impl Future<Output = anyhow::Result<Client>>, url: &str) -> anyhow::Result<Lines> {
    let request = http::Request::get(url).header(http::header::ACCEPT_ENCODING, "identity").body(Vec::new())?;
    let client = client.await?;
    Ok(Box::pin(client.request_stream(request).await?).lines().boxed())
}

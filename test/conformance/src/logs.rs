//! Follows the log of a container.

use anyhow::{Context as _, bail};
use futures::stream::LocalBoxStream;
use futures::{AsyncBufReadExt as _, StreamExt as _};
use kube::Client;
use testkit::HANG_LIMIT;

pub struct Log {
    lines: LocalBoxStream<'static, std::io::Result<String>>,
    seen: Vec<String>,
}

impl Log {
    /// Starts with the first line. `pod` is the path of a pod whose container has started.
    pub async fn follow(client: &Client, pod: &str, container: &str) -> anyhow::Result<Self> {
        let path = format!("{pod}/log?container={container}&follow=true");
        let request = http::Request::get(&path).body(Vec::new())?;
        let stream = client.request_stream(request).await.with_context(|| format!("GET {path}"))?;
        Ok(Self { lines: Box::pin(stream).lines().boxed_local(), seen: Vec::new() })
    }

    /// Reads until the log ends with these lines. Fails if the container ends without them.
    pub async fn until(&mut self, expected: &[&str]) -> anyhow::Result<()> {
        let ended = tokio::time::timeout(HANG_LIMIT, async {
            while self.seen.len() < expected.len() || self.seen[self.seen.len() - expected.len()..] != *expected {
                match self.lines.next().await {
                    Some(line) => self.seen.push(line?),
                    None => return anyhow::Ok(true),
                }
            }
            Ok(false)
        });
        if matches!(ended.await, Ok(Ok(false))) {
            return Ok(());
        }
        bail!("the container MUST write\n{}\nbut wrote\n{}", expected.join("\n"), self.seen.join("\n"))
    }

    /// Returns the whole output of the container once it has ended.
    pub async fn all(mut self) -> anyhow::Result<String> {
        let all = tokio::time::timeout(HANG_LIMIT, async {
            while let Some(line) = self.lines.next().await {
                self.seen.push(line?);
            }
            anyhow::Ok(self.seen.join("\n"))
        });
        all.await.with_context(|| format!("the container MUST end within {HANG_LIMIT:?}"))?
    }
}

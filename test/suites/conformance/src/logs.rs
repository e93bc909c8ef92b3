//! Follows the log of a container.
//!
//! When a container ends, containerd before 1.6.22 and 1.7.3 closes its pipes without reading them to their end. On a
//! busy machine, that loses output of any size, in the log and for an attached client. So a container must run until
//! the test has seen its output. Commands of `exec` and the file with the termination message lose nothing.

use anyhow::{Context as _, bail};
use futures::stream::LocalBoxStream;
use futures::{AsyncBufReadExt as _, StreamExt as _};
use kube::Client;
use testkit::HANG_LIMIT;

/// Follows the output of a script that [`staying`] has made.
const END: &str = "=== end of the output ===";

/// Returns a script that runs this one, marks the end of its output, and does not end.
pub fn staying(script: &str) -> String {
    format!("(\n{script}\n) 2>&1; echo '{END}'; exec sleep 3600")
}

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

    /// Reads until the log ends with these lines. Fails if the output ends without them.
    pub async fn until(&mut self, expected: &[&str]) -> anyhow::Result<()> {
        let ended = tokio::time::timeout(HANG_LIMIT, async {
            while self.seen.len() < expected.len() || self.seen[self.seen.len() - expected.len()..] != *expected {
                match self.lines.next().await.transpose()? {
                    Some(line) if !line.ends_with(END) => self.seen.push(line),
                    _ => return anyhow::Ok(true),
                }
            }
            Ok(false)
        });
        if matches!(ended.await, Ok(Ok(false))) {
            return Ok(());
        }
        bail!("the container MUST write\n{}\nbut wrote\n{}", expected.join("\n"), self.seen.join("\n"))
    }

    /// Returns the whole output of a script that [`staying`] has made, without its last line break.
    pub async fn all(mut self) -> anyhow::Result<String> {
        let all = tokio::time::timeout(HANG_LIMIT, async {
            while let Some(line) = self.lines.next().await.transpose()? {
                if let Some(unfinished) = line.strip_suffix(END) {
                    self.seen.extend((!unfinished.is_empty()).then(|| unfinished.to_owned()));
                    return Ok(self.seen.join("\n"));
                }
                self.seen.push(line);
            }
            bail!("the log MUST go on after\n{}", self.seen.join("\n"))
        });
        all.await.with_context(|| format!("the script MUST end within {HANG_LIMIT:?}"))?
    }
}

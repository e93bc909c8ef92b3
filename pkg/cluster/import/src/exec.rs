//! Runs a shell script in a pod, with a limit on each wait.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{AttachParams, AttachedProcess};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::cluster::ClusterApi;
use crate::error::ImportError;
use crate::selection::SYSTEM;

/// A checksum is silent for a long time. Empty lines on standard error show that its connection is alive.
const PRELUDE: &str = "set -eo pipefail; \
    while sleep 15 >/dev/null 2>&1; do echo >&2; done & trap \"kill -9 $! || true\" EXIT";
/// A runtime closes its connection when the script ends, and Kubernetes may then drop the output that a slow reader has
/// not taken yet, and still report success. So the source of a pipe writes this mark, and waits until it has arrived.
const END_MARK: &str = "coracle-import-end-of-output";
const SILENCE_MAX: Duration = Duration::from_secs(300);
const BUFFER: usize = 256 << 10;
const TEXT_MAX: usize = 2000;

pub struct PodCommand {
    pod: String,
    process: AttachedProcess,
}

impl PodCommand {
    /// `pod` is in `kube-system`.
    pub async fn start(cluster: &ClusterApi, pod: &str, script: &str, has_input: bool) -> Result<Self, ImportError> {
        let pods = kube::Api::<Pod>::namespaced(cluster.upgrades.clone(), SYSTEM);
        let streams = AttachParams::default().stdin(has_input).max_stdin_buf_size(BUFFER).max_stdout_buf_size(BUFFER);
        let script = format!("{PRELUDE}; {script}");
        let process = cluster.answer(pods.exec(pod, ["sh", "-c", &script], &streams)).await?;
        Ok(Self { pod: pod.to_owned(), process })
    }

    /// Starts the source for [`Self::pipe_into`]. Its target must ignore a few bytes after the output.
    pub async fn start_source(cluster: &ClusterApi, pod: &str, script: &str) -> Result<Self, ImportError> {
        Self::start(cluster, pod, &format!("{script}; printf {END_MARK}; read -r _"), true).await
    }

    /// Gives each part of the output to `take`, and waits for the end.
    async fn run(mut self, mut take: impl AsyncFnMut(&[u8]) -> Result<(), ImportError>) -> Result<(), ImportError> {
        let failed = |cause: &str| ImportError::Command { pod: self.pod.clone(), cause: cause.to_owned() };
        let (Some(mut stdout), Some(stderr), Some(status)) =
            (self.process.stdout(), self.process.stderr(), self.process.take_status())
        else {
            return Err(failed("it has no output"));
        };

        let output = async {
            let mut part = vec![0; BUFFER];
            while let Ok(count @ 1..) = stdout.read(&mut part).await {
                take(&part[..count]).await?;
            }
            Ok(())
        };
        let errors = async { read_errors(stderr).await.map_err(|_| failed("it does not answer")) };
        // kube leaves the streams open if the connection breaks.
        let status = async { status.await.ok_or_else(|| failed("the connection has ended")) };
        let ((), errors, status) = tokio::try_join!(output, errors, status)?;

        match errors.trim() {
            _ if status.status.as_deref() == Some("Success") => Ok(()),
            "" => Err(failed(&status.message.unwrap_or_default())),
            errors => Err(failed(errors)),
        }
    }

    /// Sends the output to the input of `target`, and waits for both. `progress` gets the size of each part.
    pub async fn pipe_into(mut self, mut target: Self, mut progress: impl FnMut(usize)) -> Result<(), ImportError> {
        let pod = target.pod.clone();
        let stalled = || ImportError::Command { pod: pod.clone(), cause: "it takes no input".to_owned() };
        let mut input = target.process.stdin().ok_or_else(stalled)?;
        let mut receipt = self.process.stdin().ok_or_else(stalled)?;
        let mut end = Vec::new();

        let sending = async {
            let send = async |part: &[u8]| {
                let Ok(Ok(())) = timeout(SILENCE_MAX, input.write_all(part)).await else { return Err(stalled()) };
                progress(part.len());
                keep_end(&mut end, part, END_MARK.len());
                if end == END_MARK.as_bytes() {
                    receipt.write_all(b"\n").await.map_err(|_| stalled())?;
                }
                Ok(())
            };
            self.run(send).await?;
            input.shutdown().await.map_err(|_| stalled())
        };
        tokio::try_join!(sending, target.finish()).map(drop)
    }

    /// Waits for the end, and returns the last line of the output.
    pub async fn finish(self) -> Result<String, ImportError> {
        let mut output = Vec::new();
        let take = async |part: &[u8]| {
            keep_end(&mut output, part, TEXT_MAX);
            Ok(())
        };
        self.run(take).await?;
        Ok(String::from_utf8_lossy(&output).lines().last().unwrap_or_default().trim().to_owned())
    }
}

/// Appends `part`, and keeps the last `length` bytes.
fn keep_end(end: &mut Vec<u8>, part: &[u8], length: usize) {
    end.extend(&part[part.len().saturating_sub(length)..]);
    end.drain(..end.len().saturating_sub(length));
}

/// Reads standard error to its end, and returns its beginning.
async fn read_errors(mut stderr: impl AsyncRead + Unpin) -> Result<String, Elapsed> {
    let mut text = Vec::new();
    let mut part = [0; TEXT_MAX];
    while let Ok(count @ 1..) = timeout(SILENCE_MAX, stderr.read(&mut part)).await? {
        if !part[..count].trim_ascii().is_empty() {
            text.extend(&part[..count]);
            text.truncate(TEXT_MAX);
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

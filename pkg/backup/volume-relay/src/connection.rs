//! The connection of one job to its kubelet.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use component_base::http::{Body, BoxError, BoxStream, open_http1};
use futures::future::BoxFuture;
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{Request, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::BufReader;
use tokio::time::timeout;
use volume_api::job::{Job, JobError, PATH, PROTOCOL};
use volume_api::wire::{JobMessage, SILENCE_MAX};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A pack of 8 MiB passes in this time at 230 kbit/s.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);

/// Opens an authenticated connection to the kubelet of the node with this name.
pub type DialKubelet = Arc<dyn Fn(String) -> BoxFuture<'static, Result<BoxStream, BoxError>> + Send + Sync>;

pub(crate) struct JobConnection {
    pub node: String,
    stream: BufReader<TokioIo<Upgraded>>,
}

/// `Err` has the status of a refusal.
async fn upgrade(dial: &DialKubelet, node: &str) -> Result<Result<Upgraded, StatusCode>, BoxError> {
    let mut sender = open_http1(dial(node.to_owned()).await?).await?;
    let request = Request::post(PATH).header(HOST, node).header(CONNECTION, "Upgrade").header(UPGRADE, PROTOCOL);
    let response = sender.send_request(request.body(Body::default())?).await?;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => Ok(Ok(hyper::upgrade::on(response).await?)),
        refusal => Ok(Err(refusal)),
    }
}

impl JobConnection {
    pub async fn start(dial: &DialKubelet, node: &str, mut job: Job) -> Result<Self, JobError> {
        let upgraded = timeout(CONNECT_TIMEOUT, upgrade(dial, node)).await.unwrap_or_else(|late| Err(late.into()));
        let stream =
            match upgraded.map_err(|error| JobError::Interrupted(format!("cannot reach node {node}: {error}")))? {
                Ok(stream) => BufReader::new(TokioIo::new(stream)),
                Err(StatusCode::NOT_FOUND) => {
                    return Err(JobError::Failed(format!(
                        "node {node} runs another kubelet than Coracle's, which cannot copy volumes"
                    )));
                }
                Err(status) => return Err(JobError::Interrupted(format!("node {node} answers {status}"))),
            };
        let mut connection = Self { node: node.to_owned(), stream };
        // The connection may have taken seconds.
        job.now = jiff::Timestamp::now();
        connection.send(JobMessage::Start(job)).await?;
        Ok(connection)
    }

    fn interrupted(&self, cause: impl Display) -> JobError {
        JobError::Interrupted(format!("the job on node {} was interrupted ({cause}); its log may say why", self.node))
    }

    pub fn failed(&self, cause: impl Display) -> JobError {
        JobError::Failed(format!("node {}: {cause}", self.node))
    }

    pub async fn send(&mut self, message: JobMessage) -> Result<(), JobError> {
        let sent = timeout(TRANSFER_TIMEOUT, message.write(&mut self.stream)).await;
        sent.unwrap_or_else(|late| Err(late.into())).map_err(|error| self.interrupted(error.kind()))
    }

    pub async fn receive(&mut self) -> Result<JobMessage, JobError> {
        let receiving = async {
            timeout(SILENCE_MAX, tokio::io::AsyncBufReadExt::fill_buf(&mut self.stream)).await??;
            timeout(TRANSFER_TIMEOUT, JobMessage::read(&mut self.stream)).await?
        };
        receiving.await.map_err(|error: std::io::Error| self.interrupted(error.kind()))
    }
}

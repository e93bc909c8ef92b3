//! The connection of one job to its kubelet.

use std::fmt::Display;
use std::time::Duration;

use component_base::http::{Body, open_http1};
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{Request, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use volume_api::job::{Job, JobError, KubeletAddress, PATH, PROTOCOL};
use volume_api::wire::{JobMessage, SILENCE_MAX};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A pack of 8 MiB passes in this time at 230 kbit/s.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(crate) struct JobConnection {
    node: String,
    stream: BufReader<TokioIo<Upgraded>>,
}

/// `Err` has the status of a refusal.
async fn upgrade(tls: &TlsConnector, address: &KubeletAddress) -> Result<Result<Upgraded, StatusCode>, BoxError> {
    let tcp = TcpStream::connect((address.host.as_str(), address.port)).await?;
    tcp.set_nodelay(true)?;
    let stream = tls.connect(ServerName::try_from(address.host.clone())?, tcp).await?;
    let mut sender = open_http1(Box::new(stream)).await?;
    let request =
        Request::post(PATH).header(HOST, &address.node).header(CONNECTION, "Upgrade").header(UPGRADE, PROTOCOL);
    let response = sender.send_request(request.body(Body::default())?).await?;
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => Ok(Ok(hyper::upgrade::on(response).await?)),
        refusal => Ok(Err(refusal)),
    }
}

impl JobConnection {
    pub async fn start(tls: &TlsConnector, address: &KubeletAddress, job: Job) -> Result<Self, JobError> {
        let node = address.node.clone();
        let upgraded = timeout(CONNECT_TIMEOUT, upgrade(tls, address)).await.unwrap_or_else(|late| Err(late.into()));
        let stream =
            match upgraded.map_err(|error| JobError::Interrupted(format!("cannot reach node {node}: {error}")))? {
                Ok(stream) => BufReader::new(TokioIo::new(stream)),
                Err(StatusCode::NOT_FOUND) => {
                    return Err(JobError::Failed(format!("node {node} cannot copy volumes; upgrade Coracle there")));
                }
                Err(status) => return Err(JobError::Interrupted(format!("node {node} answers {status}"))),
            };
        let mut connection = Self { node, stream };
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
